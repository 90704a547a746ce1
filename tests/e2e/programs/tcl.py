"""Runs one unit of Redis's Tcl tests against a port, and compares the results with redis/tcl.toml.

Usage: tcl.py UNIT PORT [options of test_helper.tcl]
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import tomllib
from results import differences, require_isolation

OPTIONS = ["--host", "127.0.0.1", "--singledb", "--durable", "--ignore-encoding", "--ignore-digest", "--timeout", "600"]
# These also cover the tests that name other servers or signal processes.
TAGS = "-needs:repl -needs:debug -needs:pfdebug -needs:save -needs:config-maxmemory -slow"
# Choices for which the units have no option: a pattern, its replacement and the number of matches.
EDITS = {
    # It runs every test twice under one name, first through FUNCTION.
    "scripting": (rb"is_eval \{0 1\}", b"is_eval {1}", 1),
    # Its two largest data sets take 60,000 writes, one at a time and outside any test.
    "sort": (rb" 10000 (lpush|sadd) .*", b"", 2),
    # Its first part needs no server of its own.
    "pubsubshard": (rb" external:skip", b"", 1),
}


def copy_tests(target: Path) -> None:
    shutil.copytree(Path(os.environ["REDIS_CLIENTS"]) / "redis-7.0.15/tests", target)
    for unit, (pattern, replacement, count) in EDITS.items():
        file = target / f"unit/{unit}.tcl"
        file.write_bytes(re.sub(pattern, replacement, file.read_bytes(), count=count))
    with (target / "support/util.tcl").open("a") as support:
        support.write("\nexpr {srand(1)}\n")


def run(options: list[str]) -> str:
    """Returns the output, and prints it as it arrives."""
    lines = []
    with tempfile.TemporaryDirectory() as directory:
        copy_tests(Path(directory) / "tests")
        command = ["tclsh8.6", "tests/test_helper.tcl", *OPTIONS, "--tags", TAGS, *options]
        plain = {**os.environ, "TERM": "dumb"}
        with subprocess.Popen(command, cwd=directory, env=plain, stdout=subprocess.PIPE, errors="replace") as helper:
            for line in helper.stdout or []:
                print(line.rstrip()[:400], flush=True)
                lines.append(line)
    return "".join(lines)


def main(unit: str, port: str, *extra: str) -> None:
    require_isolation()
    suite = tomllib.loads((Path(__file__).parent / "redis/tcl.toml").read_text())[unit]
    skips = [option for test in suite.get("excluded", []) for option in ("--skiptest", test)]
    output = run(["--port", port, "--single", f"unit/{unit}", *skips, *extra])
    passed = re.findall(r"^\[ok\]: (.*) \(\d+ ms\)$", output, re.MULTILINE)
    errors = dict(re.findall(r"^\[err\]: (.*?)(?: in tests/\S+)?\n((?:(?!\[).*\n)*)", output, re.MULTILINE))
    print(f"{unit}: {len(passed)} passed, {len(errors)} failed", flush=True)
    found = list(differences(suite, passed, errors))
    if "[1/1 done]" not in output:
        found.append("the unit did not finish")
    sys.exit("\n".join(found) or None)


if __name__ == "__main__":
    main(*sys.argv[1:])
