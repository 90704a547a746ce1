"""A gRPC proxy in front of one node, which injects faults into chosen calls."""

from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import grpc
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from drover.v1.cluster_pb2 import GetNodeStatusResponse


def deliver(forward, context):
    yield from forward()


def lose_request(forward, context):
    context.abort(grpc.StatusCode.UNAVAILABLE, "connection reset")


def lose_response(forward, context):
    list(forward())
    lose_request(forward, context)


def lack_call(forward, context):
    context.abort(grpc.StatusCode.UNIMPLEMENTED, "")


def refuse(reason, certainty="definite", message="refused", **metadata):
    def fault(forward, context):
        status = Status()
        info = ErrorInfo(reason=reason, domain="drover.v1", metadata={"certainty": certainty, **metadata})
        status.details.add().Pack(info)
        context.set_trailing_metadata([("grpc-status-details-bin", status.SerializeToString())])
        context.abort(grpc.StatusCode.FAILED_PRECONDITION, message)

    return fault


class Proxy(grpc.GenericRpcHandler):
    """Each call takes the next of `faults[method]`, and is recorded in `requests[method]`."""

    def __init__(self, target):
        self.faults, self.requests = defaultdict(list), defaultdict(list)
        self.channel = grpc.insecure_channel(target, [("grpc.enable_http_proxy", 0)])
        self.server = grpc.server(ThreadPoolExecutor(8), [self], options=[("grpc.http2.max_ping_strikes", 0)])
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def close(self):
        self.server.stop(None).wait()
        self.channel.close()

    def _advertise(self, response):
        """Poses as the node, so that the client makes no attempts in search of another."""
        status = GetNodeStatusResponse.FromString(response)
        status.node.grpc_address = self.address
        return status.SerializeToString()

    def service(self, details):
        method = details.method.rpartition("/")[2]

        def handle(request, context):
            def forward():
                call = self.channel.unary_stream(details.method)(request)
                context.add_callback(call.cancel)
                return map(self._advertise, call) if method == "GetNodeStatus" else call

            self.requests[method].append(request)
            fault = self.faults[method].pop(0) if self.faults[method] else deliver
            try:
                yield from fault(forward, context)
            except grpc.RpcError as error:
                context.set_trailing_metadata(
                    [item for item in error.trailing_metadata() or () if "details" in item[0]]
                )
                context.abort(error.code(), error.details())

        # On the wire, a unary call is a stream with one response.
        return grpc.unary_stream_rpc_method_handler(handle)
