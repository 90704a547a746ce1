// Prints the rows under a prefix, and then every change. A deleted key has "". Usage: node feed.ts NAME PREFIX NODE...
import { connect } from "drover-client";

const [name, prefix, ...nodes] = process.argv.slice(2);
if (!name || prefix === undefined) throw new Error("usage: node feed.ts NAME PREFIX NODE...");

const quote = (bytes: Buffer | null): string => JSON.stringify(bytes?.toString() ?? "");

await using db = await connect(nodes, { timeoutMs: 30_000 });
await using feed = await db.feed(name, { prefix, initial: true });
for (;;) {
  await feed.batch((events) => {
    for (const { commitTs, key, value } of events) console.log(`${commitTs} ${quote(key)} ${quote(value)}`);
  });
}
