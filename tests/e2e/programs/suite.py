"""Runs a library's own tests against an etcd port, and compares the results with suites.toml.

Usage, with the Python that has the library: suite.py LIBRARY PORT
"""

import os
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import tomllib


class Results:
    """A pytest plugin that leaves out the excluded tests, and records the results of the others by name."""

    def __init__(self, excluded: set[str]) -> None:
        self.excluded = excluded
        self.passed: set[str] = set()
        self.errors: dict[str, str] = {}

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        # A renamed test must not escape its exclusion.
        if unknown := self.excluded - {item.name for item in items}:
            pytest.exit(f"these excluded tests do not exist: {sorted(unknown)}")
        items[:] = [item for item in items if item.name not in self.excluded]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        name = report.nodeid.rpartition("::")[2]
        if report.failed:
            self.errors.setdefault(name, report.longreprtext)
            self.passed.discard(name)
        elif report.passed and report.when == "call":
            self.passed.add(name)

    def differences(self, suite: dict[str, Any]) -> Iterator[str]:
        expected = {name: failure["error"] for failure in suite.get("failures", []) for name in failure["tests"]}
        for name in sorted(expected.keys() | self.errors.keys()):
            if name not in expected:
                yield f"{name} failed"
            elif name not in self.errors:
                yield f"{name} was expected to fail"
            elif expected[name] not in self.errors[name]:
                yield f"{name} failed, but not with {expected[name]!r}"
        # Some suites skip their tests if the server does not respond.
        if len(self.passed) != suite["passes"]:
            yield f"{len(self.passed)} tests passed instead of {suite['passes']}"


def main(library: str, port: str) -> None:
    if Path("/proc/net/route").read_text().splitlines()[1:]:
        sys.exit("run this in a network namespace that has only loopback")
    suite = tomllib.loads(Path(__file__).with_name("suites.toml").read_text())[library]
    values = {"port": port, "sources": f"{os.environ['ETCD_CLIENTS']}/sources", "site": sysconfig.get_path("purelib")}
    os.environ.update({name: value.format(**values) for name, value in suite["environment"].items()})
    results = Results(set(suite.get("excluded", [])))
    options = ["-q", "--tb=short", "--timeout=300", "-p", "no:cacheprovider", "--disable-warnings", "-o", "addopts="]
    status = pytest.main([*options, *(argument.format(**values) for argument in suite["arguments"])], [results])
    differences = list(results.differences(suite))
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        differences.append(f"pytest exited with {status!r}")
    sys.exit("\n".join(differences) or None)


if __name__ == "__main__":
    main(*sys.argv[1:])
