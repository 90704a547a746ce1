//! Nodes, replicas and groups.

use drover_wire::proto::v1;
use serde::Serialize;
use utoipa::ToSchema;

use super::{present, variant};

#[derive(Debug, Serialize, ToSchema)]
pub struct NodeReport {
    admin_address: String,
    zone: Option<String>,
    version: String,
    uptime_ms: u64,
    disk_used_bytes: u64,
    disk_free_bytes: u64,
    /// The free space that the node needs in order to accept writes.
    disk_reserve_bytes: u64,
    disk_full: bool,
    disk_stalled: bool,
    stopping: bool,
    resources: Option<Resources>,
    /// One for each protocol of the optional ports.
    ports: Vec<PortStatus>,
    replicas: Vec<ReplicaStatus>,
    /// The first of the node's certificates and CAs to expire. Null without TLS.
    next_certificate: Option<CertificateExpiry>,
}

#[derive(Debug, Serialize, ToSchema)]
struct CertificateExpiry {
    /// `node.crt`, `ca.crt` or `tls.public_cert`.
    file: String,
    /// Zero or less once it has expired.
    remaining_ms: i64,
    /// Whether the node warns of it.
    due: bool,
}

impl From<&v1::NodeStatus> for NodeReport {
    fn from(node: &v1::NodeStatus) -> Self {
        Self {
            admin_address: node.admin_address.clone(),
            zone: present(node.zone.clone()),
            version: node.version.clone(),
            uptime_ms: node.uptime_ms,
            disk_used_bytes: node.disk_used_bytes,
            disk_free_bytes: node.disk_free_bytes,
            disk_reserve_bytes: node.disk_reserve_bytes,
            disk_full: node.disk_full,
            disk_stalled: node.disk_stalled,
            stopping: node.draining,
            resources: node.resources.map(Resources::from),
            ports: node.ports.iter().map(PortStatus::from).collect(),
            replicas: node.replicas.iter().map(ReplicaStatus::from).collect(),
            next_certificate: node.next_certificate.as_ref().map(|next| CertificateExpiry {
                file: next.file.clone(),
                remaining_ms: next.remaining_ms,
                due: next.is_due,
            }),
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub struct ReplicaStatus {
    group_id: u64,
    /// `leader`, `follower`, `candidate`, `learner`, `stopped`, or `unspecified` while the replica starts.
    role: String,
    term: u64,
    leader: Option<u64>,
    committed_index: u64,
    applied_index: u64,
    state_bytes: u64,
    /// When the replica's files were last verified.
    verified_unix_ms: Option<u64>,
    error: Option<String>,
}

impl From<&v1::ReplicaStatus> for ReplicaStatus {
    fn from(replica: &v1::ReplicaStatus) -> Self {
        Self {
            group_id: replica.group_id,
            role: variant(replica.role().as_str_name()),
            term: replica.term,
            leader: present(replica.leader),
            committed_index: replica.committed_index,
            applied_index: replica.applied_index,
            state_bytes: replica.state_bytes,
            verified_unix_ms: present(replica.verified_unix_ms),
            error: present(replica.error.clone()),
        }
    }
}

/// One protocol on an optional port of a node.
#[derive(Debug, Serialize, ToSchema)]
struct PortStatus {
    port: String,
    protocol: String,
    keyspace: String,
    /// Null if the port is missing.
    url: Option<String>,
    /// `ready`, `unready`, `waiting`, `importing`, `detached`, `foreign` or `missing`.
    state: String,
    /// The commands that ended in the last 30 seconds.
    recent_requests: u64,
    /// Those that failed through no fault of their clients.
    recent_server_errors: u64,
    /// Those that took over 0.8 seconds.
    recent_slow_requests: u64,
}

impl From<&v1::PortStatus> for PortStatus {
    fn from(port: &v1::PortStatus) -> Self {
        Self {
            port: port.port.clone(),
            protocol: port.protocol.clone(),
            keyspace: port.keyspace.clone(),
            url: present(port.url.clone()),
            state: variant(port.state().as_str_name()),
            recent_requests: port.recent_requests,
            recent_server_errors: port.recent_server_errors,
            recent_slow_requests: port.recent_slow_requests,
        }
    }
}

/// The CPU and memory of a node's process.
#[derive(Debug, Serialize, ToSchema)]
struct Resources {
    /// The average of the last seconds, in thousandths of a core. Null just after the start.
    cpu_used_millicores: Option<u64>,
    cpu_limit_millicores: Option<u64>,
    /// Resident memory.
    memory_used_bytes: Option<u64>,
    /// The limit of the cgroup, or the machine's memory.
    memory_limit_bytes: Option<u64>,
}

impl From<v1::NodeResources> for Resources {
    fn from(resources: v1::NodeResources) -> Self {
        Self {
            cpu_used_millicores: resources.cpu_used_millicores,
            cpu_limit_millicores: present(resources.cpu_limit_millicores),
            memory_used_bytes: present(resources.memory_used_bytes),
            memory_limit_bytes: present(resources.memory_limit_bytes),
        }
    }
}

/// The `state` field of a group.
pub fn group_state(group: &v1::GroupInfo) -> &'static str {
    match group {
        v1::GroupInfo { creating: true, .. } => "creating",
        v1::GroupInfo { retiring: true, .. } => "retiring",
        _ => "active",
    }
}
