//! The global model state and its transitions.

use drover_catalog::job::{JobEvent, JobPhase, SplitJob};
use drover_fsm::MoveCommand;
use drover_fsm::moving::{ChunkRows, MoveRefusal, MoveStep};
use drover_types::{CatalogVersion, GroupId, Timestamp};

use crate::catalog::{GROUPS, ModelCatalog, key};
use crate::client::{Request, Txn};
use crate::ghost::{Ghost, stored};
use crate::group::Group;
use crate::merge::{MergeStep, Side};
use crate::migrator::{Conditions, FAIR, View};
use crate::network::{Message, MessageId, Network};
use crate::rows::version_row;
use crate::scenario::{Build, Scenario};
use crate::scope::Scope;
use crate::shared::Shared;

/// The remaining budget for each bounded action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Budget {
    /// Client writes.
    pub writes: u8,
    /// Job observations by the second migrator.
    pub observations: u8,
    /// Timestamps that the second migrator may request.
    pub timestamps: u8,
    /// Jobs that may still start.
    pub jobs: u8,
    /// Rounds of garbage collection.
    pub collections: u8,
    /// Rows dropped from a copy.
    pub losses: u8,
    /// Stray rows added to a copy.
    pub strays: u8,
    /// Cutover events from an older epoch that the catalog accepts as current.
    pub stale_cutovers: u8,
    /// Scans in two parts.
    pub scans: u8,
    /// Compare-and-sets.
    pub compares: u8,
    /// Reads that stall after passing the gates.
    pub slow_reads: u8,
}

/// The global state.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    /// The catalog. It lives in the default group, which never fails permanently.
    pub catalog: Shared<ModelCatalog>,
    /// Source and target of the first job.
    pub groups: [Shared<Group>; 2],
    /// A lagging replica of the first group.
    pub lagging: Option<Shared<Group>>,
    /// Messages in flight.
    pub network: Shared<Network>,
    /// The job as the second migrator last observed it.
    pub seen: Option<Shared<SplitJob>>,
    /// The highest timestamp that the oracle has issued.
    pub clock: u64,
    /// The transaction.
    pub txn: Txn,
    /// The timestamp of a two-part scan that has read its first part.
    pub scan: Option<Timestamp>,
    /// The map version at which the last join succeeded, and its side.
    pub joined: Option<(CatalogVersion, Side)>,
    /// The history that the checks use.
    pub ghost: Shared<Ghost>,
    /// The remaining action budget.
    pub budget: Budget,
}

/// A state transition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// A migrator observes the current state and sends the next step. It copies from the lagging replica or the leader.
    Drive { conditions: Conditions, lagging: bool },
    /// The second migrator observes the job.
    Observe,
    /// The second migrator acts on its earlier observation.
    DriveStale { conditions: Conditions },
    /// A message arrives.
    Deliver(MessageId),
    /// A chunk loses its last row in transit.
    LoseRow(MessageId),
    /// The network duplicates a chunk and adds a stray row.
    AddRow(MessageId),
    /// The catalog accepts an older epoch's cutover event, which reports a closed copy, as current.
    StaleCutover(MessageId),
    /// A faulty migrator orders the source to release a range that it still serves.
    ReleaseEarly,
    /// A faulty migrator orders the target to import into a shard that is in use.
    ReuseShard,
    /// A client sends a request.
    Request(Request),
    /// The operator abandons the live job.
    Abandon,
    /// The operator retries the failed job.
    Retry,
    /// The live job fails.
    Fail,
    /// The operator starts a job.
    Start,
    /// A group advances its safe point and collects garbage.
    Collect(GroupId),
    /// The lagging replica catches up.
    CatchUp,
    /// A group removes its markers of ended jobs.
    Forget(GroupId),
    /// A step of a merge.
    Merge(MergeStep),
}

/// The index of a group in [`World::groups`].
pub fn index_of(group: GroupId) -> usize {
    usize::from(group != GROUPS[0])
}

