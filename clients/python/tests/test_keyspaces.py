from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

from cluster import Cluster
from drover import UnknownOutcomeError
from proxy import lose_response, refuse


def test_every_request_stays_in_its_keyspace(db, cluster, proxied, proxy):
    cluster.cli("keyspace", "create", "tenant")
    tenant = proxied.keyspace("tenant")
    with tenant.watch("k") as watch, db.lock("l", ttl=3000), tenant.lock("l", ttl=3000, wait=0):
        db.put("k", "default")
        for method, write in (("Put", lambda: tenant.put("k", "1")), ("Commit", lambda: tenant.increment("k"))):
            proxy.faults[method] = [lose_response, refuse("DISK_FULL")]
            with pytest.raises(UnknownOutcomeError) as caught:
                write()
            assert db.settle(caught.value) == tenant.get_entry("k").commit_ts
        assert [event.value for event in islice(watch, 2)] == [b"1", b"2"]
    assert cluster.cli("--keyspace=tenant", "get", "k") == "2"
    assert [entry.value for entry in tenant.scan()] == [b"2"]
    assert (tenant.delete_range(""), tenant.count()) == (1, 0)
    assert tenant.keyspace("default").get("k") == b"default"


@pytest.mark.deep
def test_a_counter_stays_exact_through_an_adoption(tmp_path):
    with Cluster(tmp_path) as cluster, cluster.connect() as old, ThreadPoolExecutor() as threads:
        cluster.cli("keyspace", "create", "app", "--from-prefix=app/", "--adopt=no")
        new, count = old.keyspace("app"), old.increment("app/k")
        adoption = threads.submit(cluster.cli, "keyspace", "adopt", "app", "--wait")
        while not adoption.done():
            assert (new.increment("k"), old.increment("app/k")) == (count + 1, count + 2)
            count += 2
        adoption.result()
        assert int(new.get("k")) == count > 1
