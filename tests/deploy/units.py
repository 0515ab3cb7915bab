"""Both systemd units, which run node 0 and a gateway in the guest."""

import base64
import json

import guest
import readme
from sandbox import eventually, expect, run, step

CURL = 'curl -fsS -H "Authorization: Bearer $(cat /var/lib/twostep-gateway/token)"'
GATEWAY = "127.0.0.1:26657"


def prepare() -> None:
    run("cp -r deploy target guest/root/")


def test() -> None:
    step("systemd: install both units")
    guest.run("target/dist/twostep testnet --dir . --encryption on")
    for k in 1, 2, 3:
        guest.run(f"systemd-run -u peer-{k} --same-dir target/dist/twostep node --config node-{k}/config.toml")
    for block in *readme.blocks("systemd"), readme.blocks("A gateway")[0]:
        guest.run(block)
    # From here on, each append needs the vote of the unit's node.
    guest.run("systemctl stop peer-3")
    append("installed")

    step("systemd: a reload, a crash and a hangup")
    guest.run("systemctl reload twostep")
    eventually("the node reloads", lambda: "SIGHUP" in guest.run("journalctl -u twostep"))
    expect(show("twostep", "NRestarts"), "0")
    for unit, signal in ("twostep", "KILL"), ("twostep-gateway", "HUP"):
        restarts_after(unit, signal)
        append(signal)
    order = guest.run(f"{CURL} '{GATEWAY}/order?from=oldest&until=newest'").splitlines()
    expect([base64.b64decode(json.loads(line)["operation_base64"]) for line in order], [b"installed", b"KILL", b"HUP"])

    for unit in "twostep-gateway", "twostep":
        guest.run(f"systemctl stop {unit}")
        expect((show(unit, "ActiveState"), show(unit, "Result")), ("inactive", "success"))
    guest.run("systemctl stop peer-1 peer-2")


def restarts_after(unit: str, signal: str) -> None:
    process = show(unit, "MainPID")
    guest.run(f"systemctl kill --signal {signal} {unit}")
    eventually(f"{unit} ends", lambda: show(unit, "MainPID") != process and show(unit, "ActiveState") != "activating")
    assert show(unit, "ActiveState") == "active", f"SIG{signal} has ended {unit} for good"


def append(operation: str) -> None:
    guest.run(f"until {CURL} {GATEWAY}/readyz; do sleep 2; done; {CURL} -d {operation} {GATEWAY}/order")


def show(unit: str, name: str) -> str:
    return guest.run(f"systemctl show --value --property {name} {unit}")