impl World {
    /// The initial state, before the first step of the first job. With merges, the range has already moved away.
    pub fn new(scenario: &Scenario) -> Self {
        let mut catalog = ModelCatalog::new(scenario.build);
        let mut groups = GROUPS.map(|id| Group::new(&catalog, id));
        let mut ghost = Ghost::default();
        let scope = if scenario.beside || scenario.merges { Scope::Both } else { Scope::Key };
        for at in 1..=u64::from(scenario.versions) {
            let at = Timestamp::from_raw(at);
            let version = Some(catalog.version());
            groups[0].write(scope, version, at, &stored(true)).expect("the first writes are accepted");
            scope.indexes().iter().for_each(|key| ghost.acknowledged(*key, at, true));
        }
        assert!(catalog.start_job() || scenario.build != Build::Current, "the first job is accepted");
        let [first, second] = groups.map(Shared::new);
        let mut world = Self {
            catalog: Shared::new(catalog),
            lagging: scenario.lagging.then(|| first.clone()),
            groups: [first, second],
            network: Shared::new(Network::default()),
            seen: None,
            // Issue one extra timestamp so that a read can be above the newest version.
            clock: u64::from(scenario.versions) + 1,
            txn: Txn::default(),
            scan: None,
            joined: None,
            ghost: Shared::new(ghost),
            budget: Budget {
                writes: scenario.writes,
                observations: scenario.observations,
                timestamps: 0,
                jobs: scenario.jobs - 1,
                collections: scenario.collections,
                losses: scenario.losses,
                strays: scenario.strays,
                stale_cutovers: scenario.stale_cutovers,
                scans: scenario.scans,
                compares: scenario.compares,
                slow_reads: scenario.slow_reads,
            },
        };
        if scenario.merges {
            while world.fair_step(scenario.chunk) {}
            assert!(world.start_job(scenario), "the merge is accepted");
        }
        world
    }

    /// Returns the group with this id.
    pub fn group(&self, id: GroupId) -> &Shared<Group> {
        &self.groups[index_of(id)]
    }

    fn view<'a>(&'a self, job: &'a SplitJob, lagging: bool, chunk: usize) -> View<'a> {
        let source = self.group(job.source);
        let replica = self.lagging.as_ref().filter(|_| lagging && job.source == GROUPS[0]);
        View {
            job,
            routes: self.catalog.map(),
            source,
            replica: replica.unwrap_or(source),
            target: self.group(job.target),
            next_ts: Timestamp::from_raw(self.clock + 1),
            chunk,
        }
    }

    /// Lists the enabled actions.
    pub fn actions(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        if self.ghost.violation.is_some() || self.catalog.is_broken() {
            return;
        }
        let live = self.catalog.live().next();
        if self.network.in_flight() < scenario.in_flight {
            self.drives(scenario, live, actions);
        }
        if let Some(job) = live {
            if self.budget.observations > 0 {
                actions.push(Action::Observe);
            }
            let has_epochs_left = job.epoch.0 < scenario.epochs;
            if scenario.faulty_steps {
                actions.extend([Action::ReleaseEarly, Action::ReuseShard]);
            }
            if scenario.abandons {
                actions.push(Action::Abandon);
            }
            if scenario.fails && job.phase == JobPhase::Failed {
                actions.push(Action::Retry);
            }
            if scenario.fails && has_epochs_left {
                actions.push(Action::Fail);
            }
        }
        // An abandoned job that only has to drop its copy does not block a new job.
        if self.budget.jobs > 0 && (scenario.concurrent_jobs || !self.catalog.live().any(SplitJob::holds_range)) {
            actions.push(Action::Start);
        }
        for (id, message, arrived) in self.network.messages() {
            actions.push(Action::Deliver(id));
            if self.budget.losses > 0 && !arrived && loses_row(message).is_some() {
                actions.push(Action::LoseRow(id));
            }
            if self.budget.strays > 0 && with_stray(message).is_some() {
                actions.push(Action::AddRow(id));
            }
            if self.budget.stale_cutovers > 0 && matches!(message, Message::Catalog { event: JobEvent::CutOver, .. }) {
                actions.push(Action::StaleCutover(id));
            }
        }
        if self.budget.collections > 0 {
            actions.extend(GROUPS.map(Action::Collect));
        }
        if scenario.merges {
            self.merge_steps(scenario, actions);
        }
        if scenario.horizons {
            actions.extend(GROUPS.map(Action::Forget));
        }
        if self.lagging.as_ref().is_some_and(|lagging| *lagging != self.groups[0]) {
            actions.push(Action::CatchUp);
        }
        self.requests(scenario, &mut |request| actions.push(Action::Request(request)));
    }

    fn drives(&self, scenario: &Scenario, live: Option<&SplitJob>, actions: &mut Vec<Action>) {
        let normal = Conditions { failed_for_long: false, ..FAIR };
        let conditions_for = |job: &SplitJob| {
            let overrun = scenario.overruns && job.epoch.0 < scenario.epochs;
            let overrun = overrun && matches!(job.phase, JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover);
            let rounds = scenario.rounds && job.phase == JobPhase::Backfill;
            let long = job.phase == JobPhase::Failed;
            [
                Some(normal),
                overrun.then_some(Conditions { overrun: true, ..normal }),
                rounds.then_some(Conditions { pause_fits: false, ..normal }),
                long.then_some(Conditions { failed_for_long: true, ..normal }),
            ]
        };
        if let Some(job) = live {
            let replicas: &[bool] = if self.lagging.is_some() { &[false, true] } else { &[false] };
            for conditions in conditions_for(job).into_iter().flatten() {
                actions.extend(replicas.iter().map(|lagging| Action::Drive { conditions, lagging: *lagging }));
            }
        }
        if let Some(seen) = self.seen.as_deref() {
            actions
                .extend(conditions_for(seen).into_iter().flatten().map(|conditions| Action::DriveStale { conditions }));
        }
    }

