"""The manifests, and each procedure that deploy/README.md has for them."""

import base64
import re
from pathlib import Path
from typing import Any

import guest
import readme
from kubernetes import NEW_IMAGE, OLD_IMAGE, get, is_ready
from load import Load, read_order, request
from sandbox import attempt, eventually, expect, run, start, step


def test() -> None:
    fit_to_the_guest()
    load = install()
    rolling_update(load)
    create_admin, delete_admin = readme.blocks("An admin's pod")
    type_in(create_admin)
    type_in(*readme.blocks("The retention"))
    backup(load)
    replace_node(load)
    type_in(delete_admin)
    unsafe_stop(load)
    for pod in get("pods")["items"]:
        expect(pod["status"]["containerStatuses"][0]["restartCount"], 0)


def fit_to_the_guest() -> None:
    """One small machine runs all pods."""
    edit("kubernetes.yaml", r"(?m)^( +)affinity:\n(\1 .*\n)+", "")
    for file in "kubernetes.yaml", "kubernetes-gateway.yaml", "kubernetes-admin.yaml":
        edit(file, "twostep:latest", OLD_IMAGE)
        edit(file, r"requests: \{cpu.*", "requests: {cpu: 100m, memory: 64Mi}")


def install() -> Load:
    step("Kubernetes: four nodes and two gateways")
    for block in *readme.blocks("Kubernetes"), readme.blocks("A gateway")[1]:
        type_in(block)
    run("kubectl rollout status deployment twostep-gateway")
    for pod in get("pods")["items"]:
        for container in pod["spec"]["initContainers"] + pod["spec"]["containers"]:
            assert "memory" in container["resources"].get("limits", {}), container
    service = get("service twostep-gateway")["spec"]["clusterIP"] + ":26657"
    eventually("the Service leads to a gateway", lambda: attempt(f"curl -fm 10 {service}/readyz").returncode == 0)
    expect(request(service, "/order", b"without the token")[0], 401)
    return Load(service, base64.b64decode(get("secret twostep-token")["data"]["token"]).decode())


def rolling_update(load: Load) -> None:
    step("Kubernetes: a rolling update, to another image and memory limit")
    edit("kubernetes.yaml", OLD_IMAGE, NEW_IMAGE)
    edit("kubernetes.yaml", "memory: 2Gi", "memory: 1Gi")
    with load.running():
        run("kubectl apply -f deploy/kubernetes.yaml")
        type_in(*readme.blocks("A rolling update"))
        wait_for_all_nodes()
    for pod in ready_pods("twostep"):
        expect(pod["spec"]["containers"][0]["image"], NEW_IMAGE)
        budget = re.findall(r"(?m)^twostep_memory_budget_bytes (.*)", ask(pod, "/metrics")[1])
        expect(list(map(float, budget)), [512 << 20])
    expect(get("events --field-selector reason=FailedPreStopHook")["items"], [])


def backup(load: Load) -> None:
    step("Kubernetes: a backup, which the host restores")
    with load.running():
        before = list(load.acknowledged)
        type_in(*readme.blocks("A backup"))
    run("twostep restore saved --dir restored")
    gateway = "127.0.0.1:26657"
    processes = [start(f"restored-{k}", f"twostep node --config restored/node-{k}/config.toml") for k in range(4)]
    processes.append(start("restored-gateway", f"twostep gateway --cluster restored/client-0 --http {gateway}"))
    eventually("the restored cluster serves", lambda: attempt(f"curl -f {gateway}/readyz").returncode == 0)
    expect(read_order(gateway)[: len(before)], before)
    for process in processes:
        process.kill()
        process.wait()


def replace_node(load: Load) -> None:
    step("Kubernetes: a replaced node")
    replace, renew_secret = readme.blocks("Replace a node")
    old_volume = get("pvc data-twostep-3")["spec"]["volumeName"]
    with load.running():
        type_in(replace)
        wait_for_all_nodes()
    assert get("pvc data-twostep-3")["spec"]["volumeName"] != old_volume

    step("Kubernetes: new gateways with the renewed Secret")
    with load.running():
        type_in(renew_secret)
        run("kubectl rollout restart deployment twostep-gateway; kubectl rollout status deployment twostep-gateway")
        eventually("the old gateways end", lambda: len(get("pods -l app=twostep-gateway")["items"]) == 2)
    # A running gateway fetches the birth itself, so only the log shows that the Secret had it.
    unpacked = run("kubectl logs -l app=twostep-gateway -c folder").split()
    expect(unpacked.count("epoch-1/birth"), 2)
    run("kubectl exec deployment/twostep-gateway -c gateway -- cat /client/epoch-1/birth | cmp - cluster/admin-0/epoch-1/birth")


def unsafe_stop(load: Load) -> None:
    step("Kubernetes: a deleted pod stays while the quorum needs it")
    needed = get("pod twostep-1")
    frozen = get("pod twostep-2")["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    guest.run(f"ctr -n k8s.io tasks kill --signal STOP {frozen}")
    eventually("the stop is unsafe", lambda: ask(needed, "/safe-to-stop")[0] == 503)
    # These appends also need the vote of the new node 3.
    with load.running():
        run("kubectl delete pod twostep-1 --wait=false")
        guest.run("sleep 15")
        expect(ask(needed, "/healthz")[0], 200)
        guest.run(f"ctr -n k8s.io tasks kill --signal CONT {frozen}")
        wait_for_all_nodes()


def wait_for_all_nodes() -> None:
    def is_whole() -> bool:
        return [ask(pod, "/safe-to-stop")[0] for pod in ready_pods("twostep")] == [200] * 4

    eventually("the cluster can do without any one of four nodes", is_whole)


def ready_pods(app: str) -> list[Any]:
    return list(filter(is_ready, get(f"pods -l app={app}")["items"]))


def ask(pod: Any, path: str) -> tuple[int, str]:
    return request(f"{pod['status']['podIP']}:27200", path)


def type_in(block: str) -> None:
    """A block may use the functions of earlier ones."""
    run(f"touch functions; . ./functions\n{block}declare -f > functions")


def edit(manifest: str, pattern: str, replacement: str) -> None:
    path = Path("deploy", manifest)
    text, count = re.subn(pattern, replacement, path.read_text())
    assert count == 1, f"{path} has {pattern} {count} times"
    path.write_text(text)
