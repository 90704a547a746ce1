/** Calls on a range that take several requests. Each continues from the cursor of the last. */

import { type CallOptions, type Entry, type KeyRange, type Span, toEntry } from "./data.ts";
import { DroverError } from "./errors.ts";
import { Kv, type ScanResponse } from "./generated/drover/v1/kv_pb.ts";
import type { Session } from "./session.ts";

export interface ReadOptions extends CallOptions {
  /** Reads the snapshot at this cluster timestamp, instead of the latest. */
  at?: bigint | undefined;
}

export interface ScanOptions extends KeyRange, ReadOptions {
  reverse?: boolean | undefined;
  limit?: number | undefined;
  /** Leaves every value empty. */
  keysOnly?: boolean | undefined;
}

export interface Query extends CallOptions {
  range: Span;
  at: bigint;
  limit: number;
  reverse?: boolean | undefined;
  keysOnly?: boolean | undefined;
  countOnly?: boolean | undefined;
}

export async function* scan(session: Session, query: Query): AsyncGenerator<Entry, void, undefined> {
  for await (const page of pages(session, query)) {
    for (const { key, version } of page.entries) {
      query.signal?.throwIfAborted();
      yield toEntry(key, version!);
    }
  }
}

export async function count(session: Session, range: Span, at: bigint, signal?: AbortSignal): Promise<number> {
  let total = 0;
  for await (const page of pages(session, { range, at, signal, limit: Infinity, countOnly: true })) {
    total += Number(page.count);
  }
  return total;
}

export async function deleteRange(session: Session, range: Span, signal?: AbortSignal): Promise<number> {
  let deleted = 0;
  let cursor: Uint8Array | undefined;
  try {
    do {
      const batch = await session.write(Kv.method.deleteRange, { range, cursor }, { signal, key: range.start, cursor });
      deleted += Number(batch.deleted);
      cursor = batch.cursor;
    } while (cursor.length);
    return deleted;
  } catch (error) {
    if (deleted && error instanceof DroverError) error.message += `; earlier batches deleted ${deleted} key(s)`;
    throw error;
  }
}

async function* pages(session: Session, query: Query): AsyncGenerator<ScanResponse, void, undefined> {
  const { range, at, reverse, keysOnly, countOnly, signal } = query;
  // A cursor is opaque, so later pages go to the leader of the first.
  const key = (reverse && range.end) || range.start;
  const options = session.readOptions(at);
  let cursor: Uint8Array | undefined;
  for (let wanted = query.limit; wanted > 0 && cursor?.length !== 0;) {
    const limitRows = Number.isSafeInteger(wanted) ? BigInt(wanted) : 0n;
    const request = { range, reverse, keysOnly, countOnly, limitRows, cursor, options };
    const page: ScanResponse = await session.call(Kv.method.scan, request, { signal, key });
    yield page;
    wanted -= Number(page.count);
    cursor = page.cursor;
  }
}
