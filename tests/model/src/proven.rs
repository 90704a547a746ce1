//! A specification of snapshot reads that reuse a proof of leadership (`docs/internals/design/0003-timestamps.md`). It
//! shares no code with the product.
//!
//! One key gets a write from the leader, one from a successor or its next owner, a transaction across groups, and an
//! adoption's copy of an old version. The leader applies entries at any later time, never notices that it is deposed,
//! and keeps its proof for ever. Every read that it would serve must see each version that ever commits at or below
//! the read's timestamp.

use stateright::{Model, Property};

/// No read misses a version of its snapshot.
pub const SNAPSHOTS_ARE_COMPLETE: &str = "snapshots are complete";

/// The timestamp of the version that the adoption copies.
const OLD: u8 = 0;
const LAST: u8 = 4;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// Coordinators send only timestamps that the oracle has issued.
    TimestampIssued,
    /// A proof covers no timestamp above that of its read.
    CoversTimestamp,
    /// A proof covers no route map after that of its read.
    CoversMap,
    /// A proof counts only if the leader still led after it began.
    ProofSucceeded,
    /// A proof counts only once the entries that were then committed are applied.
    ProofApplied,
    /// Each read still waits for pending writes.
    PendingChecked,
    /// Each read still checks for locks.
    LocksChecked,
    /// Each read still checks that the group serves the key.
    OwnerChecked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Entry {
    Write(u8),
    Lock,
    Resolve(u8),
    ReadFence,
}

/// A read's timestamp, and whether its route map says that the copy is complete.
type Read = (u8, bool);

/// What happens next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    IssueTimestamp,
    /// The leader registers its write, and gets the timestamp.
    Register,
    /// That write commits, perhaps under a successor.
    Commit,
    Depose,
    /// The range moves away.
    Fence,
    /// A successor or the next owner writes.
    WriteElsewhere,
    Prepare,
    /// The transaction commits in another group.
    Decide,
    Resolve,
    /// The adoption copies the old version, and completes.
    Backfill,
    Apply,
    Prove(Read),
}

/// The state of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    issued: u8,
    /// The committed entries that the leader has not applied.
    unapplied: Vec<Entry>,
    /// The timestamps of all committed versions, and of those in the leader's store, as bit sets.
    committed: u8,
    stored: u8,
    own_write: Option<u8>,
    is_deposed: bool,
    is_written_elsewhere: bool,
    is_prepared: bool,
    decided: Option<u8>,
    is_resolved: bool,
    is_fenced: bool,
    sees_lock: bool,
    sees_fence: bool,
    /// The read of the last proof, and how many of the entries that were then committed are still unapplied.
    proof: Option<(Read, usize)>,
}

fn has(versions: u8, at: u8) -> bool {
    versions & (1 << at) != 0
}

impl World {
    fn issue(&mut self) -> Option<u8> {
        self.issued += 1;
        Some(self.issued).filter(|at| *at <= LAST)
    }

    fn write(&mut self, at: u8) {
        self.committed |= 1 << at;
        if !self.is_fenced {
            self.unapplied.push(Entry::Write(at));
        }
    }

    fn apply(&mut self) {
        match self.unapplied.remove(0) {
            Entry::Write(at) => self.stored |= 1 << at,
            Entry::Lock => self.sees_lock = true,
            Entry::Resolve(at) => {
                self.stored |= 1 << at;
                self.sees_lock = false;
            }
            Entry::ReadFence => self.sees_fence = true,
        }
        self.proof = self.proof.map(|(read, behind)| (read, behind.saturating_sub(1)));
    }

    fn reads(&self, through: u8) -> impl Iterator<Item = Read> {
        let is_copied = has(self.committed, OLD);
        (1..=through).flat_map(move |at| [(at, false), (at, is_copied)])
    }

    /// A read with an older map finds the old version on the other side of the adoption.
    fn misses(&self, (at, is_copied): Read) -> bool {
        let may_commit = |version| has(self.committed, version) || self.own_write == Some(version) && !self.is_fenced;
        (OLD..=at).any(|version| (version != OLD || is_copied) && may_commit(version) && !has(self.stored, version))
    }
}

/// The model of reused proofs.
#[derive(Debug, Clone, Copy)]
pub struct ProvenModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl ProvenModel {
    fn requires(&self, safeguard: Safeguard, holds: bool) -> bool {
        holds || self.without == Some(safeguard)
    }

    fn serves(&self, world: &World, (at, map): Read) -> bool {
        use Safeguard::*;
        let Some(((proven_at, proven_map), behind)) = world.proof else { return false };
        self.requires(ProofApplied, behind == 0)
            && self.requires(CoversTimestamp, at <= proven_at)
            && self.requires(CoversMap, proven_map || !map)
            && self.requires(PendingChecked, world.own_write.is_none_or(|own| own > at || has(world.stored, own)))
            && self.requires(LocksChecked, !world.sees_lock)
            && self.requires(OwnerChecked, !world.sees_fence)
    }
}

impl Model for ProvenModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([IssueTimestamp, Register, Commit, Depose, Fence, WriteElsewhere]);
        actions.extend([Prepare, Decide, Resolve, Backfill, Apply]);
        let sent = world.reads(LAST).filter(|(at, _)| self.requires(Safeguard::TimestampIssued, *at <= world.issued));
        actions.extend(sent.map(Prove));
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let mut next = world.clone();
        let is_locked = world.is_prepared && !world.is_resolved;
        match step {
            Step::IssueTimestamp => _ = next.issue()?,
            Step::Register if world.own_write.is_none() => next.own_write = Some(next.issue()?),
            Step::Commit if !world.is_fenced && !is_locked => {
                next.write(world.own_write.filter(|at| !has(world.committed, *at))?);
            }
            Step::Depose => next.is_deposed = true,
            Step::Fence if !world.is_fenced && !is_locked => {
                next.is_fenced = true;
                next.unapplied.push(Entry::ReadFence);
            }
            Step::WriteElsewhere
                if (world.is_deposed || world.is_fenced) && !world.is_written_elsewhere && !is_locked =>
            {
                let at = next.issue()?;
                next.write(at);
                next.is_written_elsewhere = true;
            }
            Step::Prepare if !world.is_prepared && !world.is_fenced => {
                next.is_prepared = true;
                next.unapplied.push(Entry::Lock);
            }
            Step::Decide if is_locked && world.decided.is_none() => {
                let at = next.issue()?;
                next.decided = Some(at);
                next.committed = world.committed | (1 << at);
            }
            Step::Resolve if is_locked => {
                next.is_resolved = true;
                next.unapplied.push(Entry::Resolve(world.decided?));
            }
            Step::Backfill if !has(world.committed, OLD) => next.write(OLD),
            Step::Apply if !world.unapplied.is_empty() => next.apply(),
            Step::Prove(read) if self.requires(Safeguard::ProofSucceeded, !world.is_deposed) => {
                // A deposed leader does not know what is committed.
                next.proof = Some((read, if world.is_deposed { 0 } else { world.unapplied.len() }));
            }
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SNAPSHOTS_ARE_COMPLETE, |model: &Self, world: &World| {
                !world.reads(world.issued).any(|read| model.serves(world, read) && world.misses(read))
            }),
            Property::sometimes("a deposed leader that lacks a write serves", |model: &Self, world: &World| {
                world.is_deposed && world.misses((LAST, false)) && model.serves(world, (1, true))
            }),
        ]
    }
}
