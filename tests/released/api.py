"""Lists the public items in the JSON of rustdoc, and compares them with the lists in a folder.

usage: api.py JSON LISTS [--write]

A line that vanishes breaks programs. An enum, an open struct or the required items of a trait stand
in one line, so a new member makes their line vanish. `--write` accepts only new lines.
"""

import json
import sys
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Any

# Traits that programs do not name.
IGNORED = {"Freeze", "Unpin", "UnsafeUnpin", "UnwindSafe", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone"}
Place = tuple[str, str]


def show(part: Any) -> str:
    """A type, a bound or a list of them, without paths and the names of lifetimes."""
    match part:
        case None | False | "none":
            return ""
        case list():
            return ", ".join(filter(None, map(show, part)))
        case {"path": path, "id": _, "args": arguments}:
            return path.split("::")[-1] + wrap("<", arguments, ">")
        case {"borrowed_ref": {"is_mutable": is_mutable, "type": inner, "lifetime": lifetime}}:
            return "&" + "'static " * (lifetime == "'static") + "mut " * is_mutable + show(inner)
        case {"lifetime": name} if len(part) == 1:
            return "'static" * (name == "'static")
        case {"tuple": inner}:
            return f"({show(inner)})"
        case {"slice": inner} | {"array": inner}:
            return f"[{show(inner)}]"
        case {"impl_trait": inner}:
            return "impl " + show(inner)
        case {"dyn_trait": inner}:
            return "dyn " + show(inner)
        case {"is_synthetic": _, "bounds": bounds}:
            return show(bounds)
        case dict():
            return " ".join(filter(None, map(show, part.values())))
    return str(part)


def wrap(before: str, part: Any, after: str = "") -> str:
    text = show(part)
    return text and before + text + after


def generics(inner: Any) -> str:
    declared = inner.get("generics") or {"params": [], "where_predicates": []}
    types = [one for one in declared["params"] if "lifetime" not in one["kind"] and not one["name"].startswith("impl ")]
    return wrap("<", types + declared["where_predicates"], ">")


def signature(item: Any) -> str:
    ((kind, inner),) = item["inner"].items()
    if kind != "function":
        return wrap(": ", inner.get("type") if isinstance(inner, dict) else None)
    marks = [mark for mark in ("const", "async", "unsafe") if inner["header"][f"is_{mark}"]]
    inputs = show([one for _, one in inner["sig"]["inputs"]])
    return f"{generics(inner)}({inputs}){wrap(' -> ', inner['sig']['output'])}{wrap(' [', marks, ']')}"


class Crates:
    def __init__(self, folder: Path) -> None:
        self.all = {file.stem: json.loads(file.read_text()) for file in sorted(folder.glob("twostep_*.json"))}
        self.defined: dict[str, Place] = {
            f"{path['kind']} {path['path']}": (name, number)
            for name, crate in self.all.items()
            for number, path in crate["paths"].items()
            if path["crate_id"] == 0
        }

    def find(self, crate: str, number: Any) -> Place | None:
        """Where an item is defined, also in another of our crates."""
        if str(number) in self.all[crate]["index"]:
            return crate, str(number)
        path = self.all[crate]["paths"].get(str(number))
        found = path and self.defined.get(f"{path['kind']} {path['path']}")
        return found if found and found[1] in self.all[found[0]]["index"] else None

    def item(self, crate: str, number: Any) -> Any:
        return self.all[crate]["index"][str(number)]

    def fields(self, crate: str, kind: Any) -> tuple[list[str], bool]:
        """The public fields, and whether there are others."""
        if isinstance(kind, str):
            return [], False
        (inner,) = kind.values()
        is_tuple = isinstance(inner, list)
        items = [self.item(crate, one) for one in (inner if is_tuple else inner["fields"]) if one is not None]
        shown = sorted(f"{one['name']}: {show(one['inner']['struct_field'])}" for one in items)
        return shown, None in inner if is_tuple else inner["has_stripped_fields"]

    def members(self, crate: str, item: Any, path: str) -> Iterator[str]:
        ((kind, inner),) = item["inner"].items()
        is_closed = "non_exhaustive" not in str(item["attrs"])
        parts: list[str] = []
        if kind == "struct":
            parts, has_private = self.fields(crate, inner["kind"])
            is_closed &= not has_private
        elif kind == "enum":
            for one in (self.item(crate, number) for number in inner["variants"]):
                parts.append(one["name"] + wrap("(", self.fields(crate, one["inner"]["variant"]["kind"])[0], ")"))
        elif kind == "trait":
            for one in (self.item(crate, number) for number in inner["items"]):
                (details,) = one["inner"].values()
                if not (details.get("has_body") or details.get("value")):
                    parts.append(one["name"])
                yield f"{path}::{one['name']}{signature(one)}"
        else:
            yield path + signature(item)
            return
        head = f"{path}{generics(inner)} {kind}{wrap(': ', inner.get('bounds'))}"
        yield f"{head} {{ {', '.join(sorted(parts))} }}" if is_closed else head
        yield from (f"{path} has {part}" for part in parts if not is_closed)
        traits = set()
        for block in (self.item(crate, number)["inner"]["impl"] for number in inner.get("impls", [])):
            if block["trait"] is None:
                methods = (self.item(crate, number) for number in block["items"])
                yield from (f"{path}::{one['name']}{signature(one)}" for one in methods)
            elif not block["blanket_impl"] and not block["is_negative"]:
                traits.add(show(block["trait"]))
        yield from (f"{path} is {one}" for one in traits - IGNORED)

    def lines(self) -> Iterator[str]:
        """Each item stands in full under its shortest path. Its other paths only name that one."""
        first: dict[Place, str] = {}
        queue = deque(((name, str(crate["root"])), name) for name, crate in self.all.items())
        while queue:
            place, path = queue.popleft()
            item = self.item(*place)
            if "module" not in item["inner"]:
                if first.setdefault(place, path) == path:
                    yield from self.members(place[0], item, path)
                else:
                    yield f"{path} = {first[place]}"
                continue
            children = [self.item(place[0], number) for number in item["inner"]["module"]["items"]]
            for child in sorted(children, key=lambda one: one["name"] or one["inner"].get("use", {}).get("name", "")):
                use = child["inner"].get("use")
                name = use["name"] if use else child["name"]
                if name in (None, "__private"):
                    continue
                found = self.find(place[0], (use or child)["id"])
                if found:
                    queue.append((found, path if use and use["is_glob"] else f"{path}::{name}"))
                else:
                    yield f"{path}::{name}"


def main(folder: str, lists: str, *flags: str) -> int:
    crates = Crates(Path(folder))
    now = set(crates.lines())
    pinned = {line for file in Path(lists).glob("*.txt") for line in file.read_text().splitlines()}
    for line in sorted(pinned - now):
        print(f"gone or changed, which breaks programs: {line}")
    if pinned - now:
        return 1
    if "--write" in flags:
        for name in crates.all:
            own = sorted(line for line in now if line.startswith(f"{name}::"))
            (Path(lists) / f"{name}.txt").write_text("".join(f"{line}\n" for line in own))
        return 0
    for line in sorted(now - pinned):
        print(f"new, and promised for ever once `.ci/api --write` accepts it: {line}")
    return int(now != pinned)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
