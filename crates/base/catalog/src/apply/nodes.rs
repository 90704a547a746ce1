//! Node registry commands.

use drover_guards::{self as guards, Guard};
use drover_types::{NodeId, StoreId};

use super::{AuditNote, Decision, Evaluator, MAX_ID, PendingReply};
use crate::row::CatalogRow;
use crate::{
    CatalogChange, CatalogRefusal, CatalogReply, Heartbeat, NodeEntry, Presence, RegisterNode, RemovedNode, RowKey,
    Version,
};

impl Evaluator<'_> {
    pub(super) fn register(&self, request: &RegisterNode) -> Result<Decision, CatalogRefusal> {
        self.check_version(request.version)?;
        let id = self.assign_node_id(request)?;
        self.check_address(id, [&request.address, &request.admin_address])?;
        let before = self.contents.nodes.get(&id);
        let presence = Presence {
            store: request.store,
            version: request.version,
            capabilities: request.capabilities.clone(),
            renewed: self.now,
            serving_since: None,
        };
        let entry = NodeEntry {
            id,
            address: request.address.clone(),
            admin_address: request.admin_address.clone(),
            draining: before.is_some_and(|entry| entry.draining),
            presence: Some(presence),
        };
        let details = format!("version {} at {}, data directory {}", request.version, request.address, request.store);
        let note = AuditNote { action: "register-node", subject: format!("node {id}"), details };
        let mut plan = self.plan(PendingReply::Registered(id), Some(note));
        plan.meta.next_node = plan.meta.next_node.max(NodeId(id.0 + 1));
        plan.put(CatalogRow::Node(entry)).decided()
    }

    /// Picks a registering node's id: the requested one, the one registered for its data directory, or the next free
    /// one.
    fn assign_node_id(&self, request: &RegisterNode) -> Result<NodeId, CatalogRefusal> {
        let contents = self.contents;
        let has_store = |entry: &&NodeEntry| entry.presence.as_ref().is_some_and(|p| p.store == request.store);
        let owner = contents.nodes.values().find(has_store).map(|entry| entry.id);
        if let Some(gone) = contents.removed.values().find(|node| node.store == Some(request.store)) {
            return Err(CatalogRefusal::NodeRemoved { node: gone.id });
        }
        let Some(id) = request.node else { return Ok(owner.unwrap_or(contents.meta.next_node)) };
        if !contents.nodes.contains_key(&id) && !(1..MAX_ID).contains(&id.0) {
            let why = format!("{id} is not a valid node id: ids start at 1; omit the id to have one allocated");
            return Err(CatalogRefusal::BadNode { why });
        }
        if contents.removed.contains_key(&id) {
            return Err(CatalogRefusal::NodeRemoved { node: id });
        }
        if let Some(registered) = contents.nodes.get(&id).and_then(|entry| entry.presence.as_ref()) {
            Self::check_store(id, registered.store, request.store)?;
        }
        match owner {
            Some(node) if node != id => Err(CatalogRefusal::StoreTaken { store: request.store, node }),
            Some(_) | None => Ok(id),
        }
    }

    pub(super) fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<Decision, CatalogRefusal> {
        let entry = self.node(heartbeat.node)?;
        let before = entry.presence.as_ref().ok_or(CatalogRefusal::NotRegistered { node: heartbeat.node })?;
        Self::check_store(heartbeat.node, before.store, heartbeat.store)?;
        self.check_version(heartbeat.version)?;
        let live = entry.live(self.now, &self.contents.meta.settings).is_some();
        if !live {
            self.check_address(heartbeat.node, [&entry.address, &entry.admin_address])?;
        }
        let uninterrupted = live && before.version == heartbeat.version;
        let since = before.serving_since.filter(|_| uninterrupted).unwrap_or(self.now);
        let presence = Presence {
            store: heartbeat.store,
            version: heartbeat.version,
            capabilities: heartbeat.capabilities.clone(),
            renewed: self.now,
            serving_since: heartbeat.serving.then_some(since),
        };
        let same = live && *before == Presence { renewed: before.renewed, ..presence.clone() };
        let entry = NodeEntry { presence: Some(presence), ..entry.clone() };
        let mut plan = self.plan(PendingReply::Heard, None);
        plan.visible = !same;
        plan.put(CatalogRow::Node(entry)).decided()
    }

    pub(super) fn drain(&self, node: NodeId, on: bool) -> Result<Decision, CatalogRefusal> {
        let entry = self.node(node)?;
        let changed = entry.draining != on;
        let details = match (on, changed) {
            (true, true) => "drains",
            (true, false) => "was draining already",
            (false, true) => "no longer drains",
            (false, false) => "was not draining",
        };
        let note = AuditNote { action: "drain-node", subject: format!("node {node}"), details: details.to_owned() };
        let plan = self.plan(PendingReply::Ready(CatalogReply::Drain { node, on, changed }), Some(note));
        plan.put(CatalogRow::Node(NodeEntry { draining: on, ..entry.clone() })).decided()
    }

    pub(super) fn remove_node(&self, node: NodeId) -> Result<Decision, CatalogRefusal> {
        let entry = self.node(node)?;
        let holds = self.contents.groups.values().filter(|group| group.replicas.contains_key(&node));
        let groups: std::collections::BTreeSet<_> = holds.map(|group| group.id).collect();
        if !groups.is_empty() {
            return Err(CatalogRefusal::NodeInUse { node, groups });
        }
        let store = entry.presence.as_ref().map(|presence| presence.store);
        let details = store.map_or("never registered".to_owned(), |store| format!("data directory {store}"));
        let note = AuditNote { action: "remove-node", subject: format!("node {node}"), details };
        let mut plan = self.plan(PendingReply::Ready(CatalogReply::Removed { node }), Some(note));
        plan.rows.push(CatalogChange::Delete(RowKey::Node(node)));
        if self.contents.placement.decommissioning.contains(&node) {
            plan.rows.push(CatalogChange::Delete(RowKey::Decommission(node)));
        }
        plan.put(CatalogRow::RemovedNode(RemovedNode { id: node, store, at: self.now })).decided()
    }

    fn check_version(&self, version: Version) -> Result<(), CatalogRefusal> {
        let high_water = self.contents.meta.high_water;
        match version >= high_water || !guards::on(Guard::HighWaterMark) {
            true => Ok(()),
            false => Err(CatalogRefusal::VersionTooLow { version, high_water }),
        }
    }

    fn check_store(node: NodeId, registered: StoreId, store: StoreId) -> Result<(), CatalogRefusal> {
        if registered == store { Ok(()) } else { Err(CatalogRefusal::OtherStore { node, registered, store }) }
    }

    /// Refuses addresses of another node that is live or has yet to register.
    fn check_address(&self, node: NodeId, addresses: [&str; 2]) -> Result<(), CatalogRefusal> {
        let settings = &self.contents.meta.settings;
        let others = self.contents.nodes.values().filter(|other| other.id != node);
        let mut holders = others.filter(|other| other.holds_addresses(self.now, settings));
        match holders.find_map(|other| Some((other.shares_address(addresses)?, other.id))) {
            Some((address, node)) => Err(CatalogRefusal::AddressTaken { address: address.to_owned(), node }),
            None => Ok(()),
        }
    }
}
