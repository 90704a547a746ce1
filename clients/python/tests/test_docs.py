import re
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

import drover
from cluster import TIMEOUT

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("page", ["README.md", "docs/using/python.md", "docs/using/asyncio.md"])
def test_the_examples_print_what_their_comments_show(cluster, page):
    with cluster.connect() as db:
        db.delete_range("")
    program = "".join(re.findall(r"^```python\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE))
    program, connects = re.subn(r'connect\("[^"]*"', f"connect({cluster.endpoints}, timeout={TIMEOUT}", program)
    shown = re.findall(r"print\(.*\)  # (.*)", program)
    assert connects == program.count("connect(") == 1
    assert shown
    ended = subprocess.run([sys.executable, "-c", program], text=True, capture_output=True)
    assert (ended.returncode, ended.stdout.splitlines()) == (0, shown), ended.stderr
    assert "Traceback" not in ended.stderr


def test_the_installed_wheel_is_typed_and_has_the_servers_version(cluster):
    package = Path(drover.__file__).parent
    assert package.is_relative_to(sys.prefix)
    assert (package / "py.typed").exists()
    assert version("drover-client") in cluster.cli("--version").split()
