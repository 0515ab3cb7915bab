"""Builds images without a daemon or a registry: Buildah takes the place of Docker."""

from pathlib import Path
from shlex import quote

from sandbox import PATIENCE_S, run

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
DOCKER = """
export BUILDAH_ISOLATION=chroot
docker() { buildah --root "$PWD/images" --runroot "$PWD/images/run" "$@"; }
"""


def docker(script: str, timeout_s: int = PATIENCE_S) -> str:
    return run(DOCKER + script, timeout_s=timeout_s)


def stand_in(name: str, contents: dict[str, Path], settings: str = "") -> None:
    """Makes an image that users would pull. Each of its paths gets a file, a folder or an unpacked archive."""
    container = docker("docker from scratch")
    for place, source in contents.items():
        docker(f"docker add {container} {quote(str(source.resolve()))} {place}")
    docker(f"docker config --env PATH={PATH} {settings} {container}; docker commit --rm {container} {name}")


def stand_in_for_debian(tools: Path) -> None:
    stand_in("debian:stable-slim", {"/": tools / "debian.tar"})
