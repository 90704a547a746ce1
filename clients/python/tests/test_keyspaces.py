from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

from cluster import Cluster
from drover import UnknownOutcomeError
from proxy import lose_response, refuse


def test_every_request_stays_in_its_keyspace(api, db, cluster, proxied, proxy):
    name = f"tenant-{api.__name__}"
    cluster.cli("keyspace", "create", name)
    tenant = proxied.keyspace(name)
    with tenant.watch("k") as watch, db.lock("l", ttl=3000), tenant.lock("l", ttl=3000, wait=0):
        db.put("k", "default")
        for method, write in (
            ("Put", lambda: tenant.put("k", "1")),
            ("Commit", lambda: tenant.update("k", lambda _: "2")),
        ):
            proxy.faults[method] = [lose_response, refuse("DISK_FULL")]
            with pytest.raises(UnknownOutcomeError) as caught:
                write()
            assert db.settle(caught.value) == tenant.get_entry("k").commit_ts
        assert [event.value for event in islice(watch, 2)] == [b"1", b"2"]
    assert cluster.cli(f"--keyspace={name}", "get", "k") == "2"
    assert [entry.value for entry in tenant.scan()] == [b"2"]
    assert (tenant.increment("k"), tenant.append("k", "0"), tenant.swap("k", "4")) == (3, 2, b"30")
    assert [event.value for event in tenant.history("k")] == [b"4", b"30", b"3", b"2", b"1"]
    assert (tenant.delete_range(""), tenant.count()) == (1, 0)
    assert tenant.keyspace("default").get("k") == b"default"


@pytest.mark.deep
def test_a_counter_stays_exact_through_an_adoption(api, tmp_path):
    with Cluster(tmp_path) as cluster, cluster.connect(api=api) as old, ThreadPoolExecutor() as threads:
        cluster.cli("keyspace", "create", "app", "--from-prefix=app/", "--adopt=no")
        new, count = old.keyspace("app"), old.increment("app/k")
        adoption = threads.submit(cluster.cli, "keyspace", "adopt", "app", "--wait")
        while not adoption.done():
            assert (new.increment("k"), old.increment("app/k")) == (count + 1, count + 2)
            count += 2
        adoption.result()
        assert int(new.get("k")) == count > 1
        assert [int(db.history(key)[0].value) for db, key in ((new, "k"), (old, "app/k"))] == [count, count]
