/** Where a watch resumes, as `MS.LOGICAL@HISTORY`. The Rust and Python clients and the CLI use the same text. */

import { COUNTER_BITS, toTimestamp } from "./data.ts";

const POSITION = /^(?<ms>\d{1,15})\.(?<counter>\d{1,5})@(?<history>[\da-f]{32})$/;

export interface Position {
  timestamp: bigint;
  /** A timestamp means nothing in another history, such as that of a promoted standby. */
  history: string;
}

export function formatPosition({ timestamp, history }: Position): string {
  return `${timestamp >> COUNTER_BITS}.${BigInt.asUintN(Number(COUNTER_BITS), timestamp)}@${history}`;
}

export function parsePosition(text: string): Position {
  const { ms, counter, history } = POSITION.exec(text)?.groups ?? {};
  if (!ms || !counter || !history || BigInt(counter) >> COUNTER_BITS) {
    throw new TypeError(`after: "${text}" is not a position; nothing was sent; pass a watch's position, or a bigint`);
  }
  return { timestamp: toTimestamp("after", (BigInt(ms) << COUNTER_BITS) | BigInt(counter)), history };
}
