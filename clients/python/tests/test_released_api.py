"""The API of the last release still exists. Run as a program, this file describes the installed package."""

import dataclasses
import inspect
from pathlib import Path

import drover
import drover.aio

RECORDED = Path(__file__).parents[3] / "tests/e2e/release-0.8/python.txt"
PROTOCOLS = {"__enter__", "__exit__", "__iter__", "__next__", "__aenter__", "__aexit__", "__aiter__", "__anext__"}


def describe_function(name, function):
    parameters = inspect.signature(function).parameters.values()
    # One fact lists all required parameters, because adding one breaks released callers.
    yield f"{name}({', '.join(one.name for one in parameters if one.default is one.empty)})"
    for position, one in enumerate(parameters):
        place = "by name" if one.kind is one.KEYWORD_ONLY else f"at {position}"
        if one.default is not one.empty:
            yield f"{name} takes {one.name}={one.default!r} {place}"
        elif one.name != "self":
            yield f"{name} takes {one.name} {place}"


def describe_class(name, cls):
    yield from (f"{name} is {base.__name__}" for base in cls.__mro__[1:])
    if dataclasses.is_dataclass(cls) or issubclass(cls, Exception):
        yield from describe_function(name, cls.__init__)
    members = dict(vars(cls("REASON", "message"))) if cls is drover.DroverError else {}
    for base in reversed(cls.__mro__):
        if base.__module__.startswith("drover"):
            members |= inspect.get_annotations(base) | vars(base) | dict(getattr(base, "__members__", {}))
    for member, value in sorted(members.items()):
        if not member.startswith("_") or member in PROTOCOLS:
            path = f"{name}.{member}"
            yield from describe_function(path, value) if inspect.isfunction(value) else [path]


def describe():
    for prefix, module in (("", drover), ("aio.", drover.aio)):
        for name in module.__all__:
            value = getattr(module, name)
            yield from (describe_class if inspect.isclass(value) else describe_function)(prefix + name, value)


def test_released_names_parameters_and_defaults_still_exist():
    released = set(RECORDED.read_text().splitlines())
    assert released
    assert released - set(describe()) == set()


if __name__ == "__main__":
    print(*describe(), sep="\n")
