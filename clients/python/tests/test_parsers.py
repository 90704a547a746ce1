"""Seeded fuzzing of the parsers. Each input is a valid one with a few random edits."""

import random

import grpc
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from drover import DefiniteError, Entry, _dial, _holder, _position, _status

CASES = 5000


def mutations(seed):
    generator = random.Random(seed)
    for _ in range(CASES):
        data = bytearray(seed)
        for _ in range(generator.randint(1, 3)):
            at, size = generator.randint(0, len(data)), generator.randrange(3)
            edit = generator.choice([generator.randbytes(size), bytes(generator.choices(seed, k=size))])
            data[at : at + generator.randrange(3)] = edit
        yield bytes(data)


def test_a_lock_value_is_refused_or_encodes_to_the_same_bytes():
    accepted = 0
    for value in mutations(_holder.encode("0a" * 16, 2**64 - 1, b"db 1\n")):
        try:
            holder = _holder.decode(Entry(b"l", value, 0, None))
        except DefiniteError:
            continue
        accepted += 1
        assert holder.token < 2**64
        assert _holder.encode(value.split(b" ")[1].decode(), holder.token, holder.value) == value
    assert 0 < accepted < CASES


def test_a_position_is_refused_or_has_the_same_text():
    accepted = 0
    for data in mutations(b"1798444805120.65535@" + b"0a" * 16):
        text = data.decode("latin-1")
        try:
            position = _position.Position.parse(text)
        except ValueError:
            continue
        accepted += 1
        assert str(position) == text
    assert 0 < accepted < CASES


def test_endpoints_are_refused_or_parse_to_themselves():
    accepted = 0
    for text in mutations(b"https://db-1.test:7400/, [::1]:65535"):
        try:
            found = _dial.addresses(text.decode("latin-1"), tls=True, token=False)
        except ValueError:
            continue
        accepted += 1
        assert all(address.isascii() and 0 < int(address.rpartition(":")[2]) < 2**16 for address in found)
        assert _dial.addresses(found, tls=False, token=False) == found
    assert 0 < accepted < CASES


def failure_with(details):
    return _status.to_failure("node:7400", _status.RpcStatus(grpc.StatusCode.UNAVAILABLE, "", details))


def test_a_damaged_status_is_definite_only_if_it_still_says_so():
    status, metadata = Status(), {"certainty": "definite", "retry_after_ms": "250"}
    status.details.add().Pack(ErrorInfo(reason="OVERLOADED", domain="drover.v1", metadata=metadata), deterministic=True)
    definite = [details for details in mutations(status.SerializeToString()) if not failure_with(details).unknown]
    assert 0 < len(definite) < CASES
    assert all(word in details for details in definite for word in (b"drover.v1", b"certainty", b"definite"))
