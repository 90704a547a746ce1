"""Writes Rust code that compiles only while a release's API exists: `record.py RUSTDOC_JSON_DIR OUTPUT_DIR`.

The input is one file per crate from Rust 1.95's rustdoc, run on the release with `RUSTC_BOOTSTRAP=1` and
`-Zunstable-options --output-format json --document-hidden-items`.
"""

import json
import sys
import textwrap
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

Json = Any

# Applications call these crates, so their types are pinned as well as their names.
TYPED = {f"drover_{name}" for name in ("backup", "client", "hlc", "journal", "keys", "kv", "records")}
TRAITS = {"Clone", "Copy", "Debug", "Default", "Display", "Eq", "Error", "From", "FromStr", "Hash", "Ord", "PartialEq"}
TRAITS |= {"Iterator", "Send", "Serialize", "Stream", "Sync", "TryFrom"}
PRELUDE = {"AsRef", "AsyncFn", "AsyncFnMut", "AsyncFnOnce", "Box", "Clone", "Copy", "Default", "Eq", "Fn", "FnMut"}
PRELUDE |= {"FnOnce", "From", "Future", "Into", "IntoIterator", "Iterator", "Option", "Ord", "PartialEq", "Send"}
PRELUDE |= {"Sized", "String", "Sync", "TryFrom", "Vec"}
# Rustdoc names the module that defines an item. Other crates export it from their root, or from one of these modules.
MODULES = ["futures::future", "futures::stream", "openraft::network", "openraft::raft", "serde::de"]
MODULES += ["hyper::body", "hyper::http", "tokio::net"]
MODULES += ["tokio::io", "tokio::sync::mpsc", "tokio::sync::watch", "tokio::task"]


def unwrap(variant: Json) -> tuple[str, Json]:
    return (variant, None) if isinstance(variant, str) else next(iter(variant.items()))


def listed(start: str, items: Iterable[str], end: str) -> str:
    text = ", ".join(items)
    return start + text + end if text else ""


class Crate:
    """The rustdoc output of one crate."""

    def __init__(self, file: Path) -> None:
        self.name, self.doc = file.stem, json.loads(file.read_text())
        self.exports = sorted(self.walk(self.item(self.doc["root"]), self.name), key=lambda export: export[0])

    def item(self, key: int | None) -> Json:
        return self.doc["index"].get(str(key))

    def defined_at(self, key: int) -> str:
        return "::".join(self.doc["paths"][str(key)]["path"])

    def walk(self, module: Json, prefix: str) -> Iterator[tuple[str, Json]]:
        """Yields each public path with its item, or with `None` if another crate defines it."""
        for item in map(self.item, module["inner"]["module"]["items"]):
            name = item["name"]
            if use := item["inner"].get("use"):
                name, item = use["name"], self.item(use["id"])
                if use["is_glob"]:
                    yield from self.walk(item, prefix)
                    continue
            if name == "fuzzing":
                continue
            yield f"{prefix}::{name}", item
            if item and "module" in item["inner"]:
                yield from self.walk(item, f"{prefix}::{name}")


