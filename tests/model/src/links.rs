//! A specification of a move that links the source's files (`docs/internals/design/0061-links.md`). It shares no code
//! with the product.
//!
//! The move model starts from a copy that is the same on every replica. This model checks that a link gives the target
//! such a copy, although each replica builds its own files, outside the log. The target's leader and one follower are
//! modelled. A third replica keeps up with the leader, so that every entry commits at once.

use stateright::{Model, Property};

/// A store that has applied the link has the source's rows as of the mark.
pub const ROWS_ARE_EQUAL: &str = "every replica links the same rows";
/// A replica can apply what it has logged, and one that the driver has asked can log every entry.
pub const NO_REPLICA_IS_STUCK: &str = "no replica is stuck";

const MAX_WRITES: u8 = 2;
const MAX_ENTRIES: usize = 2;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A replica undoes the writes that its files have after the mark.
    UndoLaterWrites,
    /// The driver proposes the link only after every member has staged the files.
    AllHaveStaged,
    /// A follower refuses an entry whose files it lacks.
    FilesBeforeEntry,
    /// Files are removed only once the durable state rules out the link.
    KeptUntilDurable,
    /// The rows and the applied entry become durable together.
    AtomicSwitch,
}

/// An entry of the target's log. Only the first one decides the import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Entry {
    Link,
    /// The first chunk of a copy, or the end of the job.
    Other,
}

/// What happens next. A number is that of a replica, and the first one leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The source tracks a write.
    Write,
    Mark,
    Propose(Entry),
    Stage(usize),
    Append,
    Apply(usize),
    Flush(usize),
    RemoveFiles(usize),
    Crash(usize),
    InstallSnapshot,
    /// A new replica takes the follower's place.
    Replace,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Store {
    /// The number of applied entries.
    applied: usize,
    /// How many of the source's writes the linked rows include.
    rows: Option<u8>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Replica {
    /// The number of logged entries.
    logged: usize,
    /// Like [`Store::rows`].
    staged: Option<u8>,
    has_answered: bool,
    /// Whether it joined after the driver had listed the members.
    is_new: bool,
    live: Store,
    durable: Store,
}

impl Replica {
    fn lacks_files(&self) -> bool {
        self.staged.is_none() && self.live.applied == 0
    }
}

/// The state of the source and the target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    writes: u8,
    mark: Option<u8>,
    log: Vec<Entry>,
    replicas: [Replica; 2],
}

impl World {
    fn is_linked(&self) -> bool {
        self.log.first() == Some(&Entry::Link)
    }
}

/// The link model.
#[derive(Debug, Clone, Copy)]
pub struct LinkModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl LinkModel {
    fn keeps(&self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }

    fn may_propose(&self, world: &World, entry: Entry) -> bool {
        let all_have_staged = world.replicas.iter().all(|replica| replica.has_answered || replica.is_new);
        let may_link = world.mark.is_some()
            && !world.replicas[0].lacks_files()
            && (all_have_staged || !self.keeps(Safeguard::AllHaveStaged));
        world.log.len() < MAX_ENTRIES && (entry == Entry::Other || may_link)
    }

    fn apply(&self, replica: &mut Replica, is_linked: bool) {
        replica.live.applied += 1;
        if is_linked && replica.live.applied == 1 {
            replica.live.rows = replica.staged;
            replica.durable.applied = 1;
            replica.durable.rows = replica.staged.filter(|_| self.keeps(Safeguard::AtomicSwitch));
        }
    }
}

impl Model for LinkModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([Write, Mark, Propose(Entry::Link), Propose(Entry::Other), Append, InstallSnapshot, Replace]);
        for node in 0..2 {
            actions.extend([Stage(node), Apply(node), Flush(node), RemoveFiles(node), Crash(node)]);
        }
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let mut next = world.clone();
        let [leader, follower] = world.replicas;
        match step {
            Step::Write if world.writes < MAX_WRITES => next.writes += 1,
            Step::Mark if world.mark.is_none() => next.mark = Some(world.writes),
            Step::Propose(entry) if self.may_propose(world, entry) => {
                next.log.push(entry);
                next.replicas[0].logged += 1;
            }
            Step::Stage(node) if !world.replicas[node].has_answered && !world.replicas[node].is_new => {
                let mark = world.mark?;
                let me = &mut next.replicas[node];
                me.has_answered = true;
                match me.live.applied {
                    0 => me.staged = Some(if self.keeps(Safeguard::UndoLaterWrites) { mark } else { world.writes }),
                    _ => me.durable = me.live,
                }
            }
            Step::Append => {
                let is_link = *world.log.get(follower.logged)? == Entry::Link;
                if is_link && follower.lacks_files() && self.keeps(Safeguard::FilesBeforeEntry) {
                    return None;
                }
                next.replicas[1].logged += 1;
            }
            Step::Apply(node) => {
                let me = &mut next.replicas[node];
                if me.live.applied == me.logged || (world.is_linked() && me.lacks_files()) {
                    return None;
                }
                self.apply(me, world.is_linked());
            }
            Step::Flush(node) => next.replicas[node].durable = world.replicas[node].live,
            Step::RemoveFiles(node) => {
                let me = &mut next.replicas[node];
                let store = if self.keeps(Safeguard::KeptUntilDurable) { me.durable } else { me.live };
                if store.applied > 0 {
                    me.staged = None;
                }
            }
            Step::Crash(node) => next.replicas[node].live = world.replicas[node].durable,
            Step::InstallSnapshot if follower.live.applied < leader.durable.applied => {
                let logged = follower.logged.max(leader.durable.applied);
                next.replicas[1] = Replica { logged, live: leader.durable, durable: leader.durable, ..follower };
            }
            Step::Replace => next.replicas[1] = Replica { is_new: true, ..Replica::default() },
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ROWS_ARE_EQUAL, |_, world: &World| {
                let expected = |store: Store| world.mark.filter(|_| world.is_linked() && store.applied > 0);
                world.replicas.iter().all(|one| one.live.rows == expected(one.live))
            }),
            Property::always(NO_REPLICA_IS_STUCK, |_, world: &World| {
                let needs_files = |one: &Replica| match one.is_new {
                    true => world.is_linked() && one.logged > 0,
                    false => world.log.contains(&Entry::Link),
                };
                !world.replicas.iter().any(|one| needs_files(one) && one.lacks_files())
            }),
            Property::sometimes("a new replica has the rows, and no files remain", |_, world: &World| {
                world.replicas[1].is_new
                    && world.replicas.iter().all(|one| one.live.rows.is_some() && one.staged.is_none())
            }),
        ]
    }
}
