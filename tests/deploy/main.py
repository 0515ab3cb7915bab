"""Runs the image, the units and the manifests by the words of deploy/README.md, with the `twostep` in PATH."""

import argparse
import shutil
from pathlib import Path

import guest
import images
import kubernetes
import manifests
import readme
import sandbox
import units
from sandbox import attempt, run, step


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tools", type=Path, help="the folder that tests/deploy/install has filled")
    parser.add_argument("--only", choices=["systemd", "kubernetes"])
    arguments = parser.parse_args()
    tools = arguments.tools.resolve()
    sandbox.enter()
    if not shutil.which("twostep"):
        parser.error("found no twostep; put the absolute path of its folder into PATH")
    try:
        set_up(tools)
        if arguments.only != "kubernetes":
            units.test()
        if arguments.only != "systemd":
            step("Kubernetes starts")
            kubernetes.boot()
            manifests.test()
    except Exception:
        print_logs()
        raise
    step("passed")


def set_up(tools: Path) -> None:
    step("the image")
    readme.check_out()
    run('install -D --strip "$(command -v twostep)" target/dist/twostep')
    images.stand_in_for_debian(tools)
    images.docker(readme.blocks("The image")[0])
    step("the guest boots")
    guest.unpack(tools)
    units.prepare()
    kubernetes.prepare(tools)
    guest.boot()


def print_logs() -> None:
    kubectl = "kubectl --kubeconfig kubeconfig"
    for command in (
        "tail -n 10 *.log",
        f"{guest.SSH} journalctl -n 50",
        f"{kubectl} get pods,pvc,events",
        f"{kubectl} logs -l app --all-containers --prefix --ignore-errors --tail 50",
    ):
        print(attempt(command, timeout_s=60).stdout)


if __name__ == "__main__":
    main()
