import socket

import pytest

import drover
from cluster import TIMEOUT, Cluster, wait_for
from drover import AccessDeniedError, DefiniteError, _dial, _node


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("secure"), tls=True) as cluster:
        cluster.cli("role", "create", "orders", "--read=orders/", "--write=orders/")
        cluster.cli("user", "create", "shop", "--role=orders")
        cluster.cli("cert", "client", "shop")
        yield cluster


def test_endpoints_are_normalized():
    found = _dial.addresses(" http://localhost:1/, localhost:1,[::1]:2,", tls=False, token=True)
    assert found == ["localhost:1", "[::1]:2"]


@pytest.mark.parametrize(
    ("endpoints", "text"),
    [
        ([], "no endpoint"),
        ("localhost", "use host:port"),
        ("localhost:65536", "use host:port"),
        ("https://localhost:1", "needs TLS"),
        ("localhost.invalid:1", "in plaintext"),
    ],
)
def test_bad_endpoints_are_refused(endpoints, text):
    with pytest.raises(ValueError, match=text):
        _dial.addresses(endpoints, tls=False, token=True)


def test_a_certificate_or_a_token_grants_its_users_keys(api, secure):
    for identity in ({"user": "shop"}, {"token": secure.cli("token", "create", "shop") + "\r\n"}):
        with secure.connect(api=api, **identity) as db, db.watch(prefix="orders/") as watch:
            assert db.increment("orders/count") == int(next(watch).value)
            with pytest.raises(AccessDeniedError, match="PERMISSION_DENIED"):
                db.put("salaries/ada", "1")


def test_bad_credentials_are_reported_with_their_cause(api, secure, tmp_path):
    certs, other = secure.certs, Cluster(tmp_path, tls=True).certs
    for options, kind, text in [
        ({"token": "wrong"}, AccessDeniedError, "UNAUTHENTICATED"),
        ({"certs_dir": None, "ca_file": certs / "ca.crt"}, AccessDeniedError, "UNAUTHENTICATED"),
        ({"certs_dir": None}, DefiniteError, "requires TLS"),
        ({"ca_file": other / "ca.crt"}, DefiniteError, "^FAILED_PRECONDITION: TLS with"),
        ({"certs_dir": other, "ca_file": certs / "ca.crt"}, DefiniteError, "^FAILED_PRECONDITION: TLS with"),
        ({"expect_cluster": "prod"}, ValueError, "expect_cluster='prod'"),
        ({"token": ""}, ValueError, "one word"),
        ({"token_file": tmp_path / "secret"}, FileNotFoundError, "token_file: No such file or directory$"),
        ({"token": "t", "user": "shop"}, ValueError, "only one of"),
        ({"user": "nobody"}, FileNotFoundError, "client.nobody.crt"),
        ({"ca_file": certs / "ca.key"}, ValueError, "ca.key is not"),
        ({"certificate": (certs / "client.shop.crt", certs / "client.root.key")}, ValueError, "its unencrypted key"),
    ]:
        with pytest.raises(kind, match=text):
            secure.connect(api=api, **options)


def test_unusable_files_leave_the_last_credentials_in_use(api, secure, tmp_path, caplog):
    token, ca = tmp_path / "token", tmp_path / "ca.crt"
    token.write_text(secure.cli("token", "create", "shop"))
    ca.write_bytes((secure.certs / "ca.crt").read_bytes())
    with secure.connect(api=api, token_file=token, ca_file=ca) as db:
        token.write_text(token.read_text()[:-1])
        ca.unlink()
        wait_for(lambda: db.put("orders/1", "") and "same user" in caplog.text and "ca.crt" in caplog.text)


def test_a_name_may_have_dead_and_silent_addresses(api, cluster, monkeypatch):
    with socket.socket() as dead, socket.create_server((cluster.host, 0)) as silent:
        dead.bind((cluster.host, 0))
        resolved = [f"{cluster.host}:{one.getsockname()[1]}" for one in (dead, silent)] + cluster.endpoints
        monkeypatch.setattr(_node, "_target", lambda _: f"ipv4:{','.join(resolved)}")
        monkeypatch.setattr(_node, "_OPTIONS", (*_node._OPTIONS, ("grpc.default_authority", "nodes")))
        # Each dial has its own order.
        for _ in range(4):
            with api.connect(resolved[0], timeout=TIMEOUT) as db, db.watch("k") as watch:
                assert db.put("k", "v") == next(watch).commit_ts


def test_the_http_port_is_named_as_a_cause(api, cluster):
    def message():
        with pytest.raises(DefiniteError) as caught:
            api.connect(f"{cluster.host}:9500", timeout=0.3)
        return caught.value.message

    wait_for(lambda: "HTTP port" in message())


def test_a_client_never_fails_over_to_another_cluster(api, db, cluster, other):
    with pytest.raises(DefiniteError, match=r"^WRONG_CLUSTER"):
        cluster.connect(api=api, expect_cluster=other.id)
    endpoints = cluster.endpoints + other.endpoints
    with api.connect(endpoints, timeout=TIMEOUT, expect_cluster=other.id) as client:
        client.put("k", "other")
    assert db.get("k") is None

    with api.connect(endpoints[::-1], timeout=TIMEOUT) as client:
        # A slow first endpoint may have been skipped.
        pinned = client.get("k")
        client._core._session.pool.leave(client._core._session.pool._current)
        assert client.get("k") == pinned


def test_a_grant_that_covers_a_lock_is_enough_to_wait_and_to_lock_again(api, secure):
    with secure.connect(api=api, user="shop") as db:
        for _ in range(2):
            with db.lock("orders/", ttl=3000), pytest.raises(drover.LockBusyError):
                db.lock("orders/", wait=0.2)
