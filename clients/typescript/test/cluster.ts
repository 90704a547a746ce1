/** Real nodes, run from the binary in `DROVER_BIN`. */

import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { type Client, type ConnectOptions, connect } from "drover-client";

/** Generous, because a loaded machine must not fail a test. */
export const TIMEOUT_MS = 90_000;
export const run = promisify(execFile);

const DROVER = process.env["DROVER_BIN"] ?? assert.fail("set DROVER_BIN, or run scripts/test-typescript");

export async function waitFor<T>(condition: () => T | Promise<T>): Promise<NonNullable<T>> {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    const result = await condition();
    if (result) return result;
    assert(performance.now() < deadline, `this never held: ${condition.toString()}`);
    await sleep(50);
  }
}

export function succeeds(promise: Promise<unknown>): Promise<boolean> {
  return promise.then(
    () => true,
    () => false,
  );
}

export interface ClusterOptions {
  size?: number;
  tls?: boolean;
  flags?: string[];
}

/** Keys below `m` are in group 2, and the others in group 3. Scans have pages of five rows. */
export class Cluster implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), "drover-typescript-"));
  readonly id = randomBytes(16).toString("hex");
  /** With its own loopback address, a node never loses its port to another test. */
  readonly host = `127.${randomInt(1, 255)}.${randomInt(1, 255)}.${randomInt(1, 255)}`;
  readonly endpoints: string[];
  readonly certsDir: string | undefined;
  readonly nodes: ChildProcess[] = [];
  readonly #flags: string[];
  readonly #env: NodeJS.ProcessEnv;

  private constructor({ size = 1, tls = false, flags = [] }: ClusterOptions) {
    this.endpoints = Array.from({ length: size }, (_, node) => `${this.host}:${9400 + node}`);
    this.certsDir = tls ? join(this.directory, "certs") : undefined;
    this.#flags = ["--limits-scan-rows=5", ...flags];
    const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("DROVER_"));
    this.#env = { ...Object.fromEntries(inherited), DROVER_CERTS_DIR: this.certsDir };
  }

  static async start(options: ClusterOptions = {}): Promise<Cluster> {
    await using stack = new AsyncDisposableStack();
    const cluster = stack.use(new Cluster(options));
    if (options.tls) await cluster.issueCertificates(cluster.certsDir!);
    for (const node of cluster.endpoints.keys()) cluster.startNode(node, "--found");
    for (const endpoint of cluster.endpoints) await waitFor(() => succeeds(cluster.#writeBothGroups(endpoint)));
    stack.move();
    return cluster;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.nodes.keys()) await this.kill(node);
    rmSync(this.directory, { recursive: true });
  }

  async issueCertificates(directory: string): Promise<void> {
    for (const subject of [["ca"], ["node", this.host], ["client", "root"]]) {
      await this.cli("cert", ...subject, `--certs-dir=${directory}`);
    }
  }

  startNode(node: number, ...flags: string[]): void {
    const config = join(this.directory, `${node}.toml`);
    writeFileSync(config, this.#config(node));
    const log = openSync(join(this.directory, `${node}.log`), "a");
    const command = ["server", "--config", config, ...this.#flags, ...flags];
    const child = spawn(DROVER, command, { env: this.#env, stdio: ["ignore", log, log] });
    closeSync(log);
    this.nodes[node] = child;
    // A test that times out disposes of nothing.
    const kill = (): boolean => child.kill("SIGKILL");
    process.setMaxListeners(0).once("exit", kill);
    child.once("exit", () => process.off("exit", kill));
  }

  async kill(node: number, signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    const child = this.nodes[node]!;
    if (child.kill(signal)) await once(child, "exit");
  }

  /** The index of the node that leads group 1. */
  async leader(): Promise<number> {
    const list = async (): Promise<{ groups: { leader?: number }[] }> =>
      JSON.parse(await this.cli("group", "list", "--json"));
    return (await waitFor(async () => (await list()).groups[0]?.leader)) - 1;
  }

  connect(options: ConnectOptions = {}, endpoints: string | string[] = this.endpoints): Promise<Client> {
    return connect(endpoints, { timeoutMs: TIMEOUT_MS, certsDir: this.certsDir, ...options });
  }

  spawn(...words: string[]): ReturnType<typeof run> {
    const command = [`--endpoints=${this.endpoints.join()}`, `--timeout=${TIMEOUT_MS}ms`, ...words];
    return run(DROVER, command, { env: this.#env });
  }

  async cli(...words: string[]): Promise<string> {
    return (await this.spawn(...words)).stdout.toString().trim();
  }

  async #writeBothGroups(endpoint: string): Promise<void> {
    await using db = await this.connect({}, endpoint);
    // The TTL needs cluster version 0.9.
    await db.transaction((txn) => ["a", "z"].forEach((key) => txn.increment(key, 1, { ttlMs: 3_600_000 })));
    await db.transaction((txn) => ["a", "z"].forEach((key) => txn.delete(key)));
  }

  #config(node: number): string {
    const admin = (index: number): string => `${this.host}:${9500 + index}`;
    const ids = this.endpoints.map((_, index) => index + 1);
    const nodes = this.endpoints.map(
      (grpc, index) => `{id = ${index + 1}, grpc = "${grpc}", admin = "${admin(index)}"}`,
    );
    const groups = [1, 2, 3].map((group) => `{id = ${group}, replicas = [${ids.join()}]}`);
    return `
      node.id = ${node + 1}
      node.data_dir = "${join(this.directory, String(node))}"
      node.grpc_listen = "${this.endpoints[node]}"
      node.admin_listen = "${admin(node)}"
      disk.reserve_bytes = 0
      cluster.id = "${this.id}"
      bootstrap.nodes = [${nodes.join()}]
      bootstrap.groups = [${groups.join()}]
      bootstrap.routes = [{start = "", end = "m", group = 2}, {start = "m", group = 3}]
    `;
  }
}
