import type { Event, Feed, Watch } from "drover-client";
import { TIMEOUT_MS } from "./cluster.ts";

/** `key=value`, or `key=null` for a delete. */
export function show({ key, value }: Pick<Event, "key" | "value">): string {
  return `${key.toString()}=${value?.toString() ?? null}`;
}

/** Polls until there are at least `count` events. */
export async function take(source: Watch | Feed, count: number): Promise<string[]> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const events: Event[] = [];
  while (events.length < count) events.push(...(await source.poll({ signal })));
  return events.map(show);
}
