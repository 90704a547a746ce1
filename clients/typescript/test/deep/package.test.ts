import assert from "node:assert/strict";
import { cpSync, mkdirSync, mkdtempDisposableSync, realpathSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Cluster, run } from "../cluster.ts";

const PACKAGE = join(import.meta.dirname, "../..");
const MODULES = realpathSync(join(PACKAGE, "node_modules"));

test("the packed client runs and has types outside the checkout", async () => {
  using scratch = mkdtempDisposableSync(join(tmpdir(), "drover-package-"));
  // Packing builds, so it needs a copy: other tests are using this build.
  const source = join(scratch.path, "checkout/clients/typescript");
  cpSync(PACKAGE, source, { recursive: true, filter: (path) => !/\/(dist|generated|node_modules)$/.test(path) });
  symlinkSync(MODULES, join(source, "node_modules"));
  symlinkSync(realpathSync(join(PACKAGE, "../../proto")), join(source, "../../proto"));
  const cwd = join(scratch.path, "application");
  mkdirSync(cwd);
  const pack = async (directory: string, ...flags: string[]): Promise<string> =>
    `./${(await run("npm", ["pack", "--silent", directory, ...flags], { cwd })).stdout.trim()}`;
  const client = await pack(source);
  rmSync(join(scratch.path, "checkout"), { recursive: true });

  // With its one dependency at hand, the installation needs no registry.
  const protobuf = await pack(join(MODULES, "@bufbuild/protobuf"), "--ignore-scripts");
  writeFileSync(join(cwd, "package.json"), JSON.stringify({ type: "module" }));
  await run("npm", ["install", "--offline", client, protobuf], { cwd });
  for (const example of ["transfer.ts", "feed.ts"]) cpSync(join(PACKAGE, "examples", example), join(cwd, example));
  const types = ["--types", "node", "--typeRoots", join(MODULES, "@types")];
  const strict = ["--noEmit", "--strict", "--module", "nodenext", "--target", "esnext", "--lib", "esnext"];
  await run(join(MODULES, ".bin/tsc"), [...strict, ...types, "transfer.ts", "feed.ts"], { cwd });

  await using cluster = await Cluster.start();
  await cluster.cli("put", "alice", "15");
  await run(process.execPath, ["transfer.ts", "alice", "bob", ...cluster.endpoints], { cwd });
  await assert.rejects(run(process.execPath, ["transfer.ts", "alice", "bob", ...cluster.endpoints], { cwd }), /funds/);
  assert.equal(await cluster.cli("scan"), "alice\t5\nbob\t10");
  assert(client.includes((await cluster.cli("--version")).split(" ")[1]!), "the versions differ");
});
