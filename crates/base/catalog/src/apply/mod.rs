//! Applies commands: a pure function from a catalog and a command to a new catalog, a reply and the rows to write.
//!
//! An [`Evaluator`] first checks the command without side effects. It returns a refusal, a reply that needs no change,
//! or a [`Plan`]. Executing a plan cannot fail, so a refusal never changes anything.

mod access;
mod audit;
mod backups;
mod bootstrap;
mod compat;
mod feeds;
mod grants;
mod groups;
mod holds;
mod jobs;
mod keyspaces;
mod lineage;
mod merge;
mod nodes;
mod placement;
mod planned;
mod routes;
mod served;
mod standby;
mod stop;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;

use drover_guards::{self as guards, Guard};
use drover_types::{NodeId, PhysicalMs};

use crate::catalog::{Catalog, Contents};
use crate::row::{AuditEvent, CatalogRow, Meta, RequestRecord};
use crate::{
    CatalogChange, CatalogCommand, CatalogCommandKind as Kind, CatalogRefusal, CatalogReply, CompatOutcome, Hold,
    NodeEntry, Planned, RouteMap, RowKey, Version, fingerprint,
};

/// Exclusive upper bound on ids chosen by a command, so that counters never overflow.
const MAX_ID: u64 = 1 << 48;

/// The result of evaluating an accepted command.
enum Decision {
    /// The command already applied, or is a no-op.
    Nothing(CatalogReply),
    /// The command changes the catalog.
    Execute(Box<Plan>),
}

/// The changes that a command will make.
struct Plan {
    /// The catalog of a new cluster.
    created: Option<Contents>,
    /// The next map, if routes change.
    routes: Option<RouteMap>,
    /// Counters and clock after the command.
    meta: Meta,
    /// Rows that change.
    rows: Vec<CatalogChange>,
    /// The audit event to record, if any.
    note: Option<AuditNote>,
    /// Whether the change is observable, and so increments the revision.
    visible: bool,
    pending_reply: PendingReply,
}

/// An audit event without its time and actor. The text is replicated state: it must not change between releases.
struct AuditNote {
    action: &'static str,
    subject: String,
    details: String,
}

/// A reply that may depend on the state after the plan executes.
enum PendingReply {
    Ready(CatalogReply),
    Registered(NodeId),
    Heard,
    Compat(CompatOutcome),
}

/// Evaluates commands against a catalog at a fixed time.
struct Evaluator<'a> {
    contents: &'a Contents,
    actor: &'a str,
    now: PhysicalMs,
    /// Set if the command comes from the planner rather than from an operator or a node.
    planned: Option<&'a Planned>,
}

impl Catalog {
    /// Applies a logged command atomically. Returns the reply and the rows to write.
    ///
    /// A retry with a known request id gets the original reply.
    ///
    /// # Errors
    /// The reason for refusing the command. The catalog is unchanged.
    pub fn apply(&mut self, command: &CatalogCommand) -> Result<(CatalogReply, Vec<CatalogChange>), CatalogRefusal> {
        let done = match self.decide(command)? {
            Decision::Nothing(reply) => (reply, Vec::new()),
            Decision::Execute(plan) => self.execute(command, *plan),
        };
        debug_assert_eq!(self.validate(), Ok(()), "after {command:?}");
        Ok(done)
    }

    /// Returns the reply that [`Catalog::apply`] would give now, and whether it would change anything. The flag is
    /// false if the command already applied or is a no-op.
    ///
    /// # Errors
    /// The refusal that `apply` would return.
    pub fn dry_run(&self, command: &CatalogCommand) -> Result<(CatalogReply, bool), CatalogRefusal> {
        let (reply, changes) = self.clone().apply(command)?;
        Ok((reply, !changes.is_empty()))
    }

    /// Checks that every build that may read the log understands a command. The leader calls this before proposing.
    ///
    /// # Errors
    /// If the cluster version is too low, or not known yet.
    pub fn check_loggable(&self, command: &CatalogCommand) -> Result<(), CatalogRefusal> {
        match &self.contents {
            Some(contents) => contents.check_cluster_version(command.required_version()),
            None if command.required_version().is_none() || matches!(command.kind, Kind::Found { .. }) => Ok(()),
            None => Err(CatalogRefusal::NotBootstrapped),
        }
    }

    fn decide(&self, command: &CatalogCommand) -> Result<Decision, CatalogRefusal> {
        command.check()?;
        let Some(contents) = &self.contents else {
            return match &command.kind {
                Kind::Bootstrap(bootstrap) => bootstrap::create(bootstrap, command.now).decided(),
                Kind::Found { bootstrap, version } => bootstrap::found(bootstrap, *version, command.now).decided(),
                _ => Err(CatalogRefusal::NotBootstrapped),
            };
        };
        if command.kind.is_recorded()
            && let Some(record) = contents.recorded(command.request_id)
        {
            return match record.fingerprint == fingerprint::of_command(command) {
                true => Ok(Decision::Nothing(record.reply.clone())),
                false => Err(CatalogRefusal::RequestReused { request: command.request_id }),
            };
        }
        let now = contents.meta.clock.max(command.now);
        contents.check_cluster_version(command.required_version())?;
        let evaluator = Evaluator { contents, actor: &command.actor, now, planned: None };
        evaluator.check_follower(command.follower, &command.kind)?;
        if let Some(at) = command.hold {
            Hold::require(contents.holds.by_name.values(), at, now)?;
        }
        match evaluator.while_stopped(&command.kind)? {
            Some(decision) => Ok(decision),
            None => evaluator.evaluate(&command.kind),
        }
    }

