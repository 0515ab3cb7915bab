"""Generates clients for Java and Python from a gateway's /openapi.json, with the generators' defaults.

Each program in generator_users/ appends with one client, in all four ways. It then reads the order in pages of four,
and prints each operation. That must equal the gateway's stream. The programs of release 0.4.0 do the same, with
clients from the description of that release. This needs `twostep`, `java` and `mvn` in PATH.
"""

import argparse
import base64
import itertools
import json
import os
import subprocess
import time
from pathlib import Path

from support import COMMITS, HERE, ROOT, Cluster, eventually, get

USERS = HERE / "generator_users"
DESCRIPTION = ROOT / "adapters/src/order/openapi.json"
OPERATIONS = [b"\x00\xfftea", b"milk", b"sugar"] * 2
FIELDS = "cursor decree index time_ns operation_base64 ends_batch producer sequence".split()
Command = list[str | Path]


def run(command: Command, folder: Path) -> str:
    variables = os.environ | {"PYTHONPATH": str(folder / "client")}
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, timeout=900)
    assert done.returncode == 0, f"{command}: {done.stdout[-4000:]}{done.stderr[-4000:]}"
    return done.stdout


def generate(language: str, tools: Path, folder: Path) -> None:
    run(["java", "-jar", tools / "openapi-generator-cli.jar", "generate", "-i", "openapi.json", "-g", language, "-o", "client"], folder)


def java(tools: Path, folder: Path) -> Command:
    generate("java", tools, folder)
    maven: Command = ["mvn", "-q", "-B", f"-Dmaven.repo.local={tools}/maven", "-Dmdep.outputFile=classpath"]
    run([*maven, "compile", "dependency:build-classpath"], folder / "client")
    libraries = (folder / "client/classpath").read_text()
    return ["java", "-cp", f"client/target/classes:{libraries}", "WithOpenapiGenerator.java"]


def python(tools: Path, folder: Path) -> Command:
    generate("python", tools, folder)
    return [tools / "bin/python", "with_openapi_generator.py"]


def openapi_python_client(tools: Path, folder: Path) -> Command:
    run([tools / "bin/openapi-python-client", "generate", "--path", "openapi.json", "--output-path", "client"], folder)
    return [tools / "bin/python", "with_openapi_python_client.py"]


def check(cluster: Cluster, user: Command) -> None:
    printed = run([*user, cluster.url], cluster.path)
    lines = [json.loads(line) for line in get(cluster.http_port, "/order?from=oldest&until=newest&details=1")[1].splitlines()]
    assert [base64.b64decode(line["operation_base64"]) for line in lines] == OPERATIONS, lines
    assert [line.get("sequence") for line in lines] == [None, None, None, 0, 1, 2], lines
    assert all(abs(line["time_ns"] - time.time_ns()) < 900e9 for line in lines), lines
    expected = [[line.get(field) for field in FIELDS] for line in lines]
    assert list(map(json.loads, printed.splitlines())) == expected, (printed, expected)


def start(cluster: Cluster) -> None:
    cluster.start_nodes()
    cluster.start_gateway()
    eventually("the gateway is ready", lambda: get(cluster.http_port, "/readyz")[0] == 200)


def copy_files(cluster: Cluster, release: str | None) -> None:
    """The description and the programs: today's, or those of a release."""
    for file in DESCRIPTION, *(user for user in USERS.iterdir() if user.is_file()):
        if release:
            text = run(["git", "show", f"{COMMITS[release]}:{file.relative_to(ROOT)}"], ROOT)
        else:
            text = get(cluster.http_port, "/openapi.json")[1] if file == DESCRIPTION else file.read_text()
        (cluster.path / file.name).write_text(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tools", type=Path, help="the folder that install-generators has filled")
    tools = parser.parse_args().tools.resolve()
    for release, build in itertools.product([None, "0.4.0"], [openapi_python_client, python, java]):
        with Cluster("--order") as cluster:
            start(cluster)
            copy_files(cluster, release)
            check(cluster, build(tools, cluster.path))
        print(f"{build.__name__}, {release or 'today'}: the generated client appends and reads", flush=True)


if __name__ == "__main__":
    main()
