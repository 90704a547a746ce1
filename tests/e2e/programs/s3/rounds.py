"""What the programs' scripts share. Each runs once for every round, from 0, and checks what earlier rounds stored."""

import os
import random
import shutil
import subprocess
from pathlib import Path

BUCKET = "work"
ROUND = int(os.environ["ROUND"])
ENDPOINTS = [os.environ["AWS_ENDPOINT_URL"], os.environ["SECOND_ENDPOINT_URL"]]
MIB = 1 << 20
NAMES = ["a b", "a+b", "100%", "%2F", "<&>'\"", "größe😀", "?x=1#y", "a..b", "~*(!)", "deep/er/still"]


def content(seed: object, size: int) -> bytes:
    return random.Random(repr(seed)).randbytes(size)


def run(*command: str) -> str:
    print(*command, flush=True)
    result = subprocess.run(command, stdout=subprocess.PIPE, encoding="utf-8", check=False)
    assert result.returncode == 0, result.stdout
    return result.stdout


def files(number: int) -> dict[str, bytes]:
    """The files of a round. Each round keeps, changes, adds and removes some. Tools upload `large` in parts."""
    return {
        "empty": b"",
        "large": content(number, 8 * MIB + 1 + number),
        f"medium-{number}": content(("medium", number), 700_000),
        **{f"kept/{name}": content(name, 4096) for name in NAMES},
        **{f"changed/{name}": content((name, number), 4096 + number) for name in NAMES},
        **{f"round-{number}/{name}": content((number, name), 4096) for name in NAMES},
    }


def read(directory: str) -> dict[str, bytes]:
    return {str(p.relative_to(directory)): p.read_bytes() for p in Path(directory).rglob("*") if p.is_file()}


def update(directory: str) -> None:
    """Gives the directory this round's files, and leaves the unchanged ones alone."""
    old, new = read(directory), files(ROUND)
    for name in old.keys() - new.keys():
        Path(directory, name).unlink()
    for name, data in new.items() - old.items():
        Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
        Path(directory, name).write_bytes(data)


def verify_and_remove(directory: str, number: int) -> None:
    different = {name for name, _ in read(directory).items() ^ files(number).items()}
    assert not different, different
    shutil.rmtree(directory)
