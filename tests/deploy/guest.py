"""A Debian in QEMU, with systemd and containerd. It is emulated, so the host needs neither KVM nor containers."""

from pathlib import Path
from shlex import quote

import sandbox

HOST, ADDRESS = "192.168.90.1", "192.168.90.2"
SSH = (
    "ssh -F none -i guest.key -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error "
    f"-o ConnectTimeout=60 -o ControlMaster=auto -o ControlPath=guest.socket -o ControlPersist=yes root@{ADDRESS}"
)


def unpack(tools: Path) -> None:
    """The folder `guest` is its root, until `boot` makes a disk of it."""
    sandbox.run(f"""
        mkdir guest && tar -xf {quote(str(tools))}/guest.tar -C guest
        ssh-keygen -q -t ed25519 -N '' -f guest.key
        install -Dm 600 guest.key.pub guest/root/.ssh/authorized_keys
        systemctl --root guest enable systemd-networkd
        systemctl --root guest disable containerd
        systemctl --root guest mask timers.target getty.target e2scrub_reap systemd-logind
    """)
    put("/etc/hostname", "guest\n")
    put("/etc/hosts", "127.0.0.1 localhost guest\n")
    put("/etc/resolv.conf", f"nameserver {HOST}\n")
    put("/etc/ssh/sshd_config.d/test.conf", "UsePAM no\n")
    put("/etc/systemd/network/host.network", f"[Match]\nDriver=virtio_net\n[Network]\nAddress={ADDRESS}/24\n")


def put(path: str, text: str) -> None:
    file = Path("guest" + path)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.unlink(missing_ok=True)
    file.write_text(text)


def boot() -> None:
    sandbox.run(f"""
        mkfs.ext4 -q -d guest guest.disk 16G
        ip tuntap add guest mode tap
        ip address add {HOST}/24 dev guest
        ip link set guest up
    """)
    # With `-icount`, the guest's clock counts its instructions. So a slow or busy host trips no time-out in the guest.
    # Without random addresses, QEMU translates each program once.
    qemu = sandbox.start(
        "guest",
        "qemu-system-x86_64 -nodefaults -nographic -serial stdio -no-reboot -icount shift=2 -cpu Westmere -smp 1 -m 3G "
        "-kernel guest/boot/vmlinuz* -initrd guest/boot/initrd* -device virtio-rng "
        "-append 'root=/dev/vda rw rootflags=noinit_itable console=ttyS0 quiet panic=1 norandmaps mitigations=off "
        "init_on_alloc=0 apparmor=0 audit=0 cryptomgr.notests tsc=reliable highres=off' "
        "-drive file=guest.disk,format=raw,if=virtio,cache=unsafe "
        "-nic tap,model=virtio,ifname=guest,script=no,downscript=no",
    )

    def answers() -> bool:
        assert qemu.poll() is None, "QEMU has ended"
        return sandbox.attempt(f"{SSH} true").returncode == 0

    sandbox.eventually("the guest boots", answers)


def run(script: str) -> str:
    return sandbox.run(f"{SSH} {quote('set -e -o pipefail; ' + script)}")
