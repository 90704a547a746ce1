/** Checks the arguments of `connect`, and finds the first node. */

import { join } from "node:path";
import { Client } from "./client.ts";
import { type CredentialSources, Credentials } from "./credentials.ts";
import { type CallOptions, DAY_MS, checkNumber, checkOptions } from "./data.ts";
import { toAddresses } from "./endpoints.ts";
import { Pool } from "./pool.ts";
import { Session } from "./session.ts";

const DEFAULT_TIMEOUT_MS = 10_000;

export interface ConnectOptions extends CallOptions {
  /** An existing keyspace. */
  keyspace?: string | undefined;
  /** For each request or transaction, including its retries. The default is 10 s. */
  timeoutMs?: number | undefined;
  /** `false` keeps all traffic on the endpoints. By default, the client learns all nodes and the leader of each key. */
  discover?: boolean | undefined;
  /** TLS with the files of `drover cert`. */
  certsDir?: string | undefined;
  /** Whose certificate in `certsDir` to present. The default is `root`, unless there is a token. */
  user?: string | undefined;
  /** TLS with another file of CAs. */
  caFile?: string | undefined;
  certificate?: { certFile: string; keyFile: string } | undefined;
  /** A bearer token. Without TLS, all endpoints must be on loopback. */
  token?: string | undefined;
  /** A file with the token. Like the certificates, it is read again when it changes. */
  tokenFile?: string | undefined;
  /** The only cluster id to accept. The default is that of the first node that responds, and any that takes over. */
  expectCluster?: string | undefined;
}

const OPTIONS = [
  "keyspace",
  "timeoutMs",
  "discover",
  "certsDir",
  "user",
  "caFile",
  "certificate",
  "token",
  "tokenFile",
  "expectCluster",
  "signal",
] as const;

/** Connects to a cluster. `endpoints` is a list of `host:port`, or a string with commas. One reachable node is enough. */
export async function connect(endpoints: string | Iterable<string>, options: ConnectOptions = {}): Promise<Client> {
  checkOptions(options, OPTIONS);
  const { keyspace = "default", discover = true, signal } = options;
  const timeoutMs = checkNumber("timeoutMs", options.timeoutMs ?? DEFAULT_TIMEOUT_MS, 1, DAY_MS);
  const expectCluster = toClusterId(options.expectCluster);
  const credentials = new Credentials(toSources(options));
  const { tls, token } = credentials.current();
  const addresses = toAddresses(endpoints, { hasTls: Boolean(tls), hasToken: Boolean(token) });
  const pool = new Pool(addresses, { cluster: expectCluster }, { credentials, expectCluster, discover });
  try {
    // The pool probes a node before it makes an attempt.
    await pool.run(async () => true, { deadline: performance.now() + timeoutMs, signal });
    pool.discovery?.refreshIfDue();
    return await new Client(new Session(pool, timeoutMs)).keyspace(keyspace, { signal });
  } catch (error) {
    pool.close();
    throw error;
  }
}

function toSources({ certsDir, user, caFile, certificate, token, tokenFile }: ConnectOptions): CredentialSources {
  const identities = [user, certificate, token, tokenFile].filter((identity) => identity !== undefined);
  if (identities.length > 1) throw new TypeError("pass only one of user, certificate, token and tokenFile");
  if (certsDir === undefined) {
    if (user !== undefined) throw new TypeError("user needs certsDir");
    return { caFile, certificate, token, tokenFile };
  }
  const stem = join(certsDir, `client.${user ?? "root"}`);
  const isNamedByFiles = user !== undefined || !identities.length;
  return {
    caFile: caFile ?? join(certsDir, "ca.crt"),
    certificate: isNamedByFiles ? { certFile: `${stem}.crt`, keyFile: `${stem}.key` } : certificate,
    token,
    tokenFile,
  };
}

function toClusterId(text: string | undefined): string | undefined {
  const id = text?.replaceAll("-", "").toLowerCase();
  if (id === undefined || /^[\da-f]{32}$/.test(id)) return id;
  throw new TypeError(`expectCluster: "${text}" is not a cluster id; pass the 32 hexadecimal digits of cluster.id`);
}