    /// Returns the state after an action, or `None` if the action changes nothing.
    pub fn after(&self, scenario: &Scenario, action: &Action) -> Option<World> {
        let mut next = self.clone();
        match action {
            Action::Drive { conditions, lagging } => {
                let live: Vec<SplitJob> = self.catalog.live().cloned().collect();
                for job in &live {
                    next.drive(scenario, job, *conditions, *lagging);
                }
            }
            Action::Observe => {
                next.budget.observations -= 1;
                next.budget.timestamps = 1;
                next.seen = self.catalog.live().next().cloned().map(Shared::new);
            }
            Action::DriveStale { conditions } => {
                let seen = self.seen.clone()?;
                let clock = self.clock;
                next.drive(scenario, &seen, *conditions, false);
                // One timestamp per observation is enough. More add no behaviour and make the state space infinite.
                next.budget.timestamps = self.budget.timestamps.checked_sub(u8::from(next.clock > clock))?;
            }
            Action::Deliver(id) => {
                let message = self.network.message(*id)?;
                next.network.update(|network| network.arrived(*id, scenario.duplicates));
                next.deliver(message);
            }
            Action::LoseRow(id) => {
                next.budget.losses -= 1;
                let less = loses_row(self.network.message(*id)?)?;
                next.network.update(|network| {
                    network.arrived(*id, false);
                    network.send(less);
                });
            }
            Action::AddRow(id) => {
                next.budget.strays -= 1;
                let more = with_stray(self.network.message(*id)?)?;
                next.network.update(|network| network.send(more));
            }
            Action::StaleCutover(id) => {
                next.budget.stale_cutovers -= 1;
                let Message::Catalog { job, event, .. } = self.network.message(*id)? else { return None };
                let current = self.catalog.job(*job)?.epoch;
                next.catalog.update(|catalog| catalog.job_event(*job, Some(current), event.clone())).then_some(())?;
            }
            Action::ReleaseEarly => {
                let job = self.catalog.live().next()?;
                let version = self.catalog.version();
                self.group(job.source).serves(version).then_some(())?;
                next.faulty_step(job, job.source, MoveStep::Release { version })?;
            }
            Action::ReuseShard => {
                let job = self.catalog.live().next()?;
                let interval = job.interval.clone();
                let shard = self.group(job.target).state.owned.first()?.shard;
                next.faulty_step(job, job.target, MoveStep::PrepareImport { interval, shard, source: job.source })?;
            }
            Action::Request(request) => next.execute(request)?,
            Action::Abandon => next.operator_event(JobEvent::Abandon)?,
            Action::Retry => next.operator_event(JobEvent::Retry)?,
            Action::Fail => {
                let (id, epoch) = self.catalog.live().next().map(|job| (job.id, job.epoch))?;
                let event = JobEvent::Fail { why: "injected failure".to_owned() };
                next.catalog.update(|catalog| catalog.job_event(id, Some(epoch), event));
            }
            Action::Start => {
                next.budget.jobs -= 1;
                next.start_job(scenario).then_some(())?;
            }
            Action::Collect(group) => {
                next.budget.collections -= 1;
                let now = Timestamp::from_raw(self.clock);
                let index = index_of(*group);
                if self.groups[index].forgets_records() {
                    next.ghost.update(|ghost| ghost.forgotten = now);
                }
                next.groups[index].update(|group| {
                    group.advance(now);
                    if !scenario.dead_rows {
                        group.collect();
                    }
                    if scenario.forgets_txns {
                        group.forget_txns(now);
                    }
                });
            }
            Action::Merge(step) => next.merge_step(*step)?,
            Action::CatchUp => next.lagging = Some(self.groups[0].clone()),
            Action::Forget(group) => {
                let horizon = self.catalog.horizon();
                next.groups[index_of(*group)].update(|group| group.advance_horizon(horizon));
            }
        }
        (next != *self).then_some(next)
    }

    /// Applies a faulty step directly to a group. Returns `None` if the group refuses it.
    fn faulty_step(&mut self, job: &SplitJob, to: GroupId, step: MoveStep) -> Option<()> {
        let command = MoveCommand { job: job.id, epoch: job.epoch, step };
        self.groups[index_of(to)].update(|group| group.move_step(&command)).ok()
    }

    fn operator_event(&mut self, event: JobEvent) -> Option<()> {
        let id = self.catalog.live().next()?.id;
        self.catalog.update(|catalog| catalog.job_event(id, None, event)).then_some(())
    }

