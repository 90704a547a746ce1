// Prints the rows under a prefix, and then every change. A deleted key has "". Usage: node feed.ts NAME PREFIX NODE...
import { setTimeout } from "node:timers/promises";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Feeds } from "./drover/v1/feed_pb.js";
import type { WatchEvent } from "./drover/v1/watch_pb.js";

const { FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated, Unimplemented } = Code;
const FATAL = [FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated, Unimplemented];

const [name, prefix, ...nodes] = process.argv.slice(2);
if (!name || prefix === undefined || !nodes.length) throw new Error("usage: node feed.ts NAME PREFIX NODE...");
const keys = { case: "prefix", value: Buffer.from(prefix) } as const;
let resume: Uint8Array | undefined;

const quote = (bytes?: Uint8Array) => JSON.stringify(new TextDecoder().decode(bytes));

/** Reads the feed until the node fails, and keeps the position in `resume`. */
async function consume(node: string) {
  const client = createClient(Feeds, createGrpcTransport({ baseUrl: `http://${node}`, pingIntervalMs: 10_000 }));
  const abort = new AbortController();
  let events: WatchEvent[] = [];
  try {
    for await (const batch of client.read({ name, keys, initial: true, resume }, { signal: abort.signal })) {
      events = events.concat(batch.events);
      if (batch.fragment) continue;
      for (const event of events) console.log(`${event.commitTs} ${quote(event.key)} ${quote(event.version?.value)}`);
      events = [];
      resume = batch.token;
      await client.ack({ token: batch.token });
    }
  } finally {
    abort.abort(); // After a failed acknowledgement, the stream is still open.
  }
}

for (;;) {
  for (const node of nodes) {
    try {
      await consume(node);
    } catch (error) {
      console.error(`${node}: ${error}`);
      if (FATAL.includes(ConnectError.from(error).code)) process.exit(1);
    }
    await setTimeout(1000);
  }
}
