import re
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

import drover
from manual import program_of


@pytest.mark.usefixtures("no_feeds")
@pytest.mark.parametrize("page", ["README.md", *(f"docs/using/{name}.md" for name in ("python", "asyncio", "recipes"))])
def test_the_examples_print_what_their_comments_show(cluster, page):
    with cluster.connect() as db:
        db.delete_range("")
    program = program_of(page, cluster)
    shown = re.findall(r"print\(.*\)  # (.*)", program)
    assert shown
    ended = subprocess.run([sys.executable, "-c", program], text=True, capture_output=True)
    assert (ended.returncode, ended.stdout.splitlines()) == (0, shown), ended.stderr
    assert "Traceback" not in ended.stderr


def test_the_installed_wheel_is_typed_and_has_the_servers_version(cluster):
    package = Path(drover.__file__).parent
    assert package.is_relative_to(sys.prefix)
    assert (package / "py.typed").exists()
    assert version("drover-client") in cluster.cli("--version").split()
