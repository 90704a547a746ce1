"""Runs a library's own tests against a port, and compares the results with a suites.toml.

Usage, with the Python that has the library: suite.py SUITES LIBRARY PORT [options of pytest]
"""

import multiprocessing
import os
import sys
import sysconfig
from pathlib import Path

import pytest
import tomllib
from results import differences, matches, require_isolation, unexcused


class Recorder:
    """A pytest plugin that leaves out the excluded tests, and records the results of the others."""

    def __init__(self, excluded: list[str], required_marker: str | None) -> None:
        self.excluded = excluded
        self.required_marker = required_marker
        self.required: set[str] = set()
        self.passed: set[str] = set()
        self.errors: dict[str, str] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        # A renamed test must not escape its exclusion.
        if unknown := [name for name in self.excluded if not any(matches([name], item.nodeid) for item in items)]:
            pytest.exit(f"these excluded tests do not exist: {unknown}")
        items[:] = [item for item in items if not matches(self.excluded, item.nodeid)]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self.required_marker in report.keywords:
            self.required.add(report.nodeid)
        if report.failed:
            self.errors.setdefault(report.nodeid, report.longreprtext)
        elif report.passed and report.when == "call":
            self.passed.add(report.nodeid)


def main(suites: str, library: str, port: str, *extra: str) -> None:
    require_isolation()
    suite = tomllib.loads(Path(suites).read_text())[library]
    values = {
        "port": port,
        "sources": Path(sys.prefix).with_name("sources"),
        "site": sysconfig.get_path("purelib"),
        "path": f"{sys.prefix}/bin:{os.environ['PATH']}",
    }
    os.environ.update({name: value.format(**values) for name, value in suite.get("environment", {}).items()})
    os.chdir(suite.get("directory", ".").format(**values))
    recorder = Recorder(list(suite.get("excluded", [])), suite.get("required"))
    options = ["-q", "--tb=short", "--timeout=300", "-p", "no:cacheprovider", "--disable-warnings", "-o", "addopts="]
    arguments = [argument.format(**values) for argument in suite["arguments"]]
    status = pytest.main([*options, *arguments, *extra], [recorder])
    # A failed test can leave a child behind, and Python would wait for it.
    for child in multiprocessing.active_children():
        child.kill()
    passed = recorder.passed - recorder.errors.keys()
    found = [*differences(suite, list(passed), recorder.errors), *unexcused(suite, recorder.required - passed)]
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        found.append(f"pytest exited with {status!r}")
    sys.exit("\n".join(found) or None)


if __name__ == "__main__":
    main(*sys.argv[1:])
