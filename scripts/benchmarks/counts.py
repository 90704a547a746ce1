"""Counts the cost of requests for `scripts/bench counts`, on nodes that run under callgrind.

    python counts.py PROFILE_DIR PID...

Each row runs in several windows. A window's counts, less those of an idle one, are divided by its requests.
A row whose name ends in -64 sends that many at once, so that they share log entries as they do under load.
"""

import itertools
import os
import queue
import random
import re
import shutil
import socket
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc

import drover
from drover.v1 import kv_pb2

BUDGETS = Path(__file__).with_name("counts.txt")
COLUMNS = ["instructions", "allocations", "polls", "messages", "operations", "syscalls"]
# How far a count may exceed its budget: a share, and an amount for small counts. All but the instructions depend more
# on the order in which threads run.
TOLERANCES = [(0.03, 0.0), (0.05, 1.0), (0.1, 1.0), (0.1, 0.3), (0.02, 0.05), (0.15, 2.0)]
WINDOWS = int(os.environ.get("WINDOWS", 3))
# The period of the nodes' slowest background work, so that each window has as much of it.
WINDOW_SECONDS = 10.0
ALLOCATORS = re.compile(r"(_rjem_)?(malloc|mallocx|calloc|realloc|rallocx|posix_memalign)(\'\d+)?")
POLLS = re.compile(r"tokio::runtime::task::raw::poll(::<.*>)?(\'\d+)?")
# Under valgrind, each read of the clock is a system call.
CLOCKS = re.compile(r"(__)?(clock_gettime|gettimeofday)(@.*)?")
DEADLINE_SECONDS = 900
VALUE = b"v" * 256
# Group 2 has the first key, and group 3 the second.
KEYS = ["bench/000000000000", "bench/000000000001"]
BATCH = 64
ATTEMPTS = 40

Request = Callable[[], object]


def native(row: str) -> Request:
    client = drover.connect("127.0.0.1:12491", discover=False, timeout=DEADLINE_SECONDS)
    client.put(KEYS[1], VALUE)

    # A transfer would otherwise meet the locks of the previous one.
    accounts = itertools.cycle([[f"{key}/{number}" for key in KEYS] for number in range(4)])

    def transfer(txn: drover.Transaction) -> None:
        keys = next(accounts)
        txn.get_many(keys)
        for key in keys:
            txn.put(key, VALUE)

    requests: dict[str, Request] = {
        "get": lambda: client.get(KEYS[1]),
        "put": lambda: client.put(KEYS[1], VALUE),
        "transfer": lambda: client.transaction(transfer),
    }
    return requests[row]


def random_rows() -> Iterator[tuple[bytes, bytes]]:
    """Yields new keys of group 3 in no order, with values that do not compress."""
    source = random.Random(1)
    while True:
        yield b"bench/%012d" % source.randrange(10**11, 10**12), source.randbytes(len(VALUE))


def native_batch() -> Request:
    """Sends puts as the Rust client does: in one message of a session, each with an idempotency key."""
    outgoing: queue.SimpleQueue[kv_pb2.SessionRequest] = queue.SimpleQueue()
    session = grpc.insecure_channel("127.0.0.1:12491").stream_stream(
        "/drover.v1.Kv/Session", kv_pb2.SessionRequest.SerializeToString, kv_pb2.SessionResponse.FromString
    )
    incoming = session(iter(outgoing.get, None))
    rows, not_after = random_rows(), int((time.time() + DEADLINE_SECONDS) * 1000) << 16
    answers = itertools.chain.from_iterable(response.answers for response in incoming)

    def put_all() -> None:
        calls = {}
        for number, (key, value) in enumerate(itertools.islice(rows, BATCH)):
            options = kv_pb2.Options(idempotency_key=value[:16], not_after=not_after)
            calls[number] = kv_pb2.SessionCall(id=number, put=kv_pb2.PutRequest(key=key, value=value, options=options))
        # A dump pauses a node, which then briefly refuses a session's writes.
        for _ in range(ATTEMPTS):
            outgoing.put(kv_pb2.SessionRequest(calls=calls.values()))
            failed = [answer for answer in [next(answers) for _ in calls] if not answer.HasField("put")]
            if not failed:
                return
            calls = {answer.id: calls[answer.id] for answer in failed}
            time.sleep(0.5)
        sys.exit(f"a put keeps failing: {failed[0]}")

    return put_all


