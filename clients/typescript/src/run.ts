/**
 * Calls a transaction's function until a run commits.
 *
 * After a conflict, the node does the backoff and the reservations, and asks for another run on the same stream. After a
 * broken stream, the function runs on another node, but only once the last commit is known to have failed.
 */

import { Dialog } from "./dialog.ts";
import { type Settlement, unknownOutcome } from "./errors.ts";
import { Failure } from "./failure.ts";
import { Transactions } from "./generated/drover/v1/transactions_pb.ts";
import type { Node } from "./node.ts";
import type { Session } from "./session.ts";
import { Transaction } from "./transaction.ts";

export type Work<T> = (txn: Transaction) => T | PromiseLike<T>;

export async function runTransaction<T>(session: Session, work: Work<T>, signal: AbortSignal | undefined): Promise<T> {
  const { pool } = session;
  const deadline = performance.now() + session.timeoutMs;
  let dialog: Dialog | undefined;
  const attempt = async (node: Node, stepTimeoutMs: number): Promise<{ result: T } | Failure> => {
    const call = await pool.transport.open(node, Transactions.method.run, stepTimeoutMs);
    if (call instanceof Failure) return call;
    dialog = new Dialog(session, call, { deadline, stepTimeoutMs, signal });
    const settle = (ended: Dialog, failure: Failure): Promise<bigint | null> => {
      pool.report(node, failure);
      const settlement = settlementOf(session, ended);
      if (!settlement) throw failure.toError();
      return session.settle(settlement, signal);
    };
    try {
      return await runOnStream(dialog, work, settle);
    } finally {
      dialog.close();
    }
  };
  pool.discovery?.refreshIfDue();
  try {
    return (await pool.run(attempt, { deadline, signal })).result;
  } catch (error) {
    // After the signal, the function may still be running. Its stream must not wait for it.
    dialog?.close();
    throw dialog?.mayHaveCommitted ? unknownOutcome(error, settlementOf(session, dialog)) : error;
  }
}

async function runOnStream<T>(
  dialog: Dialog,
  work: Work<T>,
  settle: (dialog: Dialog, failure: Failure) => Promise<bigint | null>,
): Promise<{ result: T } | Failure> {
  while (!dialog.isAborted) {
    const txn = new Transaction(dialog);
    try {
      let result: T;
      try {
        result = await work(txn);
      } catch (error) {
        // The function may have wrapped the error of its read.
        if (dialog.failure?.isTransient) return dialog.failure;
        throw error;
      }
      const outcome = await txn.commit();
      if (outcome === "committed") return { result };
      if (outcome === "run again") continue;
      if (!dialog.mayHaveCommitted) return outcome;
      dialog.close();
      txn.commitTs = await settle(dialog, outcome);
      if (txn.commitTs !== null) return { result };
      dialog.mayHaveCommitted = false;
      return outcome;
    } finally {
      txn.end();
    }
  }
  return new Failure("CANCELLED", "the signal was aborted");
}

/** A node of release 0.8 gives no token to a run that only acknowledges feeds. That is safe to repeat instead. */
function settlementOf(session: Session, { token }: Dialog): Settlement | undefined {
  return token.length ? { history: session.pool.transport.history, run: token } : undefined;
}
