"""Writes the statements that pin one item. `src/lib.rs` defines their macros."""

import re
from collections.abc import Iterator
from dataclasses import replace
from string import ascii_lowercase

from promise import Promise
from rustdoc import Item, Json, references, unwrap
from syntax import Generics, InternalTypeError, Syntax, listed

# Traits that only the compiler or a derive macro uses, and auto traits that any private field may change.
UNPINNED_TRAITS = {"ComposeSchema", "Drop", "Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
UNPINNED_TRAITS |= {"RefUnwindSafe", "Unpin", "UnwindSafe"}


def signature(name: str, generics: Generics, arguments: str, output: str) -> str:
    lifetimes_first = sorted(generics[0], key=lambda param: param[0] != "'")
    return f"fn {name}{listed('<', lifetimes_first, '>')}({arguments}){output}{listed(' where ', generics[1], '')}"


def call(syntax: Syntax, callee: str, function: Json, outer: Generics) -> str:
    """Pins a signature with a function that has the same one and forwards its arguments."""
    own, predicates = syntax.generics(function["generics"])
    names = outer[0] + own
    inputs = {ascii_lowercase[n]: syntax.type(it) for n, (_, it) in enumerate(function["sig"]["inputs"])}
    output = syntax.output(function["sig"])
    # A free function cannot elide the lifetime of `&self` if there are other lifetimes.
    if "self" in dict(function["sig"]["inputs"]) and re.match("&[^']", inputs["a"]) and re.search("&|'_", output):
        names, inputs["a"] = ["'s", *names], inputs["a"].replace("&", "&'s ", 1)
        output = name_lifetimes(output)
    types = [name for name in own if name[0] != "'"]
    body = f"{callee}{listed('::<', types, '>')}({', '.join(inputs)})"
    if is_async := function["header"]["is_async"]:
        # Whether a generic future is `Send` depends on the caller's types.
        is_generic = outer[0] or any("type" in param["kind"] for param in function["generics"]["params"])
        body = f"{body}.await" if is_generic else f"send({body}).await"
    arguments = ", ".join(f"{name}: {it}" for name, it in inputs.items())
    head = signature("f", (names, outer[1] + predicates), arguments, output)
    return f"{{ {'async ' * is_async}{'const ' * function['header']['is_const']}{head} {{ {body} }} }}"


def partial_signature(syntax: Syntax, callee: str, function: Json) -> str:
    """Pins a signature that mentions an internal type, as a function pointer with `_` in that type's place."""
    if function["header"]["is_async"] or function["generics"]["params"]:
        return f"/* {callee} mentions an internal type, and has no function pointer type to pin. */"
    inputs = [it for _, it in function["sig"]["inputs"]]
    return f"let _: {replace(syntax, infers_internal_types=True).function('fn', inputs, function['sig'])} = {callee};"


def name_lifetimes(text: str) -> str:
    return re.sub("&(?!')", "&'s ", text).replace("'_", "'s")


def value(syntax: Syntax, path: str, item: Item, outer: Generics) -> str:
    """Pins a function, constant or static."""
    if item.kind == "function":
        try:
            return call(syntax, path, item.inner, outer)
        except InternalTypeError:
            return partial_signature(syntax, path, item.inner)
    return in_scope(outer, f"let _: {syntax.type(item.inner['type'])} = {path};")


def in_scope(generics: Generics, statement: str) -> str:
    return f"{{ {signature('f', generics, '', '')} {{ {statement} }} }}" if generics[0] else statement


def arm(syntax: Syntax, name: str, item: Item) -> str:
    fields, is_whole = item.fields()
    if item.inner["kind"] == "plain" and is_whole:
        return name
    parts = ", ".join(f"{field.name}: {syntax.type(field.inner)}" for field in fields)
    return f"{name} {{ {parts}{'' if is_whole else '; ..'} }}"


def shape(syntax: Syntax, name: str, item: Item) -> str:
    """Pins the fields and variants of a type, and that an exhaustive one gains none."""
    if "::" in name:
        text = shape(syntax, "Type", item)
        return text and f"{{ use {name} as Type; {text} }}"
    generics = syntax.generics(item.inner["generics"])
    syntax = replace(syntax, self_type=name + listed("<", generics[0], ">"), infers_internal_types=True)
    if item.kind == "enum":
        arms = ", ".join(arm(syntax, variant.name, variant) for variant in item.children("variants"))
        rest = "" if item.is_exhaustive else "; _"
        return in_scope(generics, f"typed!(any::<{syntax.self_type}>(), {name}: {arms}{rest});")
    fields, is_whole = item.fields()
    checks = [f"typed!(any::<{syntax.self_type}>(), {arm(syntax, name, item)});"] if fields or is_whole else []
    # Unit and tuple structs also have a constructor, which a type alias would lose.
    if is_whole and unwrap(item.inner["kind"])[0] != "plain":
        checks.append(f"let _: {syntax.self_type} = {name}{listed('(', ['any()'] * len(fields), ')')};")
    return in_scope(generics, " ".join(checks)) if checks else ""


def data_type(syntax: Syntax, promise: Promise, path: str, item: Item) -> Iterator[str]:
    # The descriptor sets pin the generated messages, which may gain fields.
    if not item.is_generated:
        yield shape(syntax, syntax.imported(path), item)
    for block, member in item.members():
        if (item, member.name) in promise.members:
            inside = replace(syntax, self_type=syntax.type(block.inner["for"]))
            outer = inside.generics(block.inner["generics"])
            yield value(inside, f"<{inside.self_type}>::{member.name}", member, outer)


def alias(syntax: Syntax, path: str, item: Item) -> str:
    """Pins that a type alias, or a second path of a type, still names the same type."""
    generics = syntax.generics(item.inner["generics"])
    params = listed("<", generics[0], ">")
    if path != syntax.names[item]:
        target = syntax.names[item] + params
    elif is_nameable(syntax, item.inner["type"]):
        target = syntax.type(item.inner["type"])
    else:
        return ""
    return in_scope(generics, f"same!({path}{params}, {target});")


def is_nameable(syntax: Syntax, part: Json) -> bool:
    """Whether `part` mentions neither an internal type nor one that follows openraft."""
    crate = syntax.crate
    others = [key for key in references(part) if crate.resolve(key) not in syntax.names]
    return all(key in crate.paths and not crate.paths[key][0].startswith(("drover_", "openraft")) for key in others)


def trait(syntax: Syntax, promise: Promise, path: str, item: Item) -> Iterator[str]:
    inside = replace(syntax, self_type="This")
    names, predicates = inside.generics(item.inner["generics"])
    bound = syntax.imported(path) + listed("<", names, ">")
    members = item.children("items")
    for member in members:
        if (item, member.name) in promise.members and member.kind != "assoc_type":
            yield value(inside, f"This::{member.name}", member, ([*names, "This"], [*predicates, f"This: {bound}"]))
    if item.inner["is_dyn_compatible"] and all(member.kind == "function" for member in members):
        yield in_scope((names, predicates), f"let _: &dyn {bound};")
    # A second implementation would conflict with one for all types.
    if not any("generic" in block.inner["for"] for block in item.children("implementations")):
        yield implementor(syntax, bound, item)


def implementor(syntax: Syntax, bound: str, item: Item) -> str:
    """Implements only a trait's required members, so that a new one fails to compile.

    The implementing type is generic, which lets it assume the supertraits and the bounds of associated types.
    """
    names, predicates = syntax.generics(item.inner["generics"])
    params, body = ["This"], []
    if item.inner["bounds"]:
        predicates.append(f"Self: {syntax.bounds(item.inner['bounds'])}")
    for member in item.children("items"):
        it = member.inner
        if member.kind == "assoc_type":
            params.append(f"Its{member.name}")
            predicates += [f"Its{member.name}: {syntax.bounds(it['bounds'])}"] if it["bounds"] else []
            body.append(f"type {member.name} = Its{member.name};")
        elif member.kind == "assoc_const" and it["value"] is None:
            body.append(f"const {member.name}: {syntax.type(it['type'])} = unreachable!();")
        elif member.kind == "function" and not it["has_body"]:
            inputs = (f"{'self' if name == 'self' else '_'}: {syntax.type(one)}" for name, one in it["sig"]["inputs"])
            output = syntax.output(it["sig"])
            head = signature(member.name, syntax.generics(it["generics"]), ", ".join(inputs), output)
            result = "std::future::pending()" if output.startswith(" -> impl Future") else "any()"
            body.append(f"{'async ' * it['header']['is_async']}{head} {{ {result} }}")
    own = ", ".join(params)
    head = f"impl<{', '.join(names + params)}> {bound} for Implementor<{own}>{listed(' where ', predicates, '')}"
    return f"{{ struct Implementor<{own}>({own}); {head} {{ {' '.join(body)} }} }}"


def is_promised_implementation(syntax: Syntax, block: Item) -> bool:
    it = block.inner
    if block.kind != "impl" or not it["trait"] or it["blanket_impl"] or it["is_negative"]:
        return False
    if block.is_generated or block.is_hidden or it["trait"]["path"].split("::")[-1] in UNPINNED_TRAITS:
        return False
    owners = map(block.crate.resolve, references(it["for"]))
    is_derived_for_message = it["is_synthetic"] and any(owner and owner.is_generated for owner in owners)
    return not is_derived_for_message and is_nameable(syntax, it)


def implementations(syntax: Syntax) -> Iterator[str]:
    """Pins the trait implementations of a crate that mention only promised types, with their associated types."""
    bounds: dict[str, set[str]] = {}
    generic = set()
    for _, block in sorted(syntax.crate.items.items()):
        if not is_promised_implementation(syntax, block):
            continue
        inside = replace(syntax, self_type=name_lifetimes(syntax.type(block.inner["for"])))
        bound = name_lifetimes(inside.path(block.inner["trait"]))
        for member in block.children("items"):
            if member.kind == "assoc_type" and is_nameable(syntax, member.inner):
                start = f"{bound[:-1]}, " if bound.endswith(">") else f"{bound}<"
                bound = f"{start}{member.name} = {inside.type(member.inner['type'])}>"
        names, predicates = inside.generics(block.inner["generics"])
        if re.search(r"'s\b", f"{inside.self_type} {bound}") and "'s" not in names:
            names.append("'s")
        if names:
            head = signature("f", (names, predicates), f"a: {inside.self_type}", f" -> impl {bound}")
            generic.add(f"{{ {head} {{ a }} }}")
        else:
            bounds.setdefault(inside.self_type, set()).add(bound)
    yield from (f"implements!({name}: {', '.join(sorted(bounds[name]))});" for name in sorted(bounds))
    yield from sorted(generic)


def export(syntax: Syntax, promise: Promise, path: str, item: Item) -> Iterator[str]:
    """Pins the item at a promised path. A type's contents are pinned once, at its preferred path."""
    is_preferred = promise.names.get(item) == path
    if item.kind in ("constant", "function", "static"):
        yield value(syntax, path, item, ([], []))
    elif item.kind == "trait" and is_preferred:
        yield from trait(syntax, promise, path, item)
    elif item.kind in ("enum", "struct") and is_preferred:
        yield from data_type(syntax, promise, path, item)
    elif item.kind in ("enum", "struct", "type_alias"):
        yield alias(syntax, path, item)