def etcd(row: str) -> Request:
    channel, rows = grpc.insecure_channel("127.0.0.1:12477"), random_rows()
    put: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/etcdserverpb.KV/Put")

    def encode(key: bytes, value: bytes) -> bytes:
        return b"\n%c%s\x12\x80\x02%s" % (len(key), key, value)

    def put_all() -> None:
        for call in [put.future(encode(*next(rows)), timeout=DEADLINE_SECONDS) for _ in range(BATCH)]:
            call.result()

    return put_all if row == "etcd-put-64" else lambda: put(encode(b"key", VALUE), timeout=DEADLINE_SECONDS)


def redis(row: str) -> Request:
    stream = socket.create_connection(("127.0.0.1", 12471), 60).makefile("rwb")

    def call(command: bytes, expected: bytes) -> None:
        stream.write(command + b"\r\n")
        stream.flush()
        if (reply := stream.readline()) + stream.read(len(expected) - len(reply)) != expected:
            sys.exit(f"{command[:20]!r} returned {reply!r}")

    requests = {"redis-set": (b"SET key " + VALUE, b"+OK\r\n"), "redis-get": (b"GET key", b"$256\r\n%s\r\n" % VALUE)}
    call(*requests["redis-set"])
    return lambda: call(*requests[row])


def bullmq() -> Request:
    command = ["node", "tests/portbench/jobs.cjs", "12471"]
    program = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def run_job() -> None:
        assert program.stdin
        assert program.stdout
        program.stdin.write(b"job\n")
        if not program.stdout.readline():
            sys.exit("the BullMQ program has ended")

    return run_job


ROWS: dict[str, Callable[[], Request]] = {
    "get": lambda: native("get"),
    "put": lambda: native("put"),
    "transfer": lambda: native("transfer"),
    "etcd-put": lambda: etcd("etcd-put"),
    "redis-get": lambda: redis("redis-get"),
    "redis-set": lambda: redis("redis-set"),
    "bullmq": bullmq,
    # These come last, because their rows make every later insert more expensive.
    "put-64": native_batch,
    "etcd-put-64": lambda: etcd("etcd-put-64"),
}


def read_profile(path: Path) -> tuple[int, int, int, int]:
    """Returns the instructions, allocations, task polls and system calls of one dump."""
    names: dict[str, str] = {}
    callee, calls = "", [0, 0, 0]
    text = path.read_text(errors="replace")
    for kind, number, rest in re.findall(r"^(c?fn|calls)=\(?(\d+)\)? ?(.*)$", text, re.MULTILINE):
        if kind != "calls":
            callee = names.setdefault(number, rest)
        else:
            for index, pattern in enumerate([ALLOCATORS, POLLS, CLOCKS]):
                calls[index] += int(number) if pattern.fullmatch(callee) else 0
    instructions, syscalls = [*map(int, re.findall(r"^totals: (.*)$", text, re.MULTILINE)[0].split()), 0][:2]
    return instructions, calls[0], calls[1], syscalls - calls[2]


def read_metrics() -> list[float]:
    """Returns the nodes' peer messages and logged operations so far."""
    text = "".join(urllib.request.urlopen(f"http://127.0.0.1:1250{n}/metrics").read().decode() for n in (1, 2, 3))
    series = [r'drover_link_messages_total\{.*"out".*\}', r"drover_replica_proposed_operations_total\{.*\}"]
    return [sum(map(float, re.findall(rf"^{one} (.*)$", text, re.MULTILINE))) for one in series]


