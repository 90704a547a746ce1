"""Two writers append to one table through two nodes. Both start each append from the same version, so one retries."""

import multiprocessing
from multiprocessing.synchronize import Barrier

from arro3.core import Array, DataType, Table
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from rounds import BUCKET, ENDPOINTS, ROUND, content

TABLE = f"s3://{BUCKET}/events"
APPENDS = 8


def options(writer: int) -> dict[str, str]:
    return {"AWS_ENDPOINT_URL": ENDPOINTS[writer], "AWS_ALLOW_HTTP": "true"}


def row(number: int) -> Table:
    return Table({"id": Array([number], DataType.int64()), "data": Array([content(number, 4096)], DataType.binary())})


def append(writer: int, barrier: Barrier) -> None:
    for pair in range(ROUND * APPENDS, (ROUND + 1) * APPENDS):
        table = DeltaTable(TABLE, storage_options=options(writer))
        assert table.version() == 2 * pair, (table.version(), pair)
        barrier.wait()
        write_deltalake(table, row(2 * pair + writer + 1), mode="append")
        barrier.wait()


def main() -> None:
    if ROUND == 0:
        write_deltalake(TABLE, row(0), storage_options=options(0))
    context = multiprocessing.get_context("spawn")
    barrier = context.Barrier(2, timeout=120)
    other = context.Process(target=append, args=(1, barrier), daemon=True)
    other.start()
    append(0, barrier)
    other.join()

    table = DeltaTable(TABLE, storage_options=options(1))
    found = QueryBuilder().register("events", table).execute("select * from events order by id").read_all()
    numbers = list(range(2 * (ROUND + 1) * APPENDS + 1))
    assert found["id"].to_pylist() == numbers, found["id"].to_pylist()
    assert found["data"].to_pylist() == [content(number, 4096) for number in numbers]
    table.create_checkpoint()


if __name__ == "__main__":
    main()
