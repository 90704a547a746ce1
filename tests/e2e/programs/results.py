"""Compares the results of a foreign test suite with its entry in a suites.toml."""

import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any


def require_isolation() -> None:
    if Path("/proc/net/route").read_text().splitlines()[1:]:
        sys.exit("run this in a network namespace that has only loopback")


def matches(patterns: Iterable[str], test: str) -> bool:
    """A pattern may omit the test's file and class, and `*` stands for any text."""
    return any(re.fullmatch("(.*::)?" + ".*".join(map(re.escape, pattern.split("*"))), test) for pattern in patterns)


def differences(suite: dict[str, Any], passed: list[str], errors: dict[str, str]) -> Iterator[str]:
    """`errors` has the report of each failed test."""
    timed = suite.get("timed", [])
    failures = suite.get("failures", [])
    for test, report in errors.items():
        expected = [failure["error"] for failure in failures if matches(failure["tests"], test)]
        if not expected and not matches(timed, test):
            yield f"{test} failed"
        elif expected and not any(error in report for error in expected):
            yield f"{test} failed, but not with {expected}"
    for pattern in (pattern for failure in failures for pattern in failure["tests"]):
        if not any(matches([pattern], test) for test in errors):
            yield f"{pattern} was expected to fail"
    # Some suites skip their tests if the server does not respond.
    passes = sum(not matches(timed, test) for test in passed)
    if passes != suite["passes"]:
        yield f"{passes} tests passed instead of {suite['passes']}"


def unexcused(suite: dict[str, Any], tests: Iterable[str]) -> Iterator[str]:
    """`tests` have the suite's `required` marker, but failed or were skipped."""
    excused = [name for failure in suite.get("failures", []) if failure.get("exempt") for name in failure["tests"]]
    return (f"{test} is {suite['required']} and must pass" for test in sorted(tests) if not matches(excused, test))
