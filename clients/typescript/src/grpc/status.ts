/** Converts a gRPC status to a `Failure`. The outcome is unknown unless the status proves otherwise. */

import type { IncomingHttpHeaders } from "node:http2";
import { unescape } from "node:querystring";
import { fromBinary } from "@bufbuild/protobuf";
import { anyUnpack } from "@bufbuild/protobuf/wkt";
import { Failure } from "../failure.ts";
import { ErrorInfoSchema, StatusSchema } from "../generated/status_pb.ts";

const DEADLINE_EXCEEDED = "4";
const UNIMPLEMENTED = "12";

/** The failure of a call that the node may have read. */
export function lost(address: string, message: string): Failure {
  return new Failure("UNAVAILABLE", `${address}: ${message}`, { unknown: true });
}

export function timedOut(address: string): Failure {
  return new Failure("TIMEOUT", `${address} did not respond in time`, { unknown: true });
}

/** Why a stream has no further message. */
export function fromTrailers(address: string, trailers: IncomingHttpHeaders): Failure {
  const text = (name: string): string | undefined => trailers[name]?.toString();
  const refusal = fromStatus(Buffer.from(text("grpc-status-details-bin") ?? "", "base64"), text("drover-successor"));
  if (refusal) return refusal;
  switch (text("grpc-status")) {
    case DEADLINE_EXCEEDED:
      return timedOut(address);
    case UNIMPLEMENTED:
      return new Failure("FAILED_PRECONDITION", `${address} lacks this call; check its port and version`, {
        badEndpoint: true,
      });
    default:
      return lost(address, unescape(text("grpc-message") ?? "the stream ended"));
  }
}

/** Decodes a `google.rpc.Status`. Returns nothing unless it is Drover's. */
export function fromStatus(bytes: Uint8Array, successor?: string): Failure | undefined {
  try {
    const { message, details } = fromBinary(StatusSchema, bytes);
    const info = details.map((detail) => anyUnpack(detail, ErrorInfoSchema)).find((one) => one?.domain === "drover.v1");
    if (!info) return undefined;
    return new Failure(info.reason, message, {
      unknown: info.metadata["certainty"] !== "definite",
      badEndpoint: info.reason === "WRONG_CLUSTER",
      retryAfterMs: Number(info.metadata["retry_after_ms"]) || 0,
      detail: info.metadata["detail"],
      successor,
    });
  } catch {
    // Undecodable details prove nothing, like missing ones.
    return undefined;
  }
}