class Nodes:
    def __init__(self, directory: Path, pids: list[str]) -> None:
        self.directory, self.pids = directory, pids

    def control(self, command: str) -> None:
        commands = [["vgdb", f"--pid={pid}", "--max-invoke-ms=0", command] for pid in self.pids]
        running = [subprocess.Popen(one, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for one in commands]
        statuses = [process.wait() for process in running]
        if any(statuses):
            sys.exit(f"callgrind did not take the command {command}")

    def window(self, request: Request | None) -> tuple[list[float], int]:
        """Repeats `request` for one window. Returns the counts, and the number of requests."""
        for old in self.directory.glob("profile-*.*"):
            old.unlink()
        before = read_metrics()
        self.control("zero")
        end, requests = time.monotonic() + WINDOW_SECONDS, 0
        # Followers apply the last request at the next heartbeat.
        while request and time.monotonic() < end - 1.5:
            request()
            requests += 1
        time.sleep(max(0, end - time.monotonic()))
        self.control("dump")
        messages, operations = (after - old for after, old in zip(read_metrics(), before, strict=True))
        profiles = map(read_profile, self.directory.glob("profile-*.*"))
        instructions, allocations, polls, syscalls = map(sum, zip(*profiles, strict=True))
        return [instructions, allocations, polls, messages, operations, syscalls], requests

    def measure(self, request: Request, batch: int, idle: list[float]) -> list[list[float]]:
        """Returns the counts per request in each window. One call of `request` sends `batch` of them."""
        # Translating new code is slow, and makes the first requests take other paths.
        for _ in range(30):
            request()
        windows = [self.window(request) for _ in range(WINDOWS)]
        return [[(n - rest) / (calls * batch) for n, rest in zip(all, idle, strict=True)] for all, calls in windows]

    def keep_profiles(self, name: str) -> None:
        if directory := os.environ.get("PROFILES"):
            Path(directory).mkdir(exist_ok=True)
            for profile in self.directory.glob("profile-*.*"):
                shutil.copy(profile, Path(directory, f"{name}.{profile.stem[-1]}"))


def medians(rows: list[list[float]]) -> list[float]:
    return [max(0, statistics.median(column)) for column in zip(*rows, strict=True)]


def line(name: str, cells: list[str]) -> str:
    return f"{name:12}" + "".join(f"{cell:>14}" for cell in cells)


def format_counts(name: str, counts: list[float]) -> str:
    return line(name, [f"{counts[0]:.0f}", *(f"{count:.1f}" for count in counts[1:])])


def main() -> None:
    nodes, excesses = Nodes(Path(sys.argv[1]), sys.argv[2:]), []
    stored = [words for words in map(str.split, BUDGETS.read_text().splitlines()[1:]) if words]
    budgets = {name: list(map(float, counts)) for name, *counts in stored}
    # The first window translates the background work.
    idle = medians([nodes.window(None)[0] for _ in range(WINDOWS + 1)][1:])
    nodes.keep_profiles("idle")
    print(line("request", [*COLUMNS, "spread"]), format_counts("idle, 10 s", idle), sep="\n", flush=True)
    for name in os.environ.get("ROWS", " ".join(ROWS)).split():
        windows = nodes.measure(ROWS[name](), BATCH if name.endswith(f"-{BATCH}") else 1, idle)
        nodes.keep_profiles(name)
        counts = medians(windows)
        spread = max(abs(window[0] / counts[0] - 1) for window in windows)
        print(format_counts(name, counts) + f"{spread:14.1%}", flush=True)
        if os.environ.get("UPDATE"):
            budgets[name] = counts
        elif name not in budgets:
            excesses.append(f"{name} has no budget")
            continue
        for column, count, budget, (share, amount) in zip(COLUMNS, counts, budgets[name], TOLERANCES, strict=True):
            if count > budget * (1 + share) + amount:
                excesses.append(f"{name}: {count:.1f} {column} exceed the budget of {budget:.1f}")
    if os.environ.get("UPDATE"):
        rows = [line("request", COLUMNS), *(format_counts(name, counts) for name, counts in budgets.items())]
        BUDGETS.write_text("\n".join(rows) + "\n")
    if excesses:
        sys.exit("\n".join([*excesses, "remove the cost, or accept it with UPDATE=1"]))


if __name__ == "__main__":
    main()
