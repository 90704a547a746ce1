/**
 * One HTTP/2 connection to a node.
 *
 * The client speaks gRPC on `node:http2` itself, because it must know whether a write has left this process. No stream
 * starts before the node's settings have arrived, so any failure until then is definite.
 */

import { lookup } from "node:dns";
import { type ClientHttp2Session, type OutgoingHttpHeaders, connect } from "node:http2";
import type { LookupFunction } from "node:net";
import type { SecureContext } from "node:tls";
import type { DescMethod } from "@bufbuild/protobuf";
import { Failure } from "../failure.ts";
import { Kv } from "../generated/drover/v1/kv_pb.ts";
import { Condition } from "../waiting.ts";
import { Multiplexer } from "./multiplexer.ts";
import { Stream } from "./stream.ts";

/** The lowest limit on streams that HTTP/2 recommends to servers and proxies. */
const MAX_STREAMS = 100;
const STREAM_WINDOW_BYTES = 1 << 20;
const CONNECTION_WINDOW_BYTES = 16 << 20;
/** Node.js resets streams once a connection buffers this much. The callers bound what is in flight. */
const MAX_BUFFERED_MEGABYTES = 1 << 20;
/** Silence is counted in ticks of a timer, so that a blocked event loop is not taken for a dead node. */
const TICK_MS = 1000;
const PING_AFTER_TICKS = 2;
const DEAD_AFTER_TICKS = 6;

const TLS_ERROR = /^ERR_(SSL|TLS)_|CERT|SIGNATURE|^INVALID_(CA|PURPOSE)$/;

export class Connection {
  readonly tls: SecureContext | undefined;
  readonly dialedAt = performance.now();
  isReady = false;
  readonly #address: string;
  readonly #http: ClientHttp2Session;
  readonly #changed = new Condition();
  #isRetired = false;
  #streams = 0;
  #multiplexer: { headers: OutgoingHttpHeaders; calls: Multiplexer } | undefined;
  #error: NodeJS.ErrnoException | undefined;
  #bytesRead = 0;
  #silentTicks = 0;

  constructor(address: string, tls: SecureContext | undefined) {
    this.#address = address;
    this.tls = tls;
    this.#http = connect(`${tls ? "https" : "http"}://${address}`, {
      ...(tls && { secureContext: tls, rejectUnauthorized: true }),
      lookup: lookUpShuffled,
      maxSessionMemory: MAX_BUFFERED_MEGABYTES,
      settings: { enablePush: false, initialWindowSize: STREAM_WINDOW_BYTES },
    });
    // Every request has a timer, so the process stays alive exactly while it waits for one.
    this.#http.unref();
    const ticks = setInterval(() => this.#tick(), TICK_MS).unref();
    this.#http.once("remoteSettings", () => {
      if (this.#http.destroyed) return;
      this.#http.setLocalWindowSize(CONNECTION_WINDOW_BYTES);
      this.isReady = true;
      this.#changed.notify();
    });
    this.#http.on("error", (error: Error) => (this.#error ??= error));
    this.#http.on("goaway", () => this.retire());
    this.#http.on("close", () => {
      clearInterval(ticks);
      this.#changed.notify();
    });
  }

  get isClosed(): boolean {
    return this.#http.destroyed;
  }

  get takesStreams(): boolean {
    return !this.#isRetired && !this.#http.closed && !this.#http.destroyed && this.#streams < MAX_STREAMS;
  }

  /** Waits for the node's settings, and returns why they have not arrived. */
  async dialed(timeoutMs: number): Promise<Failure | undefined> {
    await this.#changed.wait(timeoutMs);
    if (this.isClosed) return this.#dialFailure();
    return this.isReady ? undefined : new Failure("TIMEOUT", `${this.#address} did not accept a connection in time`);
  }

  open<M extends DescMethod>(method: M, headers: OutgoingHttpHeaders): Stream<M["output"]> {
    const http = this.#http.request({
      ":method": "POST",
      ":path": `/${method.parent.typeName}/${method.name}`,
      "content-type": "application/grpc",
      te: "trailers",
      ...headers,
    });
    this.#streams += 1;
    http.on("close", () => {
      this.#streams -= 1;
      if (this.#isRetired && !this.#streams) this.close();
    });
    return new Stream(this.#address, http, method.output);
  }

  /** The stream for calls on single keys. A node checks its token once, so other headers need another stream. */
  multiplexer(headers: OutgoingHttpHeaders): Multiplexer {
    if (this.#multiplexer?.headers !== headers || this.#multiplexer.calls.hasEnded) {
      this.#multiplexer?.calls.finish();
      this.#multiplexer = { headers, calls: new Multiplexer(this.#address, this.open(Kv.method.session, headers)) };
    }
    return this.#multiplexer.calls;
  }

  /** Takes no new streams, and closes with the last one. */
  retire(): void {
    this.#isRetired = true;
    this.#multiplexer?.calls.finish();
    if (!this.#streams) this.close();
  }

  close(): void {
    this.#http.destroy();
    this.#changed.notify();
  }

  #tick(): void {
    if (this.isClosed) return;
    const { bytesRead } = this.#http.socket;
    this.#silentTicks = bytesRead === this.#bytesRead ? this.#silentTicks + 1 : 0;
    this.#bytesRead = bytesRead;
    if (this.#silentTicks === PING_AFTER_TICKS && this.isReady) this.#http.ping(() => {});
    if (this.#silentTicks === DEAD_AFTER_TICKS) this.#http.destroy(new Error("the node has stopped responding"));
  }

  #dialFailure(): Failure {
    const { code = "", message = "the connection was closed", syscall } = this.#error ?? {};
    if (TLS_ERROR.test(code)) {
      const advice = "check both certificates, the CA and that it uses TLS";
      return new Failure("FAILED_PRECONDITION", `TLS with ${this.#address} failed; ${advice}: ${message}`, {
        badEndpoint: true,
      });
    }
    const mayBeHttp = !this.#error || code.startsWith("ERR_HTTP2") || syscall === "read";
    const advice = mayBeHttp ? "; if this is a node's HTTP port, use its gRPC port, which by default is one lower" : "";
    return new Failure("UNAVAILABLE", `${this.#address}: ${message || code}${advice}`);
  }
}

/** Another dial of a name with several addresses may then reach another node. */
const lookUpShuffled: LookupFunction = (host, options, done) => {
  lookup(host, options, (error, found, family) => {
    if (!Array.isArray(found)) return done(error, found, family);
    const first = Math.floor(Math.random() * found.length);
    done(error, [...found.slice(first), ...found.slice(0, first)]);
  });
};
