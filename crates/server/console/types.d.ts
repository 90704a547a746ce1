// The parts of /openapi.json that the console reads, and the types that its modules share. Not embedded.

type Child = View | string | number | false | null | undefined | Child[];
type Attributes = Record<string, string | number | boolean | undefined | Styles | ((event: any) => unknown)>;
type Styles = Record<string, string | number>;
type View = { tag: string; attributes: Attributes; children: (View | string)[] };
type Column<T> = [title: string, cell: (row: T) => Child, className?: string];

type Session = { user: string | null; may_operate: boolean; may_administer: boolean };
type Status = {
  cluster_id: string;
  node_id: number;
  verdict: string;
  problems: { message: string; fix: string }[];
  warnings: string[];
  nodes: NodeStatus[];
};
type NodeStatus = { node_id: number; grpc_address: string; error: string | null; report: NodeReport | null };
type NodeReport = {
  zone: string | null;
  version: string;
  uptime_ms: number;
  disk_used_bytes: number;
  disk_free_bytes: number;
  disk_full: boolean;
  disk_stalled: boolean;
  stopping: boolean;
  replicas: { group_id: number; role: string; error: string | null }[];
};
type RegisteredNode = { node_id: number; draining: boolean; decommissioning: boolean };
type Group = {
  group_id: number;
  leader: number | null;
  state: string;
  pinned: boolean;
  replicas: { node_id: number; state: string }[];
};
type Tries = { attempts: number; last_attempt_unix_ms: number | null; last_error: string | null };
type Served = { protocol: string; state: string; history_ms: number };
type Keyspace = {
  keyspace_id: number;
  name: string;
  state: string;
  prefix: string | null;
  legacy: string | null;
  served: Served | null;
  route_prefix: string | null;
  approximate_bytes: number | null;
  cursor: string | null;
  rows: number;
  holds_gc: boolean;
  stalled: boolean;
  tries: Tries;
};
type Keyspaces = { adopt: boolean; keyspaces: Keyspace[]; bootstrap: { state: string; tries: Tries } };
type KeyRange = { start: string; end: string | null };
type Route = KeyRange & { route_id: number; group_id: number };
type Routes = { version: number; routes: Route[]; next: string | null };
type HotRange = {
  route: Route;
  recent_load: number | null;
  bytes: number | null;
  hot_key: string | null;
  split_key: string | null;
};
type HotRanges = { ranges: HotRange[]; groups: { group_id: number; load: number | null; bytes: number | null }[] };
type Requests = { per_second: number; p50_ms: number | null; p99_ms: number | null };
type TrafficPoint = { at_unix_ms: number; nodes: number; errors_per_second: number; reads: Requests; writes: Requests };
type Traffic = { interval_ms: number; silent_nodes: number[]; points: TrafficPoint[] };
type Job = KeyRange & {
  job_id: number;
  phase: string;
  paused: boolean;
  handed_over: boolean;
  source_group: number;
  target_group: number;
  max_pause_ms: number;
  max_bytes_per_second: string;
  actor: string;
  created_unix_ms: number;
  changed_unix_ms: number;
  failure: string | null;
  pauses: { fence: number; write_us: number; read_us: number; approximate: boolean }[];
  progress: {
    waits_for: string | null;
    bytes_copied: number;
    bytes_total: number;
    bytes_per_second: number;
    projected_pause_ms: number;
    eta_ms: number | null;
  } | null;
};
type Jobs = { jobs: Job[]; next_page_token: string | null };
type MovePlan = {
  refusal: { message: string } | null;
  approximate_bytes: number | null;
  keys: number | null;
  copy_ms: number | null;
  likely_copy_ms: number | null;
  target_nodes: { node_id: number; available_bytes: number | null }[];
};
type Policy = { mode: string; summary: string; settings: { name: string; value: string; description: string }[] };
type Plan = {
  actions: { rule: string; action: string; reason: string }[];
  blocked: { rule: string; subject: string; reason: string }[];
};
type AuditEvent = { seq: number; at_unix_ms: number; actor: string; action: string; subject: string; details: string };
