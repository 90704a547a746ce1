// The parts of /openapi.json that the console reads, and the types that its modules share. Not embedded.

type Child = View | string | number | false | null | undefined | Child[];
type Attributes = Record<string, string | number | boolean | undefined | Styles | ((event: any) => unknown)>;
type Styles = Record<string, string | number>;
type View = { tag: string; attributes: Attributes; children: (View | string)[] };
type Figure = number | null | undefined;
type Column<T> = [title: string, cell: (row: T) => Child, className?: string];
/** The fields of a form, by name. */
type Entered = Record<string, string>;

type Session = {
  user: string | null;
  may_monitor: boolean;
  may_operate: boolean;
  may_administer: boolean;
  cluster_id: string;
  grpc_address: string;
};
type Status = {
  cluster_id: string;
  node_id: number;
  verdict: string;
  problems: { message: string; fix: string }[];
  warnings: string[];
  refusals: string[];
  survives: { summary: string } | null;
  feeds: Feed[] | null;
  /** The console adds this, and keeps it while the feeds cannot be read. */
  lastFeeds?: { feeds: Feed[]; seenAt: number };
  healing: { down_nodes: { node_id: number; replace_in_ms: number | null }[]; under_replicated: Repair[] };
  nodes: NodeStatus[];
};
type Feed = {
  name: string;
  owner: string | null;
  keyspace: string | null;
  lag_seconds: number;
  breaks_in_seconds: number | null;
  initial: boolean;
  overdue: boolean;
  broken: string | null;
};
type LastBackup = { label: string; age_seconds: number; overdue: boolean; partial: boolean | null };
/** `seenAt` is when a majority last confirmed them, if it has since the page opened. */
type Backups = { repositories: LastBackup[]; seenAt?: number; isStale?: true };
type Standby = {
  state: string;
  backup: string | null;
  backup_time: string | null;
  consistent_at: string | null;
  lag_seconds: number | null;
  overdue: boolean;
  failure?: string;
};
type Repair = {
  group_id: number;
  live_voters: number;
  voters: number;
  state: string;
  detail: string;
  copied_bytes: number | null;
  total_bytes: number | null;
};
type NodeStatus = {
  node_id: number;
  grpc_address: string;
  error: string | null;
  report: NodeReport | null;
  /** The console adds this, and keeps it when the reports stop. */
  lastCertificate?: Certificate & { seenAt: number };
};
type Certificate = { file: string; remaining_ms: number; due: boolean };
type NodeReport = {
  admin_address: string;
  zone: string | null;
  version: string;
  uptime_ms: number;
  disk_used_bytes: number;
  disk_free_bytes: number;
  disk_reserve_bytes: number;
  disk_full: boolean;
  disk_stalled: boolean;
  stopping: boolean;
  ports: PortStatus[];
  next_certificate: Certificate | null;
  resources: Record<`cpu_${"used" | "limit"}_millicores` | `memory_${"used" | "limit"}_bytes`, number | null> | null;
  replicas: {
    group_id: number;
    role: string;
    term: number;
    leader: number | null;
    committed_index: number;
    applied_index: number;
    state_bytes: number;
    verified_unix_ms: number | null;
    error: string | null;
  }[];
};
type PortStatus = {
  protocol: string;
  keyspace: string;
  url: string | null;
  state: string;
  recent_requests: number;
  recent_server_errors: number;
  recent_slow_requests: number;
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
type Served = { protocol: string; encodes_names: boolean; state: string; history_ms: number };
type Keyspace = {
  keyspace_id: number;
  name: string;
  state: string;
  prefix: string | null;
  legacy: string | null;
  served: Served | null;
  quota: { bytes: number; used_bytes: number | null; exceeded: boolean } | null;
  route_prefix: string | null;
  row_bytes: number | null;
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
type PortTraffic = Requests & { protocol: string; client_errors_per_second: number; server_errors_per_second: number };
type TrafficPoint = {
  at_unix_ms: number;
  nodes: number;
  errors_per_second: number;
  reads: Requests;
  writes: Requests;
  ports: PortTraffic[];
};
type Traffic = { interval_ms: number; silent_nodes: number[]; points: TrafficPoint[] };
type Gathered = { unanswered: { node_id: number; reason: string }[] };
type ClientLoad = {
  user: string | null;
  port: string;
  node_ids: number[];
  connections: number;
  requests_per_second: number;
  client_errors: number;
  server_errors: number;
  slow: number;
  mean_duration_us: number | null;
};
type Clients = Gathered & { clients: ClientLoad[] };
type SlowCommand = Record<"user" | "client_address" | "client_name" | "keyspace" | "key", string | null> & {
  node_id: number;
  at_unix_ms: number;
  protocol: string;
  command: string;
  key_hidden: boolean;
  result: string;
  duration_us: number;
  phases: { name: string; duration_us: number }[];
  attempts: number;
  pipelined: number;
};
type SlowLog = Gathered & { commands: SlowCommand[] };
type Job = KeyRange & {
  job_id: number;
  phase: string;
  paused: boolean;
  handed_over: boolean;
  linked: boolean;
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
  row_bytes: number | null;
  keys: number | null;
  copy_ms: number | null;
  likely_copy_ms: number | null;
  target_nodes: { node_id: number; available_bytes: number | null }[];
};
type Policy = { mode: string; summary: string; settings: { name: string; value: string; description: string }[] };
type Plan = {
  paused: boolean;
  actions: { rule: string; action: string; reason: string }[];
  blocked: { rule: string; subject: string; reason: string }[];
};
type AuditEvent = {
  seq: number;
  at_unix_ms: number;
  actor: string;
  action: string;
  subject: string;
  details: string;
  steps?: AuditEvent[];
};
/** `newest` is the number of the last stored event. */
type AuditLog = { events: AuditEvent[]; newest?: number };
type Grants = {
  name: string;
  protocol: string | null;
  separator: string;
  has_objects: boolean;
  has_items: boolean;
  readable: KeyRange[];
  writable: KeyRange[];
};
type Value = { value?: string; value_hex?: string };
type Version = Value & {
  key: string;
  commit_ts: string;
  expire_at: string | null;
  deleted?: boolean;
};
type Listing = { folders: string[]; keys: Version[]; next: string | null };
type KeyHistory = { versions: Version[]; next: string | null };
type ObjectAttribute = { name: string; value: string };
type StoredObject = {
  name: string;
  kind: string;
  length: number | null;
  expire_at: string | null;
  attributes: ObjectAttribute[];
};
type ObjectEntry = Value & { key: string; attributes: ObjectAttribute[] };
type ObjectPage = { at: string; cursor: string | null };
type ObjectList = ObjectPage & { objects: StoredObject[] };
type ObjectContent = ObjectPage & { object: StoredObject | null; entries: ObjectEntry[] };
type ObjectVersion = Value & { commit_ts: string; at: string; object: StoredObject | null };
type ObjectHistory = { versions: ObjectVersion[]; next: string | null };
/** The keyspace that the key browser shows. A served one may be shown at an earlier time, or as its stored rows. */
type Place = { grants: Grants; separator: string; at?: string; rows?: boolean };
/** A key's value, if it has one, at a time on the cluster's clock. That clock is `aheadMs` ahead of the browser's. */
type Reading = { version?: Version; now: number; aheadMs: number };
/** Without a reading, the user chooses the key. */
type EditTarget = { place: Place; key: string; reading?: Reading; done?: () => void };
