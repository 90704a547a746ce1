/** Value types, and the checks that convert arguments to their wire form. */

import { inspect } from "node:util";
import type { Version } from "./generated/drover/v1/kv_pb.ts";

/** A key or a value. A string is encoded as UTF-8. */
export type Data = string | Uint8Array;

/** One version of a key. */
export interface Entry {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly commitTs: bigint;
  /** The cluster timestamp at which the value expires, if it does. */
  readonly expireAt: bigint | null;
}

/** The keys with a `prefix`, or those from `start` up to but excluding `end`. */
export interface KeyRange {
  prefix?: Data | undefined;
  start?: Data | undefined;
  end?: Data | undefined;
}

export interface CallOptions {
  signal?: AbortSignal | undefined;
}

/** A range on the wire. */
export interface Span {
  start: Uint8Array;
  end?: Uint8Array | undefined;
}

export const RANGE_OPTIONS = ["prefix", "start", "end"] as const;
export const DAY_MS = 86_400_000;
/** A timestamp is Unix milliseconds followed by a counter of this many bits. */
export const COUNTER_BITS = 16n;
// The years 2000 to 2453. Unix time in microseconds or coarser units is below this range, and in nanoseconds above it.
const MIN_TIMESTAMP = 946_684_800_000n << COUNTER_BITS;
const MAX_TIMESTAMP = 10n ** 18n;
const MAX_TTL_MS = 1e13;

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Refuses a misspelled option, which would otherwise widen a range or make a key permanent without a word. */
export function checkOptions<T extends object>(options: T, known: readonly (keyof T & string)[]): void {
  if (typeof options !== "object" || options instanceof Uint8Array || options instanceof AbortSignal) {
    throw new TypeError(`expected an object with any of ${known.join(", ")}`);
  }
  for (const name in options) {
    if (!known.includes(name)) throw new TypeError(`unknown option ${name}; the options are ${known.join(", ")}`);
  }
}

/** Copies the bytes, because the caller may reuse its buffer before the last attempt is sent. */
export function toBytes(data: Data): Buffer {
  if (data instanceof Uint8Array) return Buffer.from(data);
  if (typeof data !== "string")
    throw new TypeError(`a key or value must be a string or a Uint8Array, not ${inspect(data)}`);
  // Encoding would replace the surrogate, and so map different strings to one key.
  if (!data.isWellFormed()) throw new TypeError("a string with a lone surrogate has no UTF-8 form; pass bytes");
  return Buffer.from(data);
}

export function toKeys(keys: Iterable<Data>): Buffer[] {
  if (typeof keys === "string" || keys instanceof Uint8Array) throw new TypeError("pass a list of keys, not one key");
  return Array.from(keys, toBytes);
}

/** Copies the bytes. A view would keep the whole response in memory. */
export function toValue(bytes: Uint8Array | undefined): Buffer | null {
  return bytes ? Buffer.from(bytes) : null;
}

/** Throws a `TypeError` unless the bytes are UTF-8. */
export function toText(bytes: Uint8Array | null | undefined): string | null {
  return bytes ? UTF8.decode(bytes) : null;
}

export function toEntry(key: Uint8Array, { value, commitTs, expireAt }: Version): Entry {
  return { key: Buffer.from(key), value: Buffer.from(value), commitTs, expireAt: expireAt || null };
}

export function toSpan({ prefix, start, end }: KeyRange): Span {
  if (prefix === undefined) {
    return { start: toBytes(start === undefined ? "" : start), end: end === undefined ? undefined : toBytes(end) };
  }
  if (start !== undefined || end !== undefined) throw new TypeError("pass either a prefix, or start and end");
  const bytes = toBytes(prefix);
  const last = bytes.findLastIndex((byte) => byte !== 0xff);
  if (last < 0) return { start: bytes };
  return { start: bytes, end: Buffer.concat([bytes.subarray(0, last), Uint8Array.of(bytes.readUInt8(last) + 1)]) };
}

/** Like `toSpan`, but an option that is accidentally `undefined` cannot select all keys. */
export function toExplicitSpan(range: KeyRange): Span {
  const span = toSpan(range);
  if (range.prefix === undefined && !span.start.length && !span.end) {
    throw new TypeError('no key or bound was given; nothing was sent; pass a range, or prefix: "" for all keys');
  }
  return span;
}

export function hasRange({ prefix, start, end }: KeyRange): boolean {
  return prefix !== undefined || start !== undefined || end !== undefined;
}

export function checkNumber(name: string, value: number, least: number, most: number): number {
  if (typeof value !== "number" || !(value >= least && value <= most)) {
    throw new RangeError(`${name} must be a number from ${least} to ${most}, not ${inspect(value)}`);
  }
  return value;
}

export function toTtlMs(ttlMs: number | undefined): bigint {
  return ttlMs === undefined ? 0n : BigInt(Math.round(checkNumber("ttlMs", ttlMs, 1, MAX_TTL_MS)));
}

export function toLimit(limit: number | undefined): number {
  return Math.floor(checkNumber("limit", limit ?? Infinity, 0, Infinity));
}

/** Refuses other units of time, because an expiry in the past deletes the key. On the wire, zero means "now". */
export function toTimestamp(name: string, timestamp: bigint | undefined): bigint {
  if (timestamp === undefined) return 0n;
  if (typeof timestamp !== "bigint" || timestamp < MIN_TIMESTAMP || timestamp >= MAX_TIMESTAMP) {
    throw new RangeError(
      `${name}: ${inspect(timestamp)} is not a timestamp of the cluster, which is a bigint and not Unix time; ` +
        "nothing was sent; pass db.timestamp(), or an entry's commitTs or expireAt",
    );
  }
  return timestamp;
}

export function toIncrement(by: bigint | number): bigint {
  const amount = Number.isSafeInteger(by) ? BigInt(by) : by;
  if (typeof amount !== "bigint" || BigInt.asIntN(64, amount) !== amount) {
    throw new RangeError(`by must be a 64-bit bigint or a safe integer, not ${inspect(by)}`);
  }
  return amount;
}
