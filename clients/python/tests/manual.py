"""The Python examples of a page, as one program."""

import re
from pathlib import Path

from cluster import TIMEOUT

ROOT = Path(__file__).parents[3]


def program_of(page, cluster):
    program = "".join(re.findall(r"^```python\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE))
    program, connects = re.subn(r'connect\("[^"]*"', f"connect({cluster.endpoints}, timeout={TIMEOUT}", program)
    assert connects == program.count("connect(") == 1
    return program
