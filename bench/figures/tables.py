"""Tables of medians with their spread, between the marks `<!-- NAME -->` and `<!-- end -->` of a page."""

import re
import statistics
from pathlib import Path

# The figures of one run, by row and column.
Rows = dict[str, dict[str, float]]


def number(figure: float) -> str:
    """With three significant digits, or two below 10."""
    rounded = float(f"{figure:.3g}" if abs(figure) >= 10 else f"{figure:.2g}")
    return f"{rounded:,.0f}" if abs(rounded) >= 100 else f"{rounded:g}"


def cell(figures: list[float]) -> str:
    if not figures:
        return ""
    median, least, most = (number(of(figures)) for of in (statistics.median, min, max))
    return median if least == most else f"{median} ({least}{' to ' if least[0] == '-' else '–'}{most})"


def table(heading: str, runs: list[Rows]) -> str:
    columns = list(dict.fromkeys(column for row in runs[0].values() for column in row))
    lines = [f"| {' | '.join([heading, *columns])} |", "|---" * (len(columns) + 1) + "|"]
    for row in runs[0]:
        cells = (cell([run[row][column] for run in runs if column in run[row]]) for column in columns)
        lines.append(f"| {' | '.join([row, *cells])} |")
    return "\n".join(lines)


def marked(name: str) -> re.Pattern[str]:
    return re.compile(rf"(?<=<!-- {name} -->\n)(?:(?!<!-- end -->).)*", re.DOTALL)


def replace(page: Path, name: str, text: str) -> None:
    changed, count = marked(name).subn(lambda _: f"\n{text}\n\n", page.read_text())
    assert count == 1, f"{page} must have the marks of {name} once"
    page.write_text(changed)


def read(page: str, name: str) -> dict[str, list[list[float]]]:
    """The cells of each row: the median, and the least and the most if they differ."""
    rows = [line.split("|")[1:-1] for line in marked(name).findall(page)[0].splitlines() if line.startswith("|")]
    return {
        label.strip(): [[float(one.replace(",", "")) for one in re.findall(r"\d[\d,.]*", text)] for text in cells]
        for label, *cells in rows[2:]
    }
