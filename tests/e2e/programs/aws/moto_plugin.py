"""A pytest plugin that lets moto's tests use a server other than moto's. It changes no request and no response."""

import os
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest
from botocore.awsrequest import AWSPreparedRequest
from botocore.handlers import BUILTIN_HANDLERS

ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
os.environ.update(TEST_SERVER_MODE="true", TEST_SERVER_MODE_ENDPOINT=ENDPOINT, MOTO_CALL_RESET_API="false")
sent: list[str] = []


def record(request: AWSPreparedRequest, **_: object) -> None:
    assert request.url == f"{ENDPOINT}/", "the request must go to the server under test"
    sent.append(request.url)


BUILTIN_HANDLERS.append(("before-send", record))


@pytest.hookimpl(tryfirst=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[object]) -> None:
    # moto's fixture would ask STS, which Drover does not serve.
    if fixturedef.argname == "account_id":
        fixturedef.func = lambda: "123456789012"


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Most tests choose random names. Their tables and queues stay, so that moves have data to copy."""
    if item.get_closest_marker("requires_clean_slate"):
        client = boto3.client("dynamodb", endpoint_url=ENDPOINT)

        def delete(name: str) -> None:
            if client.describe_table(TableName=name)["Table"]["DeletionProtectionEnabled"]:
                client.update_table(TableName=name, DeletionProtectionEnabled=False)
            client.delete_table(TableName=name)

        names = client.get_paginator("list_tables").paginate().search("TableNames")
        with ThreadPoolExecutor(32) as pool:
            list(pool.map(delete, names))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None, None, None]:
    sent.clear()
    yield
    if not sent:
        pytest.skip("it sends no request")
