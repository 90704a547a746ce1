"""A small bank on PynamoDB.

`with_pynamodb.py create` makes its tables. `with_pynamodb.py use` transfers money until the file `stop` exists, checks
the tables and their indexes, and deletes them. It creates the file `busy` after the first transfer.
"""

import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest
from pynamodb import attributes, indexes
from pynamodb.connection import Connection
from pynamodb.exceptions import PutError, TransactWriteError
from pynamodb.models import Model
from pynamodb.transactions import TransactGet, TransactWrite

ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
CONNECTION = Connection(host=ENDPOINT)
NAMES = [f"account-{number:02}" for number in range(12)]
OPENING_BALANCE = 100
TOTAL = OPENING_BALANCE * len(NAMES)


class ByBalance(indexes.GlobalSecondaryIndex):
    class Meta:
        projection = indexes.KeysOnlyProjection()

    branch = attributes.UnicodeAttribute(hash_key=True)
    balance = attributes.NumberAttribute(range_key=True)


class Account(Model):
    class Meta:
        host = ENDPOINT
        table_name = "accounts"

    name = attributes.UnicodeAttribute(hash_key=True)
    branch = attributes.UnicodeAttribute(default="main")
    balance = attributes.NumberAttribute(default=OPENING_BALANCE)
    version = attributes.VersionAttribute()
    by_balance = ByBalance()


class ByAmount(indexes.LocalSecondaryIndex):
    class Meta:
        projection = indexes.AllProjection()

    teller = attributes.NumberAttribute(hash_key=True)
    amount = attributes.NumberAttribute(range_key=True)


class Transfer(Model):
    class Meta:
        host = ENDPOINT
        table_name = "transfers"

    teller = attributes.NumberAttribute(hash_key=True)
    serial = attributes.NumberAttribute(range_key=True)
    source = attributes.UnicodeAttribute()
    target = attributes.UnicodeAttribute()
    amount = attributes.NumberAttribute()
    by_amount = ByAmount()


class Session(Model):
    class Meta:
        host = ENDPOINT
        table_name = "sessions"

    token = attributes.BinaryAttribute(hash_key=True, legacy_encoding=False)
    roles = attributes.UnicodeSetAttribute(null=True)
    pages = attributes.ListAttribute(default=list)
    settings = attributes.MapAttribute(default=dict)
    expires = attributes.TTLAttribute(null=True)


MODELS = [Account, Transfer, Session]


def create() -> None:
    for model in MODELS:
        model.create_table(wait=True, billing_mode="PAY_PER_REQUEST")
    for name in NAMES:
        Account(name).save()


def commit(transfer: Transfer) -> bool:
    """Returns False if another teller has changed an account since it was read."""
    accounts = {account.name: account for account in Account.batch_get([transfer.source, transfer.target])}
    try:
        with TransactWrite(connection=CONNECTION) as transaction:
            for name, change in (transfer.source, -transfer.amount), (transfer.target, transfer.amount):
                transaction.update(accounts[name], actions=[Account.balance.set(accounts[name].balance + change)])
            transaction.save(transfer, condition=Transfer.serial.does_not_exist())
    except TransactWriteError as error:
        if {reason.code for reason in error.cancellation_reasons if reason} != {"ConditionalCheckFailed"}:
            raise
        return False
    return True


def work(teller: int) -> list[float]:
    """Returns the amounts of the teller's transfers."""
    generator, amounts = random.Random(teller), []
    while len(amounts) < 20 or not Path("stop").exists():
        (source, target), amount = generator.sample(NAMES, 2), generator.randint(1, 200) / 4
        if commit(Transfer(teller, len(amounts), source=source, target=target, amount=amount)):
            amounts.append(amount)
            Path("busy").touch()
        with TransactGet(connection=CONNECTION) as transaction:
            snapshot = [transaction.get(Account, name) for name in NAMES]
        assert sum(account.get().balance for account in snapshot) == TOTAL
    return amounts


def check_transfers(teller: int, amounts: list[float]) -> None:
    newest_first = Transfer.query(teller, scan_index_forward=False, page_size=7)
    assert [transfer.amount for transfer in newest_first] == amounts[::-1]
    assert [transfer.amount for transfer in Transfer.by_amount.query(teller, page_size=7)] == sorted(amounts)
    large = Transfer.count(teller, Transfer.serial.between(5, 14), Transfer.amount > 25)
    assert large == sum(amount > 25 for amount in amounts[5:15])


def check_balances() -> None:
    balances = dict.fromkeys(NAMES, OPENING_BALANCE)
    for segment in range(3):
        for transfer in Transfer.scan(segment=segment, total_segments=3, page_size=25):
            balances[transfer.source] -= transfer.amount
            balances[transfer.target] += transfer.amount
    assert {account.name: account.balance for account in Account.scan()} == balances
    assert [account.balance for account in Account.by_balance.query("main", page_size=5)] == sorted(balances.values())
    with pytest.raises(PutError, match="ConditionalCheckFailedException"):
        Account(NAMES[0]).save()


def check_sessions() -> None:
    with Session.batch_write() as batch:
        batch.save(Session(b"\xff\0", roles={"read"}, pages=["home"], expires=timedelta(days=1)))
        for number in range(60):
            batch.save(Session(bytes([number]), expires=timedelta(seconds=2)))
    session = Session.get(b"\xff\0")
    session.update(
        [
            Session.roles.add({"write"}),
            Session.pages.set(Session.pages.append(["help"])),
            Session.settings["dark"].set(True),
            Session.expires.remove(),
        ],
        condition=Session.roles.contains("read"),
    )
    assert (session.roles, session.pages) == ({"read", "write"}, ["home", "help"])
    assert (session.settings.as_dict(), session.expires) == ({"dark": True}, None)
    deadline = time.monotonic() + 60
    while [found.token for found in Session.scan()] != [session.token]:
        assert time.monotonic() < deadline, "exactly the other sessions must expire"
        time.sleep(0.5)


def use() -> None:
    with ThreadPoolExecutor() as pool:
        for teller, amounts in enumerate(pool.map(work, range(3))):
            check_transfers(teller, amounts)
    check_balances()
    check_sessions()
    for model in MODELS:
        model.delete_table(wait=True)
        assert not model.exists()


if __name__ == "__main__":
    {"create": create, "use": use}[sys.argv[1]]()
