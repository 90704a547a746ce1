/**
 * Makes single attempts on one cluster, with the current credentials.
 *
 * Every call names the cluster and its history, so any other refuses it unread. Once a refusal says that its cluster has
 * replaced this one, by a promotion or a recovery, the transport sends nothing more (docs/using/failover.md).
 */

import type { OutgoingHttpHeaders } from "node:http2";
import {
  type DescMessage,
  type DescMethod,
  type MessageInitShape,
  type MessageShape,
  create,
  toBinary,
} from "@bufbuild/protobuf";
import type { Credentials, Secrets } from "./credentials.ts";
import { Failure } from "./failure.ts";
import { Cluster } from "./generated/drover/v1/cluster_pb.ts";
import type { SessionCall } from "./generated/drover/v1/kv_pb.ts";
import type { Connection } from "./grpc/connection.ts";
import type { Answer } from "./grpc/multiplexer.ts";
import { timedOut } from "./grpc/status.ts";
import type { Stream } from "./grpc/stream.ts";
import type { Node } from "./node.ts";

/** What a client knows of its cluster. The first probe fills in the rest. */
export interface Identity {
  cluster?: string | undefined;
  history?: string | undefined;
}

/** A stream, with what is needed to interpret its failure. */
export interface Call<O extends DescMessage> {
  readonly node: Node;
  readonly secrets: Secrets;
  readonly stream: Stream<O>;
}

export function encode<I extends DescMessage>(schema: I, message: MessageInitShape<I>): Uint8Array {
  return toBinary(schema, create(schema, message));
}

const PROBE = encode(Cluster.method.getNodeStatus.input, { history: true });

export class Transport {
  readonly credentials: Credentials;
  /** Once set, every attempt fails with it. */
  stopped: Failure | undefined;
  #identity: Identity;
  readonly #onSuccessor: (node: Node, successor: Identity) => void;
  #cached: { secrets: Secrets; headers: OutgoingHttpHeaders } | undefined;

  constructor(credentials: Credentials, identity: Identity, onSuccessor: (node: Node, successor: Identity) => void) {
    this.credentials = credentials;
    this.#identity = identity;
    this.#onSuccessor = onSuccessor;
  }

  /** The id of the cluster's history. `connect` returns only once it is known. */
  get history(): string {
    return this.#identity.history ?? "";
  }

  /** Checks and identifies a node, because a write that is sent to a hung one has an unknown outcome. */
  async probe(node: Node, timeoutMs: number): Promise<Failure | undefined> {
    const status = await this.unary(node, Cluster.method.getNodeStatus, PROBE, timeoutMs);
    if (status instanceof Failure) return status.asDefinite();
    if (!this.history) {
      if (status.history === "") return new Failure("UNAVAILABLE", `${node.address} does not know its history yet`);
      if (status.history === undefined || status.history === "none") {
        return new Failure("FAILED_PRECONDITION", "this client needs cluster version 0.8; see `drover compat show`");
      }
      this.#identity = { cluster: status.clusterId, history: status.history };
      this.#cached = undefined;
    }
    node.markResponsive(status.node?.nodeId ?? 0n);
    node.isDirect ||= status.node?.grpcAddress === node.address;
    return undefined;
  }

  /** Sends one request, and returns the first response. */
  async unary<M extends DescMethod>(
    node: Node,
    method: M,
    request: Uint8Array,
    timeoutMs: number,
  ): Promise<MessageShape<M["output"]> | Failure> {
    const deadline = performance.now() + timeoutMs;
    const call = await this.open(node, method, timeoutMs);
    if (call instanceof Failure) return call;
    call.stream.finish(request);
    const response = await this.receive(call, deadline - performance.now());
    if (!response || method.methodKind !== "unary") call.stream.cancel();
    return response ?? timedOut(node.address);
  }

  /** Like `unary`, for a small call on one key. */
  multiplexed(node: Node, call: SessionCall["call"], bytes: number, timeoutMs: number): Promise<Answer | Failure> {
    return this.#connected(node, timeoutMs, async (connection, secrets, remainingMs) => {
      const options = call.value && "options" in call.value ? call.value.options : undefined;
      if (options) options.timeoutMs = remainingMs;
      const answer = await connection.multiplexer(this.#headers(secrets)).call(call, bytes, remainingMs);
      return answer instanceof Failure ? this.#interpret(node, secrets, answer) : answer;
    });
  }

  /** Starts a call. The timeout covers the dial and, for a unary call, the node's work. */
  open<M extends DescMethod>(node: Node, method: M, timeoutMs: number): Promise<Call<M["output"]> | Failure> {
    return this.#connected(node, timeoutMs, async (connection, secrets, remainingMs) => {
      const deadline = method.methodKind === "unary" ? { "grpc-timeout": `${remainingMs}m` } : {};
      return { node, secrets, stream: connection.open(method, { ...this.#headers(secrets), ...deadline }) };
    });
  }

  /** Returns the next response, or nothing after the timeout or the signal. */
  async receive<O extends DescMessage>(
    { node, secrets, stream }: Call<O>,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<MessageShape<O> | Failure | undefined> {
    const response = await stream.receive(timeoutMs, signal);
    return response instanceof Failure ? this.#interpret(node, secrets, response) : response;
  }

  /** Calls `use` as soon as a connection is ready, before another caller can take its last free stream. */
  #connected<T>(
    node: Node,
    timeoutMs: number,
    use: (connection: Connection, secrets: Secrets, remainingMs: number) => Promise<T | Failure>,
  ): Promise<T | Failure> {
    if (this.stopped) return Promise.resolve(this.stopped);
    if (timeoutMs <= 0)
      return Promise.resolve(new Failure("TIMEOUT", "the deadline passed before the request was sent"));
    const secrets = this.credentials.current();
    const connection = node.connection(secrets.tls);
    if (connection.isReady) return use(connection, secrets, Math.ceil(timeoutMs));
    const deadline = performance.now() + timeoutMs;
    return connection.dialed(timeoutMs).then((failure) => {
      if (failure) return this.stopped ?? this.#interpret(node, secrets, failure);
      return this.#connected(node, deadline - performance.now(), use);
    });
  }

  #headers(secrets: Secrets): OutgoingHttpHeaders {
    if (this.#cached?.secrets !== secrets) {
      const { cluster, history } = this.#identity;
      const authorization = secrets.token && `Bearer ${secrets.token}`;
      this.#cached = { secrets, headers: { "drover-cluster": cluster, "drover-history": history, authorization } };
    }
    return this.#cached.headers;
  }

  /** Follows a successor. A refusal of credentials is transient if their files now hold others. */
  #interpret(node: Node, sent: Secrets, failure: Failure): Failure {
    const { successor, badEndpoint, unknown = false } = failure.traits;
    if (successor && !unknown) {
      const [cluster, history] = successor.split("/");
      if (!this.stopped) this.#onSuccessor(node, { cluster, history });
      return this.stopped ?? failure;
    }
    if ((failure.reason === "UNAUTHENTICATED" || badEndpoint) && this.credentials.current(0) !== sent) {
      return new Failure("UNAVAILABLE", "the credentials were renewed", { unknown });
    }
    return failure;
  }
}
