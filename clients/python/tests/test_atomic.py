from concurrent.futures import ThreadPoolExecutor

import pytest

from drover import DefiniteError, UnknownOutcomeError
from proxy import lose_request, lose_response, refuse

METHODS = ("Increment", "Append", "Swap")
REFUSED = refuse("FAILED_PRECONDITION")


def test_only_swap_replaces_the_expiry(db):
    assert (db.increment("n", 0, ttl=3600), db.append("a", "", ttl=3600), db.swap("s", "", ttl=3600)) == (0, 0, None)
    expiries = [db.get_entry(key).expire_at for key in "nas"]
    assert all(expiries)
    assert (db.increment("n", -7, ttl=1), db.append("a", "ö", ttl=1), db.swap("s", "new")) == (-7, 2, b"")
    assert db.append("a", b"\0") == 3
    assert [db.get(key) for key in "nas"] == [b"-7", "ö\0".encode(), b"new"]
    assert [db.get_entry(key).expire_at for key in "nas"] == [*expiries[:2], None]


def test_increment_refuses_other_values_and_overflow(db):
    for value in ["", " 1", "1\n", "1_000", "1.0", "\u0661", str(2**63 - 1), str(-(2**63) - 1)]:
        db.put("k", value)
        with pytest.raises(DefiniteError, match="FAILED_PRECONDITION"):
            db.increment("k")
        assert db.get("k") == value.encode()


def test_concurrent_operations_each_see_another_state(db):
    with ThreadPoolExecutor(8) as threads:
        results = threads.map(lambda at: (db.increment("n"), db.append("a", "x"), db.swap("s", str(at))), range(1, 25))
        counts, sizes, swapped = zip(*results, strict=True)
    assert sorted(counts) == sorted(sizes) == list(range(1, 25))
    assert sorted(int(value or 0) for value in [*swapped, db.get("s")]) == list(range(25))


@pytest.mark.parametrize("faults", [[lose_response], [lose_response, REFUSED], [lose_request, REFUSED]])
def test_a_retry_applies_once_and_returns_the_first_result(proxied, proxy, faults):
    proxy.faults.update({method: list(faults) for method in METHODS})
    assert (proxied.increment("k"), proxied.append("k", "0"), proxied.swap("k", "new")) == (1, 2, b"10")


def test_a_refusal_whose_response_is_lost_is_still_definite(proxied, proxy):
    proxied.put("k", "text")
    proxy.faults["Increment"] = [lose_response]
    with pytest.raises(DefiniteError, match="not a decimal"):
        proxied.increment("k")


def test_an_applied_operation_whose_result_is_lost_stays_unknown(proxied, proxy):
    proxy.faults["Increment"] = [lose_response, REFUSED, REFUSED]
    with pytest.raises(UnknownOutcomeError) as caught:
        proxied.increment("k")
    assert proxied.get("k", at=proxied.settle(caught.value)) == proxied.get("k") == b"1"
