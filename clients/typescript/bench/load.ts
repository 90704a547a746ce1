// The load generator of `scripts/bench clients`. It prints a report as JSON.
//
//   node load.ts drover|etcd fill|get|put ENDPOINTS KEYS VALUE_BYTES CLIENTS SECONDS
import { randomBytes, randomInt } from "node:crypto";
import { connect } from "drover-client";
import etcd3 from "etcd3";

interface Store extends AsyncDisposable {
  get(key: string): Promise<Buffer | null>;
  put(key: string, value: Buffer): Promise<unknown>;
}

/** The share of a run before the measured part, in which the code is compiled and the leaders are found. */
const WARM_UP = 0.25;

function openEtcd(hosts: string[]): Store {
  const client = new etcd3.Etcd3({ hosts });
  return {
    get: (key) => client.get(key).buffer(),
    put: (key, value) => client.put(key).value(value).exec(),
    [Symbol.asyncDispose]: async () => client.close(),
  };
}

const [system, workload, endpoints = "", ...numbers] = process.argv.slice(2);
const [keys = 0, valueBytes = 0, clients = 0, seconds = 0] = numbers.map(Number);
const names = Array.from({ length: keys }, (_, index) => `bench/${String(index).padStart(12, "0")}`);
const values = Array.from({ length: 1024 }, () => randomBytes(valueBytes));
const pick = <T>(list: T[]): T => list[randomInt(list.length)]!;

await using store: Store = system === "etcd" ? openEtcd(endpoints.split(",")) : await connect(endpoints);

async function fill(): Promise<void> {
  for (let key; (key = names.pop());) await store.put(key, pick(values));
}

const measuredFrom = performance.now() + WARM_UP * seconds * 1000;
const measuredUntil = measuredFrom + seconds * 1000;
const latenciesMs: number[] = [];

async function measure(): Promise<void> {
  for (let began = performance.now(); began < measuredUntil;) {
    if (workload === "put") await store.put(pick(names), pick(values));
    else if (!(await store.get(pick(names)))) throw new Error("a key is missing");
    const ended = performance.now();
    if (ended >= measuredFrom && ended < measuredUntil) latenciesMs.push(ended - began);
    began = ended;
  }
}

await Promise.all(Array.from({ length: clients }, workload === "fill" ? fill : measure));
const count = latenciesMs.length;
const p99Ms = Float64Array.from(latenciesMs).sort()[Math.floor(0.99 * count)];
console.log(JSON.stringify({ count, per_second: count / seconds, p99_ms: p99Ms }));
