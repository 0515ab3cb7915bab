"""A Kubernetes whose only machine is the guest. The control plane runs on the host, which needs no emulation."""

import json
import os
import secrets
from pathlib import Path
from typing import Any

import guest
import images
from guest import ADDRESS, HOST
from sandbox import attempt, eventually, run, start

PODS, SERVICES = "192.168.91.0/24", "192.168.92.0/24"
OLD_IMAGE, NEW_IMAGE = "localhost/twostep:old", "localhost/twostep:new"
VOLUMES = range(5)
# Under emulation, crun starts a container much faster than runc.
CONTAINERD = """
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:latest"
cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.BinaryName = "crun"
"""
# A name leads to the old address of a pod for up to 30 s of the host's clock.
COREDNS = f"""
cluster.local {{
    bind {HOST}
    cache 30
    kubernetes {{
        kubeconfig kubeconfig test
        ttl 30
    }}
}}
"""


def prepare(tools: Path) -> None:
    os.environ["PATH"] = f"{tools}/kubernetes/bin:{os.environ['PATH']}"
    os.environ.update(KUBECONFIG=os.path.abspath("kubeconfig"), KUBECACHEDIR=os.path.abspath("kubecache"))
    token = secrets.token_hex()
    import_images()
    run(f"""
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:{HOST} -keyout api.key -out api.crt
        echo {token},test,test,system:masters > api.tokens
        kubectl config set-cluster test --server https://{HOST}:6443 --certificate-authority api.crt --embed-certs
        kubectl config set-credentials test --token {token}
        kubectl config set-context test --cluster test --user test
        kubectl config use-context test
        cp kubeconfig guest/etc/
        cp "$(command -v kubelet)" "$(command -v kube-proxy)" guest/usr/local/bin/
    """)
    addresses = {"type": "host-local", "subnet": PODS}
    network = {"cniVersion": "0.4.0", "name": "test", "type": "bridge", "isDefaultGateway": True, "ipam": addresses}
    guest.put("/etc/cni/net.d/test.conf", json.dumps(network))
    guest.put("/etc/containerd/config.toml", CONTAINERD)
    for number in VOLUMES:
        Path(f"guest/srv/{number}").mkdir()


def import_images() -> None:
    """Fills the guest's store before it boots, because unpacking takes minutes under emulation."""
    images.stand_in("pause", {"/init": Path(run("command -v catatonit"))}, """--entrypoint '["/init", "-P"]'""")
    images.docker(f"""
        docker push pause docker-archive:guest/pause.tar:localhost/pause:latest
        docker push twostep docker-archive:guest/twostep.tar:{OLD_IMAGE}
    """)
    guest.put("/import.toml", 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n')
    run("mount -t proc proc guest/proc")
    containerd = start("import", "chroot guest env -u TMPDIR containerd --config /import.toml")
    eventually("containerd listens", Path("guest/run/containerd/containerd.sock").exists)
    for command in "import pause.tar", "import twostep.tar", f"tag {OLD_IMAGE} {NEW_IMAGE}":
        run(f"chroot guest ctr -n k8s.io images {command}")
    containerd.terminate()
    containerd.wait()
    run("umount guest/proc; rm guest/*.tar")


def boot() -> None:
    run(f"ip route add {PODS} via {ADDRESS}; ip route add {SERVICES} via {ADDRESS}")
    start("etcd", "etcd --unsafe-no-fsync")
    start(
        "kube-apiserver",
        f"kube-apiserver --advertise-address {HOST} --etcd-servers http://127.0.0.1:2379 --service-cluster-ip-range {SERVICES} "
        "--tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file api.tokens "
        "--service-account-issuer test --service-account-key-file api.key --service-account-signing-key-file api.key "
        "--kubelet-preferred-address-types InternalIP",
    )
    guest.run("modprobe nf_conntrack; sysctl net.ipv4.ip_forward=1; systemctl start containerd")
    eventually("the API server is ready", lambda: attempt("kubectl get --raw /readyz").returncode == 0)
    alone = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
    start("kube-scheduler", f"kube-scheduler {alone}")
    # The guest's clock is slow, and so are its heartbeats.
    start("controllers", f"kube-controller-manager {alone} --flex-volume-plugin-dir plugins --node-monitor-grace-period 1h")
    Path("Corefile").write_text(COREDNS)
    start("coredns", "coredns")
    guest.run(f"""
        systemd-run -u kube-proxy -E GOGC=400 kube-proxy --kubeconfig /etc/kubeconfig --iptables-sync-period 1h
        systemd-run -u kubelet -E GOGC=400 kubelet --kubeconfig /etc/kubeconfig --node-ip {ADDRESS} --cluster-dns {HOST} \
            --cluster-domain cluster.local --housekeeping-interval 1m --make-iptables-util-chains=false
    """)
    run("kubectl create -f -", "".join(json.dumps(volume(number)) for number in VOLUMES))
    run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
    eventually("the guest takes pods", lambda: any(map(is_ready, get("nodes")["items"])))


def get(what: str) -> Any:
    return json.loads(run(f"kubectl get {what} -o json"))


def is_ready(thing: Any) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in thing["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in thing["metadata"]


def volume(number: int) -> dict[str, Any]:
    """A `local` volume, because `fsGroup` does not apply to a `hostPath`."""
    on_guest = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["guest"]}]}
    spec = {
        "local": {"path": f"/srv/{number}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [on_guest]}},
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "20Gi"},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"volume-{number}"}, "spec": spec}
