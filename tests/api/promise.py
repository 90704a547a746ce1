"""Selects the paths and members that `docs/using/rust.md` promises."""

import re
from collections.abc import Iterator
from pathlib import Path

from rustdoc import Item, Workspace, references

SUPPORTED_CRATES = ("drover_client::", "drover_journal::")
# Every export of these releases is promised. Their pins serve as the list of names.
WHOLE_RELEASES = ("release-0.3", "release-0.4")
# The pins of 0.4 also name this module, which is test tooling behind a feature.
TOOLING = "drover_recovery::model"
# They omit the generated types that `drover_wire::atomic` re-exported, and those types' handwritten methods.
ATOMIC_TYPES = ["AtomicOp", "AtomicOutcome", "AtomicReplace", "Change", "Evaluation", "HeaderField", "Mismatch"]
ATOMIC_TYPES += ["Replaced", "Rule", "Scale", "TooLarge"]
ATOMIC_METHODS = {
    "AtomicOp": ("copies_value", "pack", "returns_previous", "unpack"),
    "AtomicOutcome": ("pack", "previous_bytes", "unpack", "unwritten"),
    "Replaced": ("into_version",),
}
TYPES = ("enum", "struct", "trait", "type_alias")


def used_paths(pins: str, prefix: str) -> Iterator[str]:
    """Yields the paths of the `use` statements that follow `prefix` at the start of a line."""
    for module, names in re.findall(rf"(?m)^{re.escape(prefix)}use ([\w:]+)::\{{(.*?)\}};", pins):
        yield from (f"{module}::{name}" for name in names.split(", "))


def used_members(pins: str) -> Iterator[tuple[str, str]]:
    """Yields each method or constant that the pins name, after its type or trait."""
    for owner, names in re.findall(r"members!\(([\w:]+): (.*?)\);", pins):
        yield from ((owner, name) for name in names.split(", "))
    yield from re.findall(r"\{ (?:send\()?<([\w:]+)[^{\n]*?>::(\w+)", pins)
    yield from re.findall(r"where .*?This: ([\w:]+).*\{ This::(\w+)", pins)


class Promise:
    """The promised part of a workspace's exports."""

    def __init__(self, workspace: Workspace) -> None:
        self.types = {path: item for path, item in workspace.exports if item and item.kind in TYPES}
        self.paths: set[str] = set()
        self.members: set[tuple[Item, str]] = set()
        self.exposed: set[Item] = set()
        for release in WHOLE_RELEASES:
            for file in (Path(__file__).parent / release).glob("*.rs"):
                self.add_released(file.read_text().replace("\n    ", " "))
        if missing := self.paths - {path for path, _ in workspace.exports}:
            raise ValueError(f"the rustdoc output lacks {len(missing)} released paths, such as {min(missing)}")
        for name in ATOMIC_TYPES:
            path = f"drover_wire::atomic::{name}"
            self.paths.add(path)
            self.members.update((self.types[path], method) for method in ATOMIC_METHODS.get(name, ()))
        for path, item in workspace.exports:
            if path.startswith(SUPPORTED_CRATES) and not (item and item.is_hidden):
                self.paths.add(path)
                self.expose(item)

        # The path by which pins refer to a type. An internal type has none.
        self.names: dict[Item, str] = {}
        for path in sorted(self.types, key=self.preference):
            item = self.types[path]
            if path in self.paths or item in self.exposed or item.is_generated:
                self.names.setdefault(item, path)
        self.paths |= {path for item, path in self.names.items() if item in self.exposed}

    def preference(self, path: str) -> tuple[bool, bool, bool, int]:
        """Orders a type's paths: promised ones first, then those in its own crate and with its own name."""
        item, (crate, *_, name) = self.types[path], path.split("::")
        return not (path in self.paths or item.is_generated), crate != item.crate.name, name != item.name, len(path)

    def add_released(self, pins: str) -> None:
        self.paths.update(path for path in used_paths(pins, "{ ") if not path.startswith(TOOLING))
        imports = {path.split("::")[-1]: path for path in used_paths(pins, "")}
        for owner, name in used_members(pins):
            self.members.add((self.types[imports.get(owner, owner)], name))

    def expose(self, item: Item | None) -> None:
        """Promises an item, its visible members, and every type that a caller can reach through them."""
        if not item or item in self.exposed or item.kind == "module":
            return
        self.exposed.add(item)
        parts = [item]
        if item.kind in TYPES:
            members = [member for block, member in item.members() if not block.is_hidden] + item.children("items")
            members = [member for member in members if not member.is_hidden]
            self.members.update((item, member.name) for member in members)
            shapes = [item] if item.kind == "struct" else item.children("variants")
            parts += members + [field for shape in shapes for field in shape.fields()[0]]
        for key in references([part.inner for part in parts]):
            self.expose(item.crate.resolve(key))
