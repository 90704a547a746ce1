// Moves 10 from one account to another, at most once. Tries each node in turn. Usage: node transfer.ts FROM TO NODE...
import { Readable } from "node:stream";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { type RunRequestSchema, Transactions } from "./drover/v1/transactions_pb.js";

function fail(message: string): never {
  console.error(message);
  process.exit(1);
}

const [from, to, ...nodes] = process.argv.slice(2);
if (!from || !to || !nodes.length) fail("usage: node transfer.ts FROM TO NODE...");
let token: Uint8Array = new Uint8Array();

/** Settles the run that sent the last response, and runs the transaction unless that one has committed. */
async function transfer(node: string, from: Uint8Array, to: Uint8Array) {
  const transport = createGrpcTransport({ baseUrl: `http://${node}`, defaultTimeoutMs: 30_000 });
  const client = createClient(Transactions, transport);
  if ((await client.settle({ token })).committed) return;

  const requests = new Readable({ objectMode: true, read() {} });
  const responses = client.run(requests)[Symbol.asyncIterator]();
  async function call(step: MessageInitShape<typeof RunRequestSchema>["step"]) {
    requests.push({ step });
    const response = await responses.next();
    if (response.done) throw new Error("the stream ended before the commit");
    token = response.value.token;
    return response.value;
  }

  do {
    const { rows } = await call({ case: "get", value: { keys: [from] } });
    const balance = Number(new TextDecoder().decode(rows[0]?.value));
    if (Number.isNaN(balance) || balance < 10) fail("insufficient funds; nothing was changed");
    const debit = { key: from, update: { case: "increment", value: -10n } } as const;
    const credit = { key: to, update: { case: "increment", value: 10n } } as const;
    await call({ case: "write", value: { mutations: [debit, credit] } });
  } while ((await call({ case: "commit", value: {} })).runAgain);
}

for (const node of nodes) {
  try {
    await transfer(node, Buffer.from(from), Buffer.from(to));
    process.exit(0);
  } catch (error) {
    console.error(`${node}: ${error}`);
  }
}
fail(`every node failed; to learn the outcome, settle the token '${token.toHex()}'`);
