"""Converts a gRPC status to a `Failure`. The outcome is unknown unless the status proves otherwise."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import grpc
from google.protobuf.message import DecodeError
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from ._retry import Failure

_NO_MAJORITY = "no majority: node {} reaches only {} of the {} replicas of group {}"
_MAJORITY_FIELDS = ("node", "reached", "replicas", "group")

# gRPC reports these only as text. If the text changes, the failure counts as unknown, which is safe.
_NOT_CONNECTED = "failed to connect to all addresses"
_NOT_GRPC = ("Socket closed", "Connection reset", "Broken pipe", "http1.x server", "NO_APPLICATION_PROTOCOL")
_BAD_TLS = (
    "CERTIFICATE_VERIFY_FAILED",
    "NO_COMMON_SIGNATURE_ALGORITHMS",
    "WRONG_VERSION_NUMBER",
    "Hostname Verification",
    "not in peer certificate",
    "TSI_DATA_CORRUPTED",
)


@dataclass(frozen=True, slots=True)
class RpcStatus:
    """How a call ended. `details` is an encoded `google.rpc.Status`."""

    code: grpc.StatusCode
    message: str
    details: bytes = b""
    successor: str = ""

    @staticmethod
    def of(error: grpc.RpcError) -> "RpcStatus":
        # Both of gRPC's APIs yield pairs, which their type stubs do not say.
        trailers: Any = error.trailing_metadata() or ()
        details = next((value for key, value in trailers if key == "grpc-status-details-bin"), b"")
        successor = next((value for key, value in trailers if key == "drover-successor"), "")
        return RpcStatus(error.code(), error.details() or "", details, successor)


CANCELLED = RpcStatus(grpc.StatusCode.CANCELLED, "the client closed the call")
ENDED = RpcStatus(grpc.StatusCode.OK, "the stream ended")


def to_failure(address: str, status: RpcStatus) -> Failure:
    code, message = status.code, status.message
    if info := _error_info(status.details):
        delay_ms = info.metadata.get("retry_after_ms", "")
        detail = info.metadata.get("detail")
        numbers = map(info.metadata.get, _MAJORITY_FIELDS)
        return Failure(
            info.reason,
            message,
            unknown=info.metadata.get("certainty") != "definite",
            retry_after=int(delay_ms) / 1000 if delay_ms.isdecimal() else 0,
            bad_endpoint=info.reason == "WRONG_CLUSTER",
            successor=status.successor,
            detail=detail,
            lost_majority=_NO_MAJORITY.format(*numbers) if detail == "NO_MAJORITY" else None,
        )
    if code == grpc.StatusCode.UNIMPLEMENTED:
        message = f"{address} lacks this call; check its port and version"
        return Failure("FAILED_PRECONDITION", message, bad_endpoint=True)
    if code == grpc.StatusCode.UNAVAILABLE and message.startswith(_NOT_CONNECTED):
        if any(text in message for text in _BAD_TLS):
            message = f"TLS with {address} failed; check both certificates, the CA and that it uses TLS: {message}"
            return Failure("FAILED_PRECONDITION", message, bad_endpoint=True)
        if any(text in message for text in _NOT_GRPC):
            message += "; if this is a node's HTTP port, use its gRPC port, which by default is one lower"
        return Failure("UNAVAILABLE", f"{address}: {message}")
    reason = "TIMEOUT" if code == grpc.StatusCode.DEADLINE_EXCEEDED else "UNAVAILABLE"
    return Failure(reason, f"{address}: {message}", unknown=True)


def _error_info(details: bytes) -> ErrorInfo | None:
    with suppress(DecodeError):
        for detail in Status.FromString(details).details:
            info = ErrorInfo()
            if detail.Unpack(info) and info.domain == "drover.v1":
                return info
    return None
