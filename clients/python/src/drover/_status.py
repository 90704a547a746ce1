"""Converts a gRPC status to a `Failure`. The outcome is unknown unless the status proves otherwise."""

from contextlib import suppress

import grpc
from google.protobuf.message import DecodeError
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from ._retry import Failure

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


def to_failure(address: str, error: grpc.RpcError) -> Failure:
    code, message = error.code(), error.details() or ""
    if info := _error_info(error):
        delay_ms = info.metadata.get("retry_after_ms", "")
        return Failure(
            info.reason,
            message,
            unknown=info.metadata.get("certainty") != "definite",
            retry_after=int(delay_ms) / 1000 if delay_ms.isdecimal() else 0,
            bad_endpoint=info.reason == "WRONG_CLUSTER",
        )
    if code == grpc.StatusCode.UNIMPLEMENTED:
        return Failure(
            "FAILED_PRECONDITION", f"{address} lacks this call; check its port and version", bad_endpoint=True
        )
    if code == grpc.StatusCode.UNAVAILABLE and message.startswith(_NOT_CONNECTED):
        if any(text in message for text in _BAD_TLS):
            message = f"TLS with {address} failed; check both certificates, the CA and that it uses TLS: {message}"
            return Failure("FAILED_PRECONDITION", message, bad_endpoint=True)
        if any(text in message for text in _NOT_GRPC):
            message += "; if this is a node's HTTP port, use its gRPC port, which by default is one lower"
        return Failure("UNAVAILABLE", f"{address}: {message}")
    reason = "TIMEOUT" if code == grpc.StatusCode.DEADLINE_EXCEEDED else "UNAVAILABLE"
    return Failure(reason, f"{address}: {message}", unknown=True)


def _error_info(error: grpc.RpcError) -> ErrorInfo | None:
    trailers = {item.key: item.value for item in error.trailing_metadata() or ()}
    with suppress(DecodeError):
        for detail in Status.FromString(trailers.get("grpc-status-details-bin", b"")).details:
            info = ErrorInfo()
            if detail.Unpack(info) and info.domain == "drover.v1":
                return info
    return None
