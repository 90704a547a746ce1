// Moves 10 from one account to another, at most once. Usage: node transfer.ts FROM TO NODE...
import { connect } from "drover-client";

const [from, to, ...nodes] = process.argv.slice(2);
if (!from || !to) throw new Error("usage: node transfer.ts FROM TO NODE...");

await using db = await connect(nodes, { timeoutMs: 30_000 });
await db.transaction(async (txn) => {
  const balance = Number(await txn.getText(from));
  if (!(balance >= 10)) throw new Error("insufficient funds; nothing was changed");
  txn.increment(from, -10n);
  txn.increment(to, 10n);
});
