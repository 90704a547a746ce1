"""Prints rustdoc's types as Rust."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from rustdoc import Crate, Item, Json, unwrap

# The names of generic parameters, and their predicates.
Generics = tuple[list[str], list[str]]

PRELUDE = {"AsRef", "AsyncFn", "AsyncFnMut", "AsyncFnOnce", "Box", "Clone", "Copy", "Default", "Eq", "Fn", "FnMut"}
PRELUDE |= {"FnOnce", "From", "Future", "Into", "IntoIterator", "Iterator", "Option", "Ord", "PartialEq", "Send"}
PRELUDE |= {"Sized", "String", "Sync", "TryFrom", "Vec"}
# Rustdoc names the module that defines an item. Other crates export it from their root, or from one of these modules.
MODULES = ["futures::future", "futures::stream", "http_body_util::combinators", "hyper::body", "hyper::http"]
MODULES += ["hyper::server::conn::http1", "hyper::server::conn::http2", "hyper_util::rt", "openraft::network"]
MODULES += ["openraft::raft", "openraft::vote::leader_id_adv", "openraft::vote::leader_id_std", "rustls::pki_types"]
MODULES += ["serde::de", "tokio::io", "tokio::net", "tokio::sync", "tokio::sync::mpsc", "tokio::sync::watch"]
MODULES += ["tokio::task", "tokio::time", "tokio_util::sync", "tonic::body", "tonic::metadata", "tonic::transport"]
MODULES += ["tonic::transport::server", "tracing_subscriber::util"]
# Crates and modules whose contents are exported from elsewhere.
REEXPORTS = {
    "clap_builder": "clap",
    "futures_core": "futures",
    "futures_util": "futures",
    "http": "hyper::http",
    "openraft::vote::leader_id": "openraft::vote",
    "rustls_pki_types": "rustls::pki_types",
    "serde_core": "serde",
    "tokio::runtime::task": "tokio::task",
}


class InternalTypeError(Exception):
    """A pin would name a type that is not promised."""


def listed(start: str, items: Iterable[str], end: str) -> str:
    text = ", ".join(items)
    return start + text + end if text else ""


def external_path(defined: str) -> str:
    """Returns the public path of an item of the standard library or of a dependency."""
    root, *modules, name = defined.split("::")
    if root in ("alloc", "core", "std"):
        if name in PRELUDE or modules == ["result"]:
            return name
        return f"std::sync::atomic::{name}" if "atomic" in modules else f"std::{modules[0]}::{name}"
    for source, public in REEXPORTS.items():
        if defined.startswith(f"{source}::"):
            defined = public + defined.removeprefix(source)
    module = max((one for one in MODULES if defined.startswith(f"{one}::")), default=defined.split("::")[0], key=len)
    return f"{module}::{name}"


@dataclass
class Syntax:
    """Prints the types that one crate mentions, and collects the imports that they need."""

    crate: Crate
    names: dict[Item, str]
    imports: dict[str, str]
    self_type: str = "Self"
    infers_internal_types: bool = False

    def imported(self, path: str) -> str:
        """Imports `path` and returns its last segment, or returns it whole if that name is taken."""
        name = path.split("::")[-1]
        return path if name in PRELUDE | {"Result"} or self.imports.setdefault(name, path) != path else name

    def name(self, key: int) -> str:
        if (item := self.crate.resolve(key)) in self.names:
            return self.imported(self.names[item])
        defined = self.crate.paths[key][0] if key in self.crate.paths else f"{self.crate.name}'s private type"
        if defined.startswith("drover_"):
            raise InternalTypeError(defined)
        return self.imported(external_path(defined))

    def path(self, path: Json) -> str:
        try:
            name = self.name(path["id"])
        except InternalTypeError:
            if self.infers_internal_types:
                return "_"
            raise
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
        return " + ".join(self.bound(bound) for bound in bounds)

    def bound(self, bound: Json) -> str:
        if "use" in bound:
            return f"use<{', '.join(unwrap(one)[1] for one in bound['use'])}>"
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
            "primitive": lambda: "!" if it == "never" else it,
            "qualified_path": lambda: f"{self.type(it['self_type'])}::{it['name']}",
            "resolved_path": lambda: self.path(it),
            "slice": lambda: f"[{self.type(it)}]",
            "tuple": lambda: f"({', '.join(map(self.type, it))})",
        }
        return printers[kind]()

    def generics(self, generics: Json) -> Generics:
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
