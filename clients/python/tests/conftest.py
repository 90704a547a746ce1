from contextlib import ExitStack, closing

import pytest

from bridge import APIS
from cluster import TIMEOUT, Cluster
from proxy import Proxy


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("shared")) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def other(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("other")) as cluster:
        yield cluster


@pytest.fixture(params=APIS)
def api(request):
    """Runs a test once with each client."""
    return APIS[request.param]


@pytest.fixture(autouse=True)
def no_task_fails_unnoticed(caplog):
    yield
    assert [record.getMessage() for record in caplog.get_records("call") if record.name == "asyncio"] == []


@pytest.fixture
def stack(tmp_path):
    """Closes before `tmp_path` is deleted, because a node stops serving once its data directory is gone."""
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def db(api, cluster):
    with cluster.connect(api=api) as db:
        db.delete_range("")
        yield db


@pytest.fixture
def no_feeds(cluster):
    with cluster.connect() as db:
        for feed in db.feeds():
            db.drop_feed(feed.name)


@pytest.fixture
def proxy(cluster):
    with closing(Proxy(cluster.endpoints[0])) as proxy:
        yield proxy


@pytest.fixture
def proxied(api, db, proxy):
    with api.connect(proxy.address, timeout=TIMEOUT, discover=False) as client:
        yield client
