from contextlib import closing

import pytest

import drover
from cluster import TIMEOUT, Cluster
from proxy import Proxy


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("shared")) as cluster:
        yield cluster


@pytest.fixture
def db(cluster):
    with cluster.connect() as db:
        db.delete_range("")
        yield db


@pytest.fixture
def proxy(cluster):
    with closing(Proxy(cluster.endpoints[0])) as proxy:
        yield proxy


@pytest.fixture
def proxied(db, proxy):
    with drover.connect(proxy.address, timeout=TIMEOUT) as client:
        yield client
