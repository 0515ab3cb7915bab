"""The Markdown files of the repository: their blocks of commands, links and anchors."""

import re
import subprocess
import textwrap
from dataclasses import dataclass

from support import ROOT

FENCED = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)


@dataclass(frozen=True)
class Block:
    page: str
    heading: str
    language: str
    text: str

    def commands(self) -> list[str]:
        """What a user types before each prompt. A loop or a continued line is one command."""
        commands, typed = [], ""
        for line in self.text.splitlines(keepends=True):
            typed += line
            parsed = subprocess.run(
                ["bash", "-n"], input=typed.encode(), capture_output=True, check=False
            )
            if parsed.returncode == 0 and not line.endswith("\\\n"):
                commands.append(typed)
                typed = ""
        assert not typed, f"{self.page}: bash cannot parse {typed}"
        return commands


def read(page: str) -> str:
    """`COMMIT:PATH` names a page of an earlier release."""
    if ":" in page:
        return subprocess.check_output(["git", "show", page], cwd=ROOT, text=True)
    return (ROOT / page).read_text()


def below(commit: str, folder: str) -> list[str]:
    words = ["git", "ls-tree", "-r", "--name-only", commit, folder]
    files = subprocess.check_output(words, cwd=ROOT, text=True).split()
    return [file for file in files if file.endswith(".md")]


def blocks(page: str, language: str | None = "sh") -> list[Block]:
    text, found = read(page), []
    for match in FENCED.finditer(text):
        heading = HEADING.findall(FENCED.sub("", text[: match.start()]))[-1]
        path = page.rpartition(":")[2]
        found.append(Block(path, heading, match[1], textwrap.dedent(match[2])))
    return [block for block in found if language in (None, block.language)]


def links(page: str) -> list[str]:
    """The targets of its links and pictures, without those on other sites."""
    prose = re.sub(r"`[^`]*`", "", FENCED.sub("", read(page)))
    targets = re.findall(r"\]\(([^)\s]+)\)", prose) + re.findall(
        r"^\[.+\]: (\S+)$", prose, re.MULTILINE
    )
    return [target for target in targets if ":" not in target]


def anchors(page: str) -> set[str]:
    """As GitHub makes them of the headings."""
    found: set[str] = set()
    for heading in HEADING.findall(FENCED.sub("", read(page))):
        anchor = first = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        repeats = 0
        while anchor in found:
            repeats += 1
            anchor = f"{first}-{repeats}"
        found.add(anchor)
    return found