    fn drive(&mut self, scenario: &Scenario, job: &SplitJob, conditions: Conditions, lagging: bool) {
        let decision = self.view(job, lagging, scenario.chunk).decide(conditions);
        if decision.timestamped {
            // Allow one timestamp per epoch. A second would only be higher, and make the state space infinite.
            let is_for = |message: &Message| {
                matches!(message, Message::Catalog { job: of, epoch: Some(epoch), event: JobEvent::HandOver(_) }
                    if (*of, *epoch) == (job.id, job.epoch))
            };
            if self.network.messages().any(|(_, message, _)| is_for(message)) {
                return;
            }
            self.clock += 1;
        }
        if !decision.messages.is_empty() {
            self.network.update(|network| decision.messages.into_iter().for_each(|message| network.send(message)));
        }
    }

    /// Delivers a message, however stale it is.
    pub fn deliver(&mut self, message: &Message) {
        match message {
            Message::Catalog { job, epoch, event } => {
                let mut catalog = ModelCatalog::clone(&self.catalog);
                if catalog.job_event(*job, *epoch, event.clone()) {
                    self.catalog = Shared::new(catalog);
                }
            }
            // An old build stops at an entry that it does not recognize.
            Message::Group { .. } if self.catalog.build != Build::Current => {}
            Message::Group { to, command } => {
                let index = index_of(*to);
                let mut group = Group::clone(&self.groups[index]);
                match group.move_step(command) {
                    Ok(()) => {
                        self.groups[index] = Shared::new(group);
                        if matches!(command.step, MoveStep::Activate(_)) {
                            self.ghost.update(|ghost| ghost.read_at[index][0] = Timestamp::ZERO);
                        }
                    }
                    Err(MoveRefusal::OutOfOrder { wanted: "activated" | "released", .. }) => {
                        self.ghost.update(|ghost| ghost.step_out_of_order = true);
                    }
                    Err(_) => {}
                }
            }
        }
    }

    /// Advances each live job by one step without faults or delays. Returns whether the state changed.
    pub fn fair_step(&mut self, chunk: usize) -> bool {
        let before = (self.catalog.clone(), self.groups.clone(), self.txn);
        let live: Vec<SplitJob> = self.catalog.live().cloned().collect();
        for job in &live {
            let decision = self.view(job, false, chunk).decide(FAIR);
            self.clock += u64::from(decision.timestamped);
            for message in &decision.messages {
                self.deliver(message);
            }
        }
        // The coordinator, or any request that hits the locks, eventually finishes the transaction.
        self.end_txn();
        before != (self.catalog.clone(), self.groups.clone(), self.txn)
    }

    /// Whether a client with the current route map can write the key.
    pub fn is_writable(&self) -> bool {
        let mut group = Group::clone(self.group(self.catalog.route().group));
        let at = Timestamp::from_raw(self.clock + 1);
        group.write(Scope::Key, Some(self.catalog.version()), at, &stored(true)).is_ok()
            && group.rows.visible(self.catalog.route().shard, &key(), at).is_some_and(|(found, _)| found == at)
    }

    /// The map versions that may route a request, each with the owner in that version.
    pub fn maps(&self, old: bool) -> Vec<(CatalogVersion, GroupId)> {
        let current = self.catalog.version();
        let mut maps = vec![(current, self.catalog.owner_at(current))];
        let owner = |version: u64| self.catalog.owner_at(CatalogVersion(version));
        if old {
            let last_versions = (1..current.0).filter(|version| owner(*version) != owner(version + 1));
            maps.extend(last_versions.map(|version| (CatalogVersion(version), owner(version))));
        }
        maps
    }
}

/// Adds a stray row that deletes the key's first version. Returns `None` unless the message is a chunk of tracked
/// writes that lacks this row.
fn with_stray(message: &Message) -> Option<Message> {
    let mut more = message.clone();
    let Message::Group { command, .. } = &mut more else { return None };
    let MoveStep::ImportChunk(chunk) = &mut command.step else { return None };
    let ChunkRows::Tracked { rows, .. } = &mut chunk.rows else { return None };
    let stray = version_row(&key(), Timestamp::from_raw(1), &stored(false));
    (!rows.contains(&stray)).then(|| rows.push(stray)).map(|()| more)
}

/// Drops the message's last row. Returns `None` if it has no rows.
fn loses_row(message: &Message) -> Option<Message> {
    let mut less = message.clone();
    let Message::Group { command, .. } = &mut less else { return None };
    let MoveStep::ImportChunk(chunk) = &mut command.step else { return None };
    let (ChunkRows::Copied { rows, .. } | ChunkRows::Tracked { rows, .. }) = &mut chunk.rows;
    rows.pop().map(|_| less)
}
