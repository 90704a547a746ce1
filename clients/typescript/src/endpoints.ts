/** Checks endpoints before anything is sent. */

import { BlockList, isIPv6 } from "node:net";

const ENDPOINT = /^(?:(?<scheme>https?):\/\/)?(?<host>[\w.-]+|\[[\da-fA-F:.]+\]):(?<port>\d{1,5})\/?$/;

const LOOPBACK = new BlockList();
LOOPBACK.addSubnet("127.0.0.0", 8);
LOOPBACK.addAddress("::1", "ipv6");

export interface Security {
  hasTls: boolean;
  hasToken: boolean;
}

/** Returns the distinct endpoints as `host:port`. */
export function toAddresses(endpoints: string | Iterable<string>, security: Security): string[] {
  const listed = typeof endpoints === "string" ? endpoints.split(",") : [...endpoints];
  const given = listed.map((endpoint) => endpoint.trim()).filter(Boolean);
  if (!given.length) throw new TypeError("no endpoint was given; specify at least one node");
  return [...new Set(given.map((endpoint) => toAddress(endpoint, security)))];
}

export function toAddress(endpoint: string, { hasTls, hasToken }: Security): string {
  const { scheme, host, port } = ENDPOINT.exec(endpoint)?.groups ?? {};
  const address = `${host}:${port}`;
  if (!host || !Number(port) || !URL.canParse(`http://${address}`)) {
    throw new TypeError(`"${endpoint}" is not a valid endpoint; use host:port`);
  }
  if (scheme === "https" && !hasTls) throw new TypeError(`${endpoint} needs TLS; pass certsDir or caFile`);
  if (hasToken && !hasTls && !isLoopback(host)) {
    throw new TypeError(`the token would reach ${endpoint} in plaintext; pass certsDir or caFile`);
  }
  return address;
}

function isLoopback(host: string): boolean {
  const ip = host.replace(/^\[|\]$/g, "");
  return host.toLowerCase() === "localhost" || LOOPBACK.check(ip, isIPv6(ip) ? "ipv6" : "ipv4");
}
