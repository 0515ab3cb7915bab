"""Builds deploy/source.Dockerfile, and starts the program in the image."""

import argparse
import json
import os
from pathlib import Path

import images
import readme
import sandbox
from images import docker
from sandbox import expect, run, step

BUILD_S = 2 * 3600


def stand_in_for_rust(tools: Path) -> None:
    """Debian with a C compiler, this machine's Rust, and the crates that `cargo fetch` has left here."""
    rust = Path(run("rustc --print sysroot"))
    crates = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")) / "registry"
    contents = {"/": tools / "compiler.tar"}
    contents |= {f"/usr/local/{folder}": rust / folder for folder in ("bin", "lib")}
    contents |= {f"/cargo/registry/{folder}": crates / folder for folder in ("cache", "index")}
    version = run(r"""sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml""")
    images.stand_in(f"rust:{version}-bookworm", contents, "--env CARGO_HOME=/cargo --env CARGO_NET_OFFLINE=true")


def settings() -> object:
    return json.loads(docker("docker inspect --type image twostep"))["OCIv1"]["config"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tools", type=Path, help="the folder that tests/deploy/install has filled")
    tools = parser.parse_args().tools.resolve()
    sandbox.enter()
    readme.check_out()
    from_binary, from_source = readme.blocks("The image")
    images.stand_in_for_debian(tools)
    stand_in_for_rust(tools)

    step("the build")
    docker(from_source, BUILD_S)
    container = docker("docker from twostep")
    print(docker(f"docker run {container} twostep --version"))
    docker(f"docker run {container} sh -ec 'twostep testnet --dir /tmp/net; test -s /tmp/net/node-3/identity'")

    step("both Dockerfiles give the same user, environment and command")
    wanted = settings()
    docker(f'install -D "$(docker mount {container})/usr/local/bin/twostep" target/dist/twostep')
    docker(from_binary)
    expect(settings(), wanted)
    step("passed")


if __name__ == "__main__":
    main()
