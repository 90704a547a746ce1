//! Entries of the node registry.

use std::collections::BTreeSet;

use drover_types::{NodeId, PhysicalMs, StoreId};

use crate::ports::MAX_PORT_BYTES;
use crate::{AdvertisedPort, CatalogRefusal, CatalogSettings, Version};

/// Maximum number of capabilities per node.
pub const MAX_CAPABILITIES: usize = 64;
/// Maximum length of a capability name.
pub const MAX_CAPABILITY_BYTES: usize = 64;
/// Maximum length of an address.
pub const MAX_ADDRESS_BYTES: usize = 256;

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEntry {
    /// The node id.
    pub id: NodeId,
    /// The address for clients and other nodes.
    pub address: String,
    /// The address for health checks and metrics. May be empty.
    pub admin_address: String,
    /// Whether the node is draining and so gets no new replicas.
    pub draining: bool,
    /// The node's reported state. `None` for a bootstrap node that never registered.
    pub presence: Option<Presence>,
}

/// The state that a node reports in its registration and heartbeats.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Presence {
    /// The id of the node's data directory.
    pub store: StoreId,
    /// The version of the node's build.
    pub version: Version,
    /// The capabilities of the node's build, and its [ports](Presence::ports).
    pub capabilities: BTreeSet<String>,
    /// The time of the last registration or heartbeat.
    pub renewed: PhysicalMs,
    /// The time since which the node has served continuously at this version.
    pub serving_since: Option<PhysicalMs>,
}

/// The tombstone of a removed node. Its id and data directory can never be reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemovedNode {
    /// The node id.
    pub id: NodeId,
    /// The id of the node's data directory, if it ever registered.
    pub store: Option<StoreId>,
    /// The time of removal.
    pub at: PhysicalMs,
}

impl NodeEntry {
    /// The node's reported state, if its TTL has not expired.
    pub fn live(&self, now: PhysicalMs, settings: &CatalogSettings) -> Option<&Presence> {
        self.presence.as_ref().filter(|presence| now < presence.renewed.saturating_add_ms(settings.node_ttl_ms))
    }

    /// Whether the node listed `capability` in its latest report.
    pub(crate) fn has_capability(&self, capability: &str) -> bool {
        self.presence.as_ref().is_some_and(|presence| presence.capabilities.contains(capability))
    }

    /// Whether the node's addresses are reserved, because it is live or has yet to register.
    pub(crate) fn holds_addresses(&self, now: PhysicalMs, settings: &CatalogSettings) -> bool {
        self.presence.is_none() || self.live(now, settings).is_some()
    }

    /// The first of `addresses` that is an address of this node.
    pub(crate) fn shares_address<'a>(&self, addresses: [&'a str; 2]) -> Option<&'a str> {
        addresses.into_iter().find(|a| !a.is_empty() && (*a == self.address || *a == self.admin_address))
    }
}

/// Validates the number, length and characters of capability names.
pub(crate) fn check_capabilities(capabilities: &BTreeSet<String>, allows_ports: bool) -> Result<(), CatalogRefusal> {
    let refuse = |why| Err(CatalogRefusal::Capabilities { why });
    if capabilities.len() > MAX_CAPABILITIES {
        return refuse(format!("there are {}; at most {MAX_CAPABILITIES} are allowed", capabilities.len()));
    }
    for name in capabilities {
        let is_port = allows_ports && AdvertisedPort::parse(name).is_some();
        let most = if is_port { MAX_PORT_BYTES } else { MAX_CAPABILITY_BYTES };
        if name.is_empty() || name.len() > most {
            return refuse(format!("a name has {} bytes; 1 to {most} are allowed", name.len()));
        }
        if !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return refuse(format!("{name:?} must contain only printable ASCII without spaces"));
        }
    }
    Ok(())
}

/// Validates a node's addresses.
pub(crate) fn check_addresses(address: &str, admin_address: &str) -> Result<(), CatalogRefusal> {
    for (what, text, least) in [("address", address, 1), ("admin address", admin_address, 0)] {
        if !(least..=MAX_ADDRESS_BYTES).contains(&text.len()) {
            let why = format!("the {what} has {} bytes; {least} to {MAX_ADDRESS_BYTES} are allowed", text.len());
            return Err(CatalogRefusal::BadNode { why });
        }
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            let why = format!("the {what} {text:?} must contain only printable ASCII without spaces");
            return Err(CatalogRefusal::BadNode { why });
        }
    }
    if address == admin_address {
        return Err(CatalogRefusal::BadNode { why: format!("{address} is both the address and the admin address") });
    }
    Ok(())
}
