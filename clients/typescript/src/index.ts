/**
 * The client for Drover. docs/using/typescript.md describes its use.
 *
 * From the top down:
 *
 * | files | job |
 * |---|---|
 * | `client`, `connect`, `data` | the API, and the checks of its arguments |
 * | `run`, `transaction`, `dialog` | transactions, which the node runs |
 * | `watch`, `feed`, `subscription`, `resuming` | streams of events |
 * | `session`, `scan` | requests in one keyspace, with their idempotency keys |
 * | `pool`, `retry`, `node`, `discovery`, `routes` | which node gets an attempt, and whether another follows |
 * | `transport`, `credentials` | one attempt on one cluster |
 * | `grpc/` | gRPC on `node:http2` |
 */

export type { Client, CompareAndSetOptions, PutOptions } from "./client.ts";
export { type ConnectOptions, connect } from "./connect.ts";
export type { CallOptions, Data, Entry, KeyRange } from "./data.ts";
export {
  AccessDeniedError,
  ConflictError,
  DefiniteError,
  DroverError,
  FeedAcknowledgedError,
  FeedBrokenError,
  FeedError,
  FeedNotFoundError,
  FeedOtherOwnerError,
  FeedTakenOverError,
  SnapshotTooOldError,
  UnknownOutcomeError,
} from "./errors.ts";
export type { Feed, FeedInfo, FeedOptions } from "./feed.ts";
export type { ReadOptions, ScanOptions } from "./scan.ts";
export type { Event, PollOptions } from "./subscription.ts";
export type {
  Row,
  Transaction,
  TransactionPutOptions,
  TransactionReadOptions,
  TransactionScanOptions,
} from "./transaction.ts";
export type { Watch, WatchOptions } from "./watch.ts";
