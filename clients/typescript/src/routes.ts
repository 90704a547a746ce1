/** Finds the node that probably leads a key. Any node forwards any request, so a wrong result costs only a hop. */

import type { ListRoutesResponse, Route } from "./generated/drover/v1/distribution_pb.ts";
import { type Keyspace, Keyspace_State } from "./generated/drover/v1/keyspaces_pb.ts";

/** An immutable listing of routes, leaders and keyspaces. */
export class Routes {
  /** In key order. */
  readonly #routes: Route[];
  readonly #leaders = new Map<bigint, bigint>();
  readonly #keyspaces: Map<number, Keyspace>;
  /** The keyspaces that serve a prefix of `default`. */
  readonly #adopted: Keyspace[];

  constructor(pages: ListRoutesResponse[] = [], previous?: Routes) {
    this.#routes = pages.flatMap((page) => page.routes).sort((a, b) => Buffer.compare(a.start, b.start));
    for (const { groupId, leader } of this.#routes) {
      // A node may not know the leader of a group that it has no replica of.
      this.#leaders.set(groupId, leader || (previous && previous.#leaders.get(groupId)) || 0n);
    }
    const keyspaces = pages.flatMap((page) => page.keyspaces);
    this.#keyspaces = new Map(keyspaces.map((keyspace) => [keyspace.id, keyspace]));
    this.#adopted = keyspaces.filter((keyspace) => keyspace.prefix.length);
  }

  /** Returns a node id, or zero if none is known. */
  leader(keyspaceId: number, key: Uint8Array): bigint {
    const routeKey = this.#routeKey(keyspaceId, key);
    const route = routeKey && this.#find(routeKey);
    return (route && this.#leaders.get(route.groupId)) ?? 0n;
  }

  #routeKey(keyspaceId: number, key: Uint8Array): Uint8Array | undefined {
    if (keyspaceId) {
      const keyspace = this.#keyspaces.get(keyspaceId);
      return keyspace && stored(keyspace, key);
    }
    const adopter = this.#adopted.find(({ prefix }) => prefix.every((byte, index) => key[index] === byte));
    return adopter ? stored(adopter, key.subarray(adopter.prefix.length)) : key;
  }

  /** The last route that starts at or before the key. */
  #find(routeKey: Uint8Array): Route | undefined {
    let low = 0;
    let high = this.#routes.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (Buffer.compare(this.#routes[middle]!.start, routeKey) <= 0) low = middle + 1;
      else high = middle;
    }
    return this.#routes[low - 1];
  }
}

function stored({ state, prefix, routePrefix }: Keyspace, key: Uint8Array): Uint8Array {
  const isInPlace = state === Keyspace_State.ALIAS || state === Keyspace_State.SWITCHING;
  return Buffer.concat([isInPlace ? prefix : routePrefix, key]);
}