    /// Executes a plan. Cannot fail, because the evaluator has run all checks.
    fn execute(&mut self, command: &CatalogCommand, plan: Plan) -> (CatalogReply, Vec<CatalogChange>) {
        let Plan { created, routes, meta, rows, note, visible, pending_reply } = plan;
        if created.is_some() {
            self.contents = created;
        }
        let contents = self.contents.as_mut().expect("the cluster exists or the plan creates it");
        contents.meta = meta;
        if let Some(routes) = routes {
            contents.routes = routes;
        }
        rows.iter().for_each(|row| contents.apply_change(row));
        contents.publish_keyspaces();
        let mut changes = rows;
        let before = contents.meta.cluster_version;
        let advanced = contents.advance_cluster_version();
        changes.extend(contents.record_upgrade(before));
        if visible || advanced {
            contents.meta.revision += 1;
        }
        let reply = contents.build_reply(pending_reply);
        changes.extend(note.map(|note| contents.record_audit(&command.actor, note)));
        if command.kind.is_recorded() {
            changes.push(contents.record_reply(command, reply.clone()));
        }
        changes.extend(contents.trim());
        changes.push(CatalogChange::Put(CatalogRow::Meta(Box::new(contents.meta.clone()))));
        (reply, changes)
    }
}

impl Contents {
    /// Refuses a command that builds at the cluster version may not understand, since nodes can still roll back to
    /// them. A freeze pins that version even if every node runs a newer build.
    fn check_cluster_version(&self, required: Option<Version>) -> Result<(), CatalogRefusal> {
        match required {
            Some(required) if !self.at_least(required) && guards::on(Guard::ClusterVersionReached) => {
                Err(CatalogRefusal::ClusterVersionTooLow { required, have: self.meta.cluster_version })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Copies changed keyspaces into the route map.
    fn publish_keyspaces(&mut self) {
        let published = self.routes.keyspaces().version();
        if self.keyspaces.registry.as_ref().is_some_and(|registry| registry.version != published) {
            self.routes = self.routes.clone().with_keyspaces(self.keyspaces.published());
        }
    }

    fn build_reply(&self, pending_reply: PendingReply) -> CatalogReply {
        let cluster_version = self.meta.cluster_version;
        let high_water = self.meta.high_water;
        match pending_reply {
            PendingReply::Ready(reply) => reply,
            PendingReply::Registered(node) => CatalogReply::Registered { node, cluster_version, high_water },
            PendingReply::Heard => CatalogReply::Heard { cluster_version, high_water },
            PendingReply::Compat(outcome) => CatalogReply::Compat { outcome, state: self.compat() },
        }
    }

    fn record_audit(&mut self, actor: &str, note: AuditNote) -> CatalogChange {
        let AuditNote { action, subject, details } = note;
        debug_assert!(!crate::Audit::is_reported(action), "{action} is not among the catalog's actions");
        let seq = self.meta.next_audit;
        let at = self.meta.clock;
        self.meta.next_audit += 1;
        let event = AuditEvent { seq, at, actor: actor.to_owned(), action: action.to_owned(), subject, details };
        self.put_row(CatalogRow::Audit(Arc::new(event)))
    }

    fn record_reply(&mut self, command: &CatalogCommand, reply: CatalogReply) -> CatalogChange {
        let seq = self.meta.next_request;
        let id = command.request_id;
        self.meta.next_request += 1;
        let record = RequestRecord { seq, id, fingerprint: fingerprint::of_command(command), reply };
        self.put_row(CatalogRow::Request(Arc::new(record)))
    }

    fn put_row(&mut self, row: CatalogRow) -> CatalogChange {
        let change = CatalogChange::Put(row);
        self.apply_change(&change);
        change
    }

    /// Trims the logs to their size limits. A command adds at most one entry to each.
    fn trim(&mut self) -> Vec<CatalogChange> {
        let settings = self.meta.settings;
        let over = |have: usize, bound: u32| have > bound as usize;
        let deltas = self.deltas.front().filter(|_| over(self.deltas.len(), settings.delta_log));
        let audit = self.audit.front().filter(|_| over(self.audit.len(), settings.audit_log));
        let requests = self.requests.front().filter(|_| over(self.requests.len(), settings.request_log));
        let keys = [
            deltas.map(|delta| RowKey::Delta(delta.version)),
            audit.map(|event| RowKey::Audit(event.seq)),
            requests.map(|record| RowKey::Request(record.seq)),
        ];
        let changes: Vec<_> = keys.into_iter().flatten().map(CatalogChange::Delete).collect();
        changes.iter().for_each(|change| self.apply_change(change));
        changes
    }
}

impl Evaluator<'_> {
    fn evaluate(&self, kind: &Kind) -> Result<Decision, CatalogRefusal> {
        self.contents.check_cluster_version(kind.required_version())?;
        if let Some(capability) = kind.required_capability() {
            self.check_capability(capability)?;
        }
        match kind {
            Kind::Bootstrap(bootstrap) | Kind::Found { bootstrap, .. } => self.bootstrap_again(bootstrap),
            Kind::SplitRange { expected_version, route, key } => self.split(*expected_version, *route, key),
            Kind::RegisterNode(node) => self.register(node),
            Kind::Heartbeat(heartbeat) => self.heartbeat(heartbeat),
            Kind::DrainNode { node, on } => self.drain(*node, *on),
            Kind::RemoveNode { node } => self.remove_node(*node),
            Kind::AddReplica { group, node } => self.add_replica(*group, *node),
            Kind::RemoveReplicas { group, nodes } => self.remove_replicas(*group, nodes),
            Kind::PromoteReplica { group, node, replica } => self.promote(*group, *node, *replica),
            Kind::DropReplica { group, node, replica } => self.drop_replica(*group, *node, *replica),
            Kind::Access(command) => self.access(command),
            Kind::Hold(command) => self.hold(command),
            Kind::Keyspace(command) => self.keyspace(command),
            Kind::Freeze => self.freeze(),
            Kind::Unfreeze => self.unfreeze(),
            Kind::ReadCompat => self.read_compat(),
            Kind::StartJob(start) => self.start_job(start, None),
            Kind::StartMerge { expected_version, route, neighbour, options } => {
                self.start_merge(*expected_version, *route, *neighbour, *options)
            }
            Kind::MergeRoutes { expected_version, left, right } => self.merge_routes(*expected_version, *left, *right),
            Kind::JobEvent { job, epoch, event } => self.job_event(*job, *epoch, event),
            Kind::Placement(command) => self.placement(command),
            Kind::Planned(planned) => self.planned(planned),
            Kind::Audit(audit) => self.audit(audit),
            Kind::Standby(command) => self.standby(command),
            Kind::Lineage(command) => self.change_lineage(command),
            Kind::LeaderZones(zones) => self.set_leader_zones(zones),
            Kind::StopWrites(stopped) => self.stop_writes(*stopped),
        }
    }

    /// Starts a plan that only advances the clock.
    fn plan(&self, pending_reply: PendingReply, note: Option<AuditNote>) -> Plan {
        Plan {
            created: None,
            routes: None,
            meta: Meta { clock: self.now, ..self.contents.meta.clone() },
            rows: Vec::new(),
            note,
            visible: true,
            pending_reply,
        }
    }

    /// Requires `capability` on every node that is live or holds a replica. An offline replica counts because it will
    /// find the command in its log when it returns.
    fn check_capability(&self, capability: &'static str) -> Result<(), CatalogRefusal> {
        let holders = self.contents.groups.values().flat_map(|group| group.replicas.keys().copied());
        let live = self.contents.live(self.now).map(|(node, _)| node.id);
        self.check_capability_of(live.chain(holders), capability)
    }

    fn check_capability_of(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        capability: &'static str,
    ) -> Result<(), CatalogRefusal> {
        let lacks = |id: &NodeId| !self.contents.nodes.get(id).is_some_and(|node| node.has_capability(capability));
        let nodes: BTreeSet<NodeId> = nodes.filter(lacks).collect();
        match nodes.is_empty() || !guards::on(Guard::AllAreCapable) {
            true => Ok(()),
            false => Err(CatalogRefusal::CapabilityMissing { capability, nodes }),
        }
    }

    fn node(&self, id: NodeId) -> Result<&NodeEntry, CatalogRefusal> {
        match self.contents.nodes.get(&id) {
            Some(entry) => Ok(entry),
            None if self.contents.removed.contains_key(&id) => Err(CatalogRefusal::NodeRemoved { node: id }),
            None => Err(CatalogRefusal::UnknownNode { node: id }),
        }
    }
}

impl Plan {
    fn put(mut self, row: CatalogRow) -> Self {
        self.rows.push(CatalogChange::Put(row));
        self
    }

    fn decided(self) -> Result<Decision, CatalogRefusal> {
        Ok(Decision::Execute(Box::new(self)))
    }
}

/// Formats a key for a refusal, truncating a long one.
fn format_key(key: &[u8]) -> String {
    let (text, dots) = shortened(key);
    format!("\"{}\"{dots}", text.replace('"', r"\x22"))
}

/// Formats a key for an audit event. It is escaped twice, because old logs must replay to the same text. Readers undo that.
fn audited_key(key: &[u8]) -> String {
    let (text, dots) = shortened(key);
    format!("{text:?}{dots}")
}

fn shortened(key: &[u8]) -> (String, &'static str) {
    const SHOWN: usize = 64;
    (drover_types::escape(&key[..key.len().min(SHOWN)]), if key.len() > SHOWN { "…" } else { "" })
}
