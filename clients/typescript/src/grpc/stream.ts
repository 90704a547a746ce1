import { type ClientHttp2Stream, type IncomingHttpHeaders, constants } from "node:http2";
import { type DescMessage, type MessageShape, fromBinary } from "@bufbuild/protobuf";
import { Failure } from "../failure.ts";
import { Condition } from "../waiting.ts";
import { FrameReader, toFrame } from "./frames.ts";
import { fromTrailers, lost } from "./status.ts";

/** Above this much of unread responses, flow control holds the node back. */
const MAX_UNREAD_BYTES = 1 << 20;

/** One gRPC call, of any kind. Its responses are followed by a `Failure`, even if it ends with the status OK. */
export class Stream<O extends DescMessage> {
  readonly #address: string;
  readonly #http: ClientHttp2Stream;
  readonly #schema: O;
  readonly #frames = new FrameReader();
  readonly #unread: Buffer[] = [];
  readonly #changed = new Condition();
  #unreadBytes = 0;
  #trailers: IncomingHttpHeaders | undefined;
  #failure: Failure | undefined;

  constructor(address: string, http: ClientHttp2Stream, schema: O) {
    this.#address = address;
    this.#http = http;
    this.#schema = schema;
    http.on("response", (headers) => {
      // A refusal has its status in the headers.
      if ("grpc-status" in headers) this.#trailers = headers;
      else if (headers[":status"] !== 200) this.#abandon(`the response has the HTTP status ${headers[":status"]}`);
    });
    http.on("trailers", (trailers: IncomingHttpHeaders) => (this.#trailers = trailers));
    http.on("data", (chunk: Buffer) => this.#accept(chunk));
    // The status counts only after all data, because a definite one speaks of the calls without a response.
    http.on("end", () => {
      if (this.#trailers) this.#end(fromTrailers(address, this.#trailers));
      else this.#break("the connection was lost");
      http.end();
    });
    http.on("error", (error: Error) => this.#break(error.message));
    http.on("close", () => this.#break("the connection was lost"));
  }

  get hasEnded(): boolean {
    return this.#failure !== undefined;
  }

  get hasUnread(): boolean {
    return this.#unread.length > 0;
  }

  /** Sends an encoded message. If the call has ended, `receive` says so. */
  send(message: Uint8Array): void {
    if (this.#http.writable) this.#http.write(toFrame(message));
  }

  /** Closes the sending side, after a last message if one is given. The responses still arrive. */
  finish(message?: Uint8Array): void {
    if (this.#http.writable) this.#http.end(message && toFrame(message));
  }

  /** Returns the next response, or nothing after the timeout or the signal. */
  async receive(timeoutMs: number, signal?: AbortSignal): Promise<MessageShape<O> | Failure | undefined> {
    if (!this.hasUnread && !this.#failure) await this.#changed.wait(timeoutMs, signal);
    const message = this.#unread.shift();
    if (!message) return this.#failure;
    this.#unreadBytes -= message.length;
    if (this.#unreadBytes < MAX_UNREAD_BYTES) this.#http.resume();
    try {
      return fromBinary(this.#schema, message);
    } catch (error) {
      // Later responses and the status would hide that one is missing.
      this.#failure = lost(this.#address, (error as Error).message);
      this.cancel();
      return this.#failure;
    }
  }

  /** Ends the call, and discards its unread responses. */
  cancel(): void {
    this.#abandon("the client cancelled the call");
  }

  #accept(chunk: Buffer): void {
    if (this.#failure) return;
    try {
      for (const message of this.#frames.push(chunk)) {
        this.#unread.push(message);
        this.#unreadBytes += message.length;
      }
    } catch (error) {
      this.#abandon((error as Error).message);
    }
    if (this.#unreadBytes >= MAX_UNREAD_BYTES) this.#http.pause();
    if (this.hasUnread) this.#changed.notify();
  }

  #abandon(cause: string): void {
    this.#end(lost(this.#address, cause));
    this.#unread.length = 0;
    this.#unreadBytes = 0;
    // Unlike `close`, this does not wait for a node that has stopped reading.
    this.#http.destroy();
  }

  #break(cause: string): void {
    if (this.#failure) return;
    const failure = lost(this.#address, cause);
    this.#end(this.#http.rstCode === constants.NGHTTP2_REFUSED_STREAM ? failure.asDefinite() : failure);
  }

  #end(failure: Failure): void {
    this.#failure ??= failure;
    this.#changed.notify();
  }
}
