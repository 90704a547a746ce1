"""Runs a program through a proxy that closes the connection instead of acknowledging one conditional put."""

import contextlib
import multiprocessing
import os
import re
import shutil
import socket
import socketserver
import subprocess
import sys
from pathlib import Path
from select import select
from urllib.parse import urlsplit

NODE = urlsplit(os.environ["AWS_ENDPOINT_URL"])
# The proxy needs its own process, because deltalake can wait without releasing the interpreter lock.
FORK = multiprocessing.get_context("fork")
# The invocation id of each conditional put. The first one loses its reply.
ids = FORK.Manager().list()


class Proxy(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        with socket.create_connection((NODE.hostname, NODE.port)) as node, contextlib.suppress(ConnectionError):
            drops = False
            while data := (sender := select([self.request, node], [], [])[0][0]).recv(1 << 16):
                if data.startswith(b"PUT ") and b"\nif-none-match:" in data.lower():
                    found = re.search(rb"\namz-sdk-invocation-id: (\S+)", data.lower())
                    drops = not ids
                    ids.append(found[1] if found else None)
                if drops and b"HTTP/1.1 200" in data:
                    return
                (self.request if sender is node else node).sendall(data)


def boto3_succeeds() -> None:
    import boto3

    boto3.client("s3").put_object(Bucket="work", Key="lock", Body=bytes(4096), IfNoneMatch="*")
    assert ids[0]
    assert ids[:] == [ids[0]] * 2, ids


def opentofu_gets_and_releases_its_lock() -> None:
    shutil.copy(Path(__file__).with_name("main.tf"), ".")
    for command in ["init", "apply -auto-approve -var=applies=0", "plan -var=applies=0"]:
        subprocess.run(["tofu", *command.split(), "-no-color"], check=True)
    assert ids[0] == ids[1] != ids[2], ids


def deltalake_commits_one_file_twice() -> None:
    from arro3.core import Array, DataType, Table
    from deltalake import CommitProperties, DeltaTable, QueryBuilder, Transaction, write_deltalake
    from deltalake.exceptions import CommitFailedError

    os.environ["AWS_ALLOW_HTTP"] = "true"
    url, rows = "s3://work/events", Table({"id": Array([1], DataType.int64())})
    DeltaTable.create(url, rows.schema, storage_options={"AWS_ENDPOINT_URL": NODE.geturl()})
    write_deltalake(url, rows, mode="append")
    table = DeltaTable(url)
    found = QueryBuilder().register("events", table).execute("select * from events").read_all()
    assert (ids[:], table.version(), found.num_rows) == ([None] * 3, 2, 1)

    del ids[:]
    with contextlib.suppress(CommitFailedError):
        once = CommitProperties(app_transactions=[Transaction("app", 1)])
        write_deltalake(url, rows, mode="append", commit_properties=once)
        raise AssertionError("the resend must conflict with its first attempt")
    table = DeltaTable(url)
    assert (table.version(), table.transaction_version("app")) == (3, 1)


proxy = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy)
FORK.Process(target=proxy.serve_forever, daemon=True).start()
os.environ["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{proxy.server_address[1]}"
{
    "boto3-s3": boto3_succeeds,
    "opentofu-s3": opentofu_gets_and_releases_its_lock,
    "deltalake": deltalake_commits_one_file_twice,
}[sys.argv[1]]()
