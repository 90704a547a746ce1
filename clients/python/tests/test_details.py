import grpc
import pytest
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from drover import DroverError
from drover._retry import Retry
from drover._status import RpcStatus, to_failure

LOST = "no majority: node 4 reaches only 1 of the 3 replicas of group 2"


def failure(reason, message, **metadata):
    status = Status()
    status.details.add().Pack(ErrorInfo(reason=reason, domain="drover.v1", metadata=metadata))
    return to_failure("a:1", RpcStatus(grpc.StatusCode.UNKNOWN, message, status.SerializeToString()))


def test_a_detail_comes_from_its_field_and_never_from_the_text():
    assert failure("DISK_FULL", "reworded", detail="OVER_QUOTA").detail == "OVER_QUOTA"
    assert failure("DISK_FULL", "keyspace a is over its quota of 1 bytes").detail is None


def test_a_lost_majority_is_described_from_its_fields():
    fields = {"detail": "NO_MAJORITY", "node": "4", "reached": "1", "replicas": "3", "group": "2"}
    assert failure("TIMEOUT", "reworded", **fields).lost_majority == LOST


@pytest.mark.parametrize("detail", ["NO_MAJORITY", "RIGHTS_UNCONFIRMED"])
def test_a_request_that_runs_out_of_time_keeps_the_detail_of_its_cause(detail):
    retry = Retry(is_write=False, endpoints=1)
    retry.backoff(failure("UNAVAILABLE", "", certainty="definite", detail=detail), 10, 0)
    with pytest.raises(DroverError) as raised:
        retry.backoff(failure("TIMEOUT", "", certainty="definite"), 0, 0)
    assert (raised.value.reason, raised.value.detail) == ("UNAVAILABLE", detail)
