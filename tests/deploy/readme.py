"""The commands of deploy/README.md, and the folder in which its reader types them."""

import sys
from pathlib import Path
from shlex import quote

from sandbox import run

sys.path.append(str(Path(__file__).resolve().parents[1] / "interop"))
import pages  # noqa: E402

ROOT = Path(__file__).resolve().parents[2]


def check_out() -> None:
    """Makes the present folder a copy of the repository."""
    run(f"(cd {quote(str(ROOT))} && git ls-files -z | tar -c --null -T -) | tar -x")


def blocks(heading: str) -> list[str]:
    """Scripts that end at the first command that fails. `set -e` alone overlooks the left side of `&&`."""
    found = [block for block in pages.blocks("deploy/README.md") if block.heading == heading]
    return ["".join(f"{command}[ $? = 0 ]\n" for command in block.commands()) for block in found]
