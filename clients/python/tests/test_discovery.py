import socket
from contextlib import closing

import pytest

from bridge import APIS
from cluster import TIMEOUT, Cluster, wait_for
from drover import _discovery, _node, _pool
from drover._credentials import Secrets
from drover._routes import Routes
from drover.v1.cluster_pb2 import GetNodeStatusResponse, Topology
from drover.v1.distribution_pb2 import ListRoutesResponse
from proxy import Proxy, lack_call, lose_request
from relay import Relay


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    for module, name in ((_discovery, "_INTERVAL"), (_discovery, "_MIN_INTERVAL"), (_node, "_AVOID")):
        monkeypatch.setattr(module, name, 0.05)


@pytest.fixture
def target(monkeypatch):
    """Writes a key, and returns the address of the last attempt."""
    sent, send = [], _pool.Pool.send

    def record(pool, node, method, *rest):
        if method == "Kv/Put":
            sent.append(node.address)
        return send(pool, node, method, *rest)

    monkeypatch.setattr(_pool.Pool, "send", record)
    return lambda db, key: db.put(key, "") and sent[-1]


def nodes(db):
    db.timestamp()
    return {node.address: node for node in db._core._session.pool.nodes}


def advertise(proxy, *addresses):
    """Lists these as nodes 2, 3 and so on, and makes node 2 the leader of all keys."""
    topology = Topology(nodes=[{"node_id": at, "grpc_address": one} for at, one in enumerate(addresses, 2)])
    routes = ListRoutesResponse(routes=[{"group_id": 2, "leader": 2}])
    proxy.faults["WatchTopology"] = [lambda *_: [topology.SerializeToString()]] * 10_000
    proxy.faults["ListRoutes"] = [lambda *_: [routes.SerializeToString()]] * 10_000


@pytest.mark.deep
def test_a_prefix_user_follows_the_leaders_and_outlives_its_only_endpoint(stack, tmp_path, target):
    cluster = stack.enter_context(Cluster(tmp_path, size=3, tls=True))
    cluster.cli("role", "create", "app", *(f"--{right}={key}" for right in ("read", "write") for key in "az"))
    cluster.cli("user", "create", "app", "--role=app")
    options = {"timeout": TIMEOUT, "certs_dir": cluster.certs, "token": cluster.cli("token", "create", "app")}
    balancer = stack.enter_context(Relay(cluster.host, cluster.endpoints[0]))
    clients = [stack.enter_context(api.connect(balancer.address, **options)) for api in APIS.values()]
    confined = [stack.enter_context(api.connect(balancer.address, discover=False, **options)) for api in APIS.values()]
    watches = [stack.enter_context(db.watch("zw")) for db in clients]

    def follow(key, group, node, address):
        # The transfer is repeated, because an election may undo it.
        wait_for(lambda: cluster.lead_on(node, group) or {target(db, key) for db in clients} == {address})

    follow("a", "2", 1, cluster.endpoints[1])
    follow("z", "3", 2, cluster.endpoints[2])
    follow("a", "2", 0, balancer.address)
    assert {target(db, "z") for db in confined} == {balancer.address}
    balancer.cut(lambda _: True)
    follow("a", "2", 0, cluster.endpoints[0])
    commit_ts = clients[0].put("zw", "")
    assert [next(watch).commit_ts for watch in watches] == [commit_ts] * 2


def test_an_address_that_fails_its_probe_gets_no_request(api, stack, cluster, other, proxy, target, caplog):
    caplog.set_level("DEBUG", "drover")
    dead, silent = map(stack.enter_context, (socket.socket(), socket.create_server((cluster.host, 0))))
    dead.bind((cluster.host, 0))
    addresses = [f"{cluster.host}:{one.getsockname()[1]}" for one in (silent, dead)] + other.endpoints
    advertise(proxy, *addresses, "not an address")
    with api.connect(proxy.address, timeout=TIMEOUT) as db:
        wait_for(lambda: nodes(db) and all(f"a probe of {one} failed" in caplog.text for one in addresses[1:]))
        proxy.faults["Put"] = [lose_request] * 2
        assert target(db, "k") == proxy.address
        assert list(nodes(db)) == [proxy.address, *addresses]
    assert not any(f"an attempt on {one}" in caplog.text for one in addresses)


def test_a_learned_leader_gets_the_requests_until_it_leaves_the_cluster(api, cluster, proxy, target):
    status = GetNodeStatusResponse(cluster_id=cluster.id, node={"node_id": 2})
    with closing(Proxy(cluster.endpoints[0])) as second:
        second.faults["GetNodeStatus"] = [lambda *_: [status.SerializeToString()]] * 10_000
        for one in (proxy, second):
            advertise(one, second.address)
        with api.connect(proxy.address, timeout=TIMEOUT) as db:
            learned = wait_for(lambda: nodes(db).get(second.address))
            wait_for(lambda: target(db, "k") == second.address)
            for one in (proxy, second):
                advertise(one)
            wait_for(lambda: list(nodes(db)) == [proxy.address] and not learned._connections)


def test_requests_do_not_depend_on_discovery(api, proxy):
    proxy.faults["ListRoutes"] = [lack_call] * 10_000
    with api.connect(proxy.address, timeout=TIMEOUT) as db:
        wait_for(lambda: db.put("k", "v") and len(proxy.requests["ListRoutes"]) > 1)


def test_a_plaintext_token_goes_to_no_learned_address_beyond_loopback():
    topology = Topology(nodes=[{"node_id": 1, "grpc_address": "127.0.0.1:1"}, {"grpc_address": "node.invalid:1"}])
    assert _discovery.dialable(topology, Secrets(tls=None, token="token")) == {"127.0.0.1:1": 1}
    assert len(_discovery.dialable(topology, Secrets(tls=None, token=None))) == 2


def listing(leaders, keyspaces=()):
    routes = [{"start": start, "group_id": at, "leader": one} for at, (start, one) in enumerate(leaders.items())]
    return [ListRoutesResponse(routes=routes[:1], keyspaces=keyspaces), ListRoutesResponse(routes=routes[1:])]


def test_keys_are_translated_to_where_their_keyspace_is_stored():
    keyspaces = [
        {"id": 1, "prefix": b"p/", "route_prefix": b"~1", "state": "STATE_COPYING"},
        {"id": 2, "prefix": b"c/", "route_prefix": b"~2", "state": "STATE_ALIAS"},
        {"id": 3, "route_prefix": b"~3", "state": "STATE_COMPLETE"},
    ]
    routes = Routes(listing({b"b": 1, b"m": 2, b"~1": 3, b"~2": 4}, keyspaces))
    assert [routes.leader(0, key) for key in (b"a", b"b", b"c/k", b"m", b"p/", b"p/k", b"q")] == [0, 1, 1, 2, 2, 3, 2]
    assert [routes.leader(keyspace, b"k") for keyspace in (1, 2, 3, 4)] == [3, 1, 4, 0]


def test_a_listing_without_a_leader_keeps_the_known_one():
    routes = Routes(listing({b"": 0, b"m": 3}), previous=Routes(listing({b"": 1, b"m": 2})))
    assert [routes.leader(0, key) for key in (b"a", b"z")] == [1, 3]
