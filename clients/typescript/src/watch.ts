import { create } from "@bufbuild/protobuf";
import {
  type CallOptions,
  type Data,
  type KeyRange,
  RANGE_OPTIONS,
  checkOptions,
  hasRange,
  toBytes,
  toExplicitSpan,
  toTimestamp,
} from "./data.ts";
import { SnapshotTooOldError } from "./errors.ts";
import { WatchCreateSchema, type WatchResponse, Watch as WatchService } from "./generated/drover/v1/watch_pb.ts";
import { formatPosition, parsePosition } from "./position.ts";
import { ResumingStream } from "./resuming.ts";
import type { Session } from "./session.ts";
import { Subscription } from "./subscription.ts";

type WatchStream = ResumingStream<typeof WatchService.method.watchOne>;

const PROGRESS_MS = 1000;

/** The `signal` ends the watch, also after it has started. */
export interface WatchOptions extends KeyRange, CallOptions {
  /** One key instead of a range. */
  key?: Data | undefined;
  /** A timestamp, or the `position` of an earlier watch. By default, the watch starts now. */
  after?: bigint | string | undefined;
  /** Adds the replaced version to each event. */
  previous?: boolean | undefined;
}

/** Yields events in order of commit timestamp, then key. */
export class Watch extends Subscription {
  /** Its `afterTs` follows the resolved timestamp. */
  readonly #stream: WatchStream;
  readonly #history: string;

  private constructor(stream: WatchStream, history: string, signal: AbortSignal | undefined) {
    super(stream, signal);
    this.#stream = stream;
    this.#history = history;
  }

  /** @internal Returns once a node has accepted the watch. */
  static async open(session: Session, options: WatchOptions): Promise<Watch> {
    checkOptions(options, ["key", ...RANGE_OPTIONS, "after", "previous", "signal"]);
    const { key, after, previous, signal } = options;
    if (key !== undefined && hasRange(options)) throw new TypeError("pass either a key or a range");
    const request = create(WatchCreateSchema, {
      keys:
        key === undefined ? { case: "range", value: toExplicitSpan(options) } : { case: "key", value: toBytes(key) },
      afterTs: startOf(session, after),
      previous,
      progressMs: PROGRESS_MS,
      keyspaceId: session.keyspaceId,
    });
    const stream = new ResumingStream(session, WatchService.method.watchOne, request);
    const watch = new Watch(stream, session.pool.transport.history, signal);
    try {
      watch.#accept(await stream.open(false, signal));
      return watch;
    } catch (error) {
      await watch.close();
      throw error;
    }
  }

  /** Every event up to this timestamp has been returned. */
  get resolvedTs(): bigint {
    return this.next ? this.next.commitTs - 1n : this.#stream.request.afterTs;
  }

  /** `resolvedTs` and the cluster's history. Save it, and pass it as `after` to resume. */
  get position(): string {
    return formatPosition({ timestamp: this.resolvedTs, history: this.#history });
  }

  /** @internal */
  protected override async receive(timeoutMs: number, signal: AbortSignal | undefined): Promise<void> {
    const received = await this.#stream.receive(timeoutMs, signal);
    if (received?.isFirst) this.held = [];
    if (received) this.#accept(received.response);
  }

  #accept({ events, resolvedTs }: WatchResponse): void {
    if (events.length || resolvedTs > this.#stream.request.afterTs) this.#stream.progressed();
    this.hold(events);
    const incomplete = this.held.findIndex((event) => event.commitTs > resolvedTs);
    this.release(incomplete < 0 ? this.held.length : incomplete);
    this.#stream.request.afterTs = resolvedTs;
  }
}

function startOf(session: Session, after: bigint | string | undefined): bigint {
  if (typeof after !== "string") return session.checkSnapshot(toTimestamp("after", after));
  const { timestamp, history } = parsePosition(after);
  if (history === session.pool.transport.history) return timestamp;
  const message = `the position ${after} is of another history than this cluster's, which may lack writes that it covers`;
  throw new SnapshotTooOldError("SNAPSHOT_TOO_OLD", `${message}; read the range again, and watch from there`);
}