class Syntax:
    """Prints types, and collects the imports that they need."""

    def __init__(self, crate: Crate, public: dict[str, str]) -> None:
        self.crate, self.public, self.self_type = crate, public, ""
        self.imports: dict[str, str] = {}

    def name(self, key: int) -> str:
        defined = self.crate.defined_at(key)
        root, *modules, name = defined.split("::")
        if root.startswith("drover_"):
            path = self.public[defined]
        elif root in ("alloc", "core", "std"):
            path = name if name in PRELUDE or modules == ["result"] else f"std::{modules[0]}::{name}"
        else:
            defined = defined.replace("_core::", "::").replace("tokio::runtime", "tokio")
            defined = f"hyper::{defined}" if root == "http" else defined
            module = next((one for one in MODULES if defined.startswith(f"{one}::")), defined.split("::")[0])
            path = f"{module}::{name}"
        name = path.split("::")[-1]
        return path if name in PRELUDE | {"Result"} or self.imports.setdefault(name, path) != path else name

    def path(self, path: Json) -> str:
        name = self.name(path["id"])
        if not path["args"]:
            return name
        if call := path["args"].get("parenthesized"):
            return self.function(name, call["inputs"], call)
        angled = path["args"]["angle_bracketed"]
        args = [arg.get("lifetime") or self.type(arg["type"]) for arg in angled["args"]]
        args += [f"{one['name']} = {self.type(one['binding']['equality']['type'])}" for one in angled["constraints"]]
        return name + listed("<", args, ">")

    def function(self, name: str, inputs: Json, signature: Json) -> str:
        return f"{name}({', '.join(map(self.type, inputs))}){self.output(signature)}"

    def output(self, signature: Json) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    def bounds(self, bounds: Json) -> str:
        return " + ".join(self.bound(bound) for bound in bounds if "use" not in bound)

    def bound(self, bound: Json) -> str:
        if not (trait := bound.get("trait_bound")):
            return str(bound["outlives"])
        binder = listed("for<", (param["name"] for param in trait["generic_params"]), "> ")
        return binder + ("?" if trait["modifier"] == "maybe" else "") + self.path(trait["trait"])

    def reference(self, it: Json) -> str:
        target = self.type(it["type"])
        target = f"({target})" if target.startswith(("dyn ", "impl ")) and " + " in target else target
        return "&" + (f"{it['lifetime']} " if it["lifetime"] else "") + "mut " * bool(it["is_mutable"]) + target

    def dynamic(self, it: Json) -> str:
        return "dyn " + " + ".join(filter(None, [*(self.path(one["trait"]) for one in it["traits"]), it["lifetime"]]))

    def type(self, value: Json) -> str:
        kind, it = unwrap(value)
        printers: dict[str, Callable[[], str]] = {
            "array": lambda: f"[{self.type(it['type'])}; {it['len']}]",
            "borrowed_ref": lambda: self.reference(it),
            "dyn_trait": lambda: self.dynamic(it),
            "function_pointer": lambda: self.function("fn", [one for _, one in it["sig"]["inputs"]], it["sig"]),
            "generic": lambda: self.self_type if it == "Self" else it,
            "impl_trait": lambda: f"impl {self.bounds(it)}",
            "primitive": lambda: it,
            "qualified_path": lambda: f"{self.type(it['self_type'])}::{it['name']}",
            "resolved_path": lambda: self.path(it),
            "slice": lambda: f"[{self.type(it)}]",
            "tuple": lambda: f"({', '.join(map(self.type, it))})",
        }
        return printers[kind]()

    def generics(self, generics: Json) -> tuple[list[str], list[str]]:
        """Returns the named parameters and their predicates."""
        names, predicates = [], []
        for param in generics["params"]:
            _, it = unwrap(param["kind"])
            if not it.get("is_synthetic"):
                names.append(param["name"])
                predicates += [f"{param['name']}: {self.bounds(it['bounds'])}"] if it.get("bounds") else []
        for kind, it in map(unwrap, generics["where_predicates"]):
            if kind == "lifetime_predicate":
                predicates.append(f"{it['lifetime']}: {' + '.join(it['outlives'])}")
            else:
                predicates.append(f"{self.type(it['type'])}: {self.bounds(it['bounds'])}")
        return names, predicates


def has_types(generics: Json) -> bool:
    return any("lifetime" not in param["kind"] for param in generics["params"])


def is_generated(item: Json) -> bool:
    """The descriptor sets pin the generated protobuf code."""
    return bool(item) and not item["span"]["filename"].startswith("crates/")


