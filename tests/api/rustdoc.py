"""Reads rustdoc's JSON output, and resolves references between the workspace's crates."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Json = Any


def unwrap(variant: Json) -> tuple[str, Json]:
    """Returns the name and the contents of a serialized enum."""
    return (variant, None) if isinstance(variant, str) else next(iter(variant.items()))


def references(value: Json) -> Iterator[int]:
    """Yields the id of every type and trait that `value` names."""
    if isinstance(value, dict):
        if "id" in value and "path" in value:
            yield value["id"]
        value = list(value.values())
    if isinstance(value, list):
        for part in value:
            yield from references(part)


@dataclass(eq=False)
class Item:
    """A definition. The ids in `inner` are valid only in its crate."""

    crate: Crate = field(repr=False)
    name: str
    kind: str
    inner: Json = field(repr=False)
    is_hidden: bool
    is_exhaustive: bool
    is_generated: bool

    @classmethod
    def parse(cls, crate: Crate, item: Json) -> Item:
        return cls(
            crate,
            item["name"],
            *unwrap(item["inner"]),
            is_hidden={"other": "#[doc(hidden)]"} in item["attrs"],
            is_exhaustive="non_exhaustive" not in item["attrs"],
            is_generated=bool(item["span"]) and "/out/" in item["span"]["filename"],
        )

    def children(self, key: str) -> list[Item]:
        return [self.crate.items[child] for child in self.inner.get(key, [])]

    def fields(self) -> tuple[list[Item], bool]:
        """Returns the public fields of a struct or variant, and whether other crates can write its literal."""
        shape, it = unwrap(self.inner["kind"])
        keys = it if shape == "tuple" else it["fields"] + [None] * it["has_stripped_fields"] if it else []
        return [self.crate.items[key] for key in keys if key is not None], self.is_exhaustive and None not in keys

    def members(self) -> Iterator[tuple[Item, Item]]:
        """Yields each handwritten inherent method or constant, after its `impl` block."""
        for block in self.children("impls"):
            if not block.inner["trait"] and not block.is_generated:
                yield from ((block, member) for member in block.children("items"))


class Crate:
    """The rustdoc output of one crate."""

    def __init__(self, file: Path, workspace: Workspace) -> None:
        doc = json.loads(file.read_text())
        self.name, self.workspace = file.stem, workspace
        self.items = {int(key): Item.parse(self, item) for key, item in doc["index"].items() if item["crate_id"] == 0}
        self.paths = {int(key): ("::".join(it["path"]), it["kind"]) for key, it in doc["paths"].items()}
        self.root = self.items[doc["root"]]

    def resolve(self, key: int) -> Item | None:
        """Returns an item's definition, or `None` if no crate of the workspace exports it."""
        return self.items.get(key) or (self.workspace.definitions.get(self.paths[key]) if key in self.paths else None)


class Workspace:
    """The crates, without their test tooling."""

    def __init__(self, directory: Path) -> None:
        files = sorted(directory.glob("drover_*.json"))
        self.crates = [Crate(file, self) for file in files if file.stem != "drover_guards"]
        self.definitions = {
            path: crate.items[key] for crate in self.crates for key, path in crate.paths.items() if key in crate.items
        }
        # A path appears twice if it names both a module and a function.
        exports = (export for crate in self.crates for export in walk(crate.root, crate.name))
        self.exports = sorted(exports, key=lambda export: export[0])


def walk(module: Item, prefix: str) -> Iterator[tuple[str, Item | None]]:
    """Yields each public path with its item, or with `None` if a dependency defines it."""
    for child in module.children("items"):
        is_use = child.kind == "use"
        name, item = (child.inner["name"], module.crate.resolve(child.inner["id"])) if is_use else (child.name, child)
        if is_use and child.inner["is_glob"]:
            if not item:
                raise ValueError(f"{prefix} re-exports all of {name}, which has no rustdoc output")
            yield from walk(item, prefix)
        elif name != "fuzzing":
            yield f"{prefix}::{name}", item
            if item and item.kind == "module":
                yield from walk(item, f"{prefix}::{name}")
