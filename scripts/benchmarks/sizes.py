"""Measures a node's CPU time for the commands in `sizes.txt`, and prints the tables of `scripts/bench sizes`.

python3 sizes.py PORT PID ROUNDS SMALL LARGE [COMMAND...]
"""

import os
import re
import socket
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

# A line repeats this often in a round, unless it has used this much CPU time.
REPEATS = 9
BUDGET_MS = 100
BATCH = 1000
# The longest warm-up of a line, for each element.
WARM_UP_SECONDS = 50e-6
# The bytes of a string for each element of a collection.
STRING_BYTES = 20
STRINGS = ("string", "session", "log", "record", "bitmap")
# The Lua statement that adds element `n` to the data that a word of a command needs.
FILLS = {
    "hash": "call('HSET', 'hash', n, n)",
    "list": "call('RPUSH', 'list', n)",
    "set": "call('SADD', 'set', n)",
    "few": "if n <= 3 then call('SADD', 'few', n) end",
    "zset": "call('ZADD', 'zset', n, n)",
    "sketch": "if n == last then call('PFADD', 'sketch', unpack(batch)) else table.insert(batch, n) end",
    "events": "call('XADD', 'events', n, 'f', n)",
    "stream": """call('XADD', 'stream', n, 'f', n)
        if n == 1 then call('XGROUP', 'CREATE', 'stream', 'group', 0) end
        if n == last then call('XREADGROUP', 'GROUP', 'group', 'worker', 'STREAMS', 'stream', '>') end""",
    **dict.fromkeys(("DBSIZE", "RANDOMKEY", "SCAN", "KEYS"), "call('SET', 'key' .. n, n)"),
}
FILL = "local call, last, batch = redis.call, tonumber(ARGV[2]), {} for n = ARGV[1], last do %s end"


class Database:
    """A connection to the database that has the data of one size."""

    def __init__(self, port: int, pid: int, number: int, size: int) -> None:
        connection = socket.create_connection(("127.0.0.1", port), 120)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream = connection.makefile("rw", newline="", encoding="latin-1")
        # Linux's id for the CPU clock of another process, as from clock_getcpuclockid(3).
        self.clock = ~pid << 3 | 2
        self.size = size
        value = os.urandom(size * STRING_BYTES // 2).hex()
        self.variables = {"MID": size // 2, "NEXT": size // 2 + 1, "SIZE": size, "VALUE": value}
        # Each command's median in each round.
        self.results: dict[str, list[float]] = defaultdict(list)
        self.call("SELECT", number)

    def call(self, *words: object) -> str:
        self.stream.write(f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words))
        self.stream.flush()
        unread = 1
        while unread:
            reply, unread = self.stream.readline(), unread - 1
            if not reply or reply[0] == "-":
                sys.exit(f"{words!s:.200} returned {reply!r}")
            if reply[0] == "*":
                unread += max(0, int(reply[1:]))
            elif reply[0] == "$" and int(reply[1:]) >= 0:
                reply = self.stream.read(int(reply[1:]) + 2)
        return reply[:-2]

    def fill(self, words: set[str]) -> None:
        for statement in sorted({FILLS[word] for word in words & FILLS.keys()}):
            for first in range(1, self.size + 1, BATCH):
                self.call("EVAL", FILL % statement, 0, first, min(first + BATCH - 1, self.size))
        for name in words.intersection(STRINGS):
            self.call("SET", name, self.variables["VALUE"])
        if "session" in words:
            # Only a string that is renewed often moves to pages.
            self.call("EVAL", FILL % "call('EXPIRE', 'session', 9000)", 0, 1, 200)

    def cpu_ms(self, command: str) -> float:
        words = re.sub(r"\b[A-Z]+\b", lambda word: str(self.variables.get(word[0], word[0])), command).split()
        began = time.clock_gettime(self.clock)
        reply = self.call(*words)
        if words[0] == "XADD":
            self.variables["LAST"] = reply
        # The clock includes a thread's latest work only once the thread has left its CPU.
        time.sleep(0.001)
        return (time.clock_gettime(self.clock) - began) * 1000

    def is_busy(self) -> bool:
        """Whether the node uses over a fifth of a core without any command."""
        began = time.clock_gettime(self.clock)
        time.sleep(0.05)
        return time.clock_gettime(self.clock) - began > 0.01

    def warm_up(self, commands: list[str]) -> None:
        """Repeats a line until it starts no background work, such as building an index of counts."""
        deadline = time.monotonic() + self.size * WARM_UP_SECONDS
        while time.monotonic() < deadline:
            for command in commands:
                self.cpu_ms(command)
            if not self.is_busy():
                return
            while self.is_busy() and time.monotonic() < deadline:
                pass

    def measure(self, commands: list[str]) -> None:
        samples: list[list[float]] = []
        while len(samples) < REPEATS and sum(map(sum, samples)) < BUDGET_MS:
            samples.append([self.cpu_ms(command) for command in commands])
        for index, command in enumerate(commands):
            self.results[command].append(statistics.median(sample[index] for sample in samples))


def read_lines(names: set[str]) -> Iterator[tuple[str, list[str]]]:
    """Yields the cost in Redis and the commands of each line that has one of `names`, or of the default lines."""
    cost, on_request, unknown = "", "", set(names)
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if line.startswith("["):
            cost, on_request = line[1:].split("]")
        elif line and not line.startswith("#"):
            commands = line.split("; ")
            found = names & {command.split()[0] for command in commands}
            unknown -= found
            if found or not (names or on_request):
                yield cost, commands
    if unknown:
        sys.exit(f"unknown rows {sorted(unknown)}; the rows are the commands in scripts/benchmarks/sizes.txt")


def cell(values: list[float]) -> str:
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def ratio_cell(bases: list[float], values: list[float]) -> str:
    return cell([value / base for base, value in zip(bases, values, strict=True)])


def main() -> None:
    port, pid, rounds, *sizes = map(int, sys.argv[1:6])
    lines = list(read_lines({name.upper() for name in sys.argv[6:]}))
    small, large = both = [Database(port, pid, number, size) for number, size in enumerate(sizes)]
    for database in both:
        database.fill({word for _, commands in lines for command in commands for word in command.split()})
    print(
        f"\n| CPU time, ms | In Redis | {small.size:,} elements | {large.size:,} | Growth |\n|---|---|---:|---:|---:|"
    )
    for cost, commands in lines:
        for database in both:
            database.warm_up(commands)
        for database in both * rounds:
            database.measure(commands)
        for command in commands:
            before, after = small.results[command], large.results[command]
            print(
                f"| `{command}` | {cost} | {cell(before)} | {cell(after)} | {ratio_cell(before, after)} |", flush=True
            )
            if command.startswith(("LINSERT", "LREM")):
                ratios = [ratio_cell(one.results["LPOS list MID"], one.results[command]) for one in both]
                print(f"| The same ÷ `LPOS` | | {' | '.join(ratios)} | |")


if __name__ == "__main__":
    main()