class Pins(Syntax):
    """Writes the checks for one crate."""

    def call(self, callee: str, function: Json, outer: tuple[list[str], list[str]]) -> str:
        own, predicates = self.generics(function["generics"])
        names = sorted(outer[0] + own, key=lambda name: name[0] != "'")
        inputs = {"abcdefghijklmnop"[n]: self.type(it) for n, (_, it) in enumerate(function["sig"]["inputs"])}
        output = self.output(function["sig"])
        # A free function cannot elide the lifetime of `&self` if there are other lifetimes.
        if "self" in dict(function["sig"]["inputs"]) and "&'" not in inputs["a"] and ("&" in output or "'_" in output):
            names, inputs["a"] = ["'s", *names], inputs["a"].replace("&", "&'s ", 1)
            output = output.replace("&", "&'s ").replace("&'s '", "&'").replace("'_", "'s")
        body = f"{callee}{listed('::<', (name for name in own if name[0] != chr(39)), '>')}({', '.join(inputs)})"
        if is_async := function["header"]["is_async"]:
            body = f"{body}.await" if outer[0] or has_types(function["generics"]) else f"send({body}).await"
        head = f"{'async ' * is_async}{'const ' * function['header']['is_const']}fn f{listed('<', names, '>')}"
        arguments = ", ".join(f"{name}: {it}" for name, it in inputs.items())
        return f"{{ {head}({arguments}){output}{listed(' where ', outer[1] + predicates, '')} {{ {body} }} }}"

    def members(self, block: Json) -> Iterator[str]:
        """Pins an inherent `impl`. Rust can name a generic method only with its signature."""
        self.self_type, names = self.type(block["for"]), []
        for member in map(self.crate.item, block["items"]):
            function = member["inner"].get("function")
            is_generic = function and (has_types(block["generics"]) or has_types(function["generics"]))
            if function and (is_generic or self.crate.name in TYPED):
                yield self.call(f"<{self.self_type}>::{member['name']}", function, self.generics(block["generics"]))
            else:
                names.append(member["name"])
        yield listed(f"members!({self.self_type.split('<')[0]}: ", names, ");")

    def fields(self, kind: Json) -> tuple[list[Json], bool]:
        """Returns the public fields, and whether there are no others."""
        shape, it = unwrap(kind)
        keys = it if shape == "tuple" else it["fields"] + [None] * it["has_stripped_fields"] if it else []
        return [self.crate.item(key) for key in keys if key is not None], None not in keys

    def arm(self, name: str, item: Json) -> str:
        kind = unwrap(item["inner"])[1]["kind"]
        fields, is_whole = self.fields(kind)
        is_typed, is_open = self.crate.name in TYPED, "non_exhaustive" in item["attrs"]
        if isinstance(kind, str) and not is_open:
            return name
        parts = [one["name"] + (f": {self.type(one['inner']['struct_field'])}" if is_typed else "") for one in fields]
        return f"{name} {{ {', '.join(parts)}{'; ..' * (is_typed and (is_open or not is_whole))} }}"

    def shape(self, name: str, item: Json) -> str:
        if "::" in name:
            return f"{{ use {name} as Type; {self.shape('Type', item)} }}"
        kind, it = unwrap(item["inner"])
        macro = "typed" if self.crate.name in TYPED else "named"
        if kind == "struct":
            if not self.fields(it["kind"])[0]:
                return ""
            text = self.arm(name, item)
        else:
            arms = [self.arm(variant["name"], variant) for variant in map(self.crate.item, it["variants"])]
            text = f"{name}: {', '.join(arms)}" + "; _" * (macro == "typed" and "non_exhaustive" in item["attrs"])
        names, predicates = self.generics(it["generics"])
        if not names:
            return f"{macro}!(any::<{name}>(), {text});"
        params, where = listed("<", names, ">"), listed(" where ", predicates, "")
        return f"{{ fn f{params}(a: {name}{params}){where} {{ {macro}!(a, {text}); }} }}"

    def data_type(self, item: Json) -> Iterator[str]:
        name, it, traits = self.name(item["id"]), unwrap(item["inner"])[1], []
        self.self_type = name
        yield self.shape(name, item)
        for block in (self.crate.item(key)["inner"]["impl"] for key in it["impls"]):
            if not block["trait"]:
                yield from self.members(block)
            elif self.crate.name in TYPED and not (block["generics"]["params"] or block["is_negative"]):
                is_own = block["for"].get("resolved_path", {}).get("id") == item["id"] and not it["generics"]["params"]
                if is_own and block["trait"]["path"].split("::")[-1] in TRAITS:
                    traits.append(self.path(block["trait"]))
        yield listed(f"implements!({name}: ", sorted(traits), ");")

    def trait(self, item: Json) -> Iterator[str]:
        self.self_type, trait = "This", item["inner"]["trait"]
        names, predicates = self.generics(trait["generics"])
        outer = [*names, "This"], [*predicates, f"This: {self.name(item['id'])}{listed('<', names, '>')}"]
        for member in map(self.crate.item, trait["items"]):
            if function := member["inner"].get("function"):
                yield self.call(f"This::{member['name']}", function, outer)

    def checks(self, path: str, item: Json) -> Iterator[str]:
        kind, it = unwrap(item["inner"])
        if kind in ("enum", "struct"):
            yield from self.data_type(item)
        elif kind == "trait":
            yield from self.trait(item)
        elif kind == "function" and self.crate.name in TYPED:
            yield self.call(path, it, ([], []))
        elif kind == "constant" and self.crate.name in TYPED:
            yield f"let _: {self.type(it['type'])} = {path};"

    def file(self) -> str:
        exports = [(path, item) for path, item in self.crate.exports if not is_generated(item)]
        items = {item["id"]: (path, item) for path, item in exports if item}
        # The crate's own types get the unqualified names.
        for key, (_, item) in items.items():
            if item["inner"].keys() & {"enum", "struct"}:
                self.name(key)
        checks = [line for path, item in items.values() for line in self.checks(path, item) if line]
        lines = [f"{{ {use} }}" for use in uses(path for path, _ in exports)] + uses(self.imports.values()) + checks
        body = "\n".join(textwrap.fill(line, 120, subsequent_indent="    ", break_on_hyphens=False) for line in lines)
        return f"// @generated by record.py\n{{\n{body}\n}}\n"


def uses(paths: Iterable[str]) -> list[str]:
    modules: dict[str, list[str]] = {}
    for module, _, name in sorted({path.rpartition("::") for path in paths}):
        modules.setdefault(module, []).append(name)
    return [f"use {module}::{{{', '.join(names)}}};" for module, names in modules.items()]


def main(source: Path, output: Path) -> None:
    crates = [Crate(file) for file in sorted(source.glob("drover_*.json"))]
    paths = [(crate.defined_at(item["id"]), path) for crate in crates for path, item in crate.exports if item]
    # The last path of an item wins: the shortest one that has the item's own name.
    paths.sort(key=lambda pair: (pair[0].split("::")[-1] == pair[1].split("::")[-1], -len(pair[1])))
    for crate in crates:
        if crate.name != "drover_guards":
            (output / f"{crate.name.removeprefix('drover_')}.rs").write_text(Pins(crate, dict(paths)).file())


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
