//! Drives a job to completion against the logs of two groups, with concurrent writes, driver failures between steps,
//! duplicate messages, fence overruns and operator commands.

use std::collections::BTreeMap;

use drover_catalog::job::{JobEvent, JobPhase, JobStep, WaitingFor};
use drover_mvcc::Stored;
use drover_types::{CatalogVersion, LogicalKey, Outcome, ShardId};
use proptest::prelude::*;

use crate::support::job::{Driver, JOB, Side, moving};
use crate::support::*;

const NAMES: [&str; 6] = ["b", "c", "d", "e", "ez", "f"];

#[derive(Debug, Clone)]
enum Action {
    /// The driver observes both groups and takes the next step.
    Drive,
    /// A client writes to the owner named in the catalog.
    Write(u8),
    /// A client with stale routes writes to the other group.
    StaleWrite(u8),
    /// A transaction prepares at the source. `Resolve` ends the oldest prepared one.
    Prepare(u8),
    Resolve,
    /// An earlier command is delivered again.
    Late(u16),
    /// Sets whether the copy keeps up with the writes.
    PauseFits(bool),
    /// Sets whether the fence has exceeded its time limit.
    Overrun(bool),
    Pause,
    Resume,
    Fail,
    Retry,
    Abandon,
    /// A replica flushes its store.
    Flush(bool),
    /// A replica crashes and recovers from its durable state and its log.
    Restart(bool),
}

fn any_action() -> impl Strategy<Value = Action> {
    let key = 0u8..6;
    prop_oneof![
        24 => Just(Action::Drive),
        8 => key.clone().prop_map(Action::Write),
        2 => key.clone().prop_map(Action::StaleWrite),
        3 => key.prop_map(Action::Prepare),
        3 => Just(Action::Resolve),
        8 => any::<u16>().prop_map(Action::Late),
        2 => any::<bool>().prop_map(Action::PauseFits),
        2 => any::<bool>().prop_map(Action::Overrun),
        1 => Just(Action::Pause),
        1 => Just(Action::Resume),
        1 => Just(Action::Fail),
        1 => Just(Action::Retry),
        1 => Just(Action::Abandon),
        1 => any::<bool>().prop_map(Action::Flush),
        1 => any::<bool>().prop_map(Action::Restart),
    ]
}

struct World {
    drive: Driver,
    /// The commit timestamp of the latest acknowledged write to each key.
    acknowledged: BTreeMap<&'static str, u64>,
    /// Transactions prepared at the source: id, start timestamp and key.
    prepared: Vec<(u8, u64, &'static str)>,
    ids: u8,
}

impl World {
    fn new() -> Self {
        Self { drive: Driver::new(), acknowledged: BTreeMap::new(), prepared: Vec::new(), ids: 0 }
    }

    fn tick(&mut self) -> u64 {
        self.drive.now += 10;
        self.drive.now
    }

    fn replica(&mut self, source: bool) -> &mut Replica {
        if source { &mut self.drive.source } else { &mut self.drive.target }
    }

    /// Returns the key's owner according to the catalog, and the catalog version.
    fn owner(&mut self, name: &str) -> (&mut Replica, u64) {
        let version = self.drive.version;
        let moved = self.drive.job.is_handed_over() && moving().contains(name.as_bytes());
        (if moved { &mut self.drive.target } else { &mut self.drive.source }, version)
    }

    fn write(&mut self, name: &'static str, stale: bool) {
        let now = self.tick();
        let (_, version) = self.owner(name);
        let mut write = at(now, put(name, &now.to_string()));
        write.op.observed_version = Some(CatalogVersion(if stale { 1 } else { version }));
        let replica = match stale {
            true if self.drive.job.is_handed_over() => &mut self.drive.source,
            true => &mut self.drive.target,
            false => self.owner(name).0,
        };
        if let Ok(Outcome::Written { commit_ts }) = replica.write(write) {
            assert!(!stale || !moving().contains(name.as_bytes()), "a write with stale routes was accepted");
            self.acknowledged.insert(name, commit_ts.raw());
        }
    }

    fn prepare(&mut self, name: &'static str) {
        let now = self.tick();
        self.ids = self.ids.wrapping_add(1);
        let id = self.ids;
        let mut write = step(now, prepare(txn(id, 1), now - 1, name, puts(&[(name, &now.to_string())])));
        write.op.observed_version = Some(CatalogVersion(self.drive.version));
        if self.drive.source.write(write).is_ok() {
            self.prepared.push((id, now - 1, name));
        }
    }

    /// Rolls back the oldest prepared transaction, or commits it at a timestamp below all later operations.
    fn resolve(&mut self) {
        let now = self.tick();
        if self.prepared.is_empty() {
            return;
        }
        let (id, start, name) = self.prepared.remove(0);
        let commits = id.is_multiple_of(3);
        let end = match commits {
            true => decide(txn(id, 1), start, start + 2, &[name], &[]),
            false => rollback(txn(id, 1), start, name, None),
        };
        let mut write = step(now, end);
        write.op.observed_version = Some(CatalogVersion(self.drive.version));
        match self.drive.source.write(write) {
            Ok(_) if commits => drop(self.acknowledged.insert(name, start + 2)),
            Ok(_) => {}
            Err(refusal) => panic!("the end of a prepared transaction was refused: {refusal:?}"),
        }
    }

    fn perform(&mut self, action: &Action) {
        let name = |n: &u8| NAMES[*n as usize];
        match action {
            Action::Drive => drop(self.drive.drive()),
            Action::Write(n) => self.write(name(n), false),
            Action::StaleWrite(n) => self.write(name(n), true),
            Action::Prepare(n) => self.prepare(name(n)),
            Action::Resolve => self.resolve(),
            Action::Late(n) if !self.drive.sent.is_empty() => {
                let (side, command) = self.drive.sent[*n as usize % self.drive.sent.len()].clone();
                self.drive.deliver(side, command);
            }
            Action::Late(_) => {}
            Action::PauseFits(fits) => self.drive.pause_fits = *fits,
            Action::Overrun(overrun) => self.drive.overrun = *overrun,
            // The catalog may refuse these events.
            Action::Pause => drop(self.drive.event(None, JobEvent::Pause)),
            Action::Resume => drop(self.drive.event(None, JobEvent::Resume)),
            Action::Fail => {
                let epoch = Some(self.drive.job.epoch);
                drop(self.drive.event(epoch, JobEvent::Fail { why: "x".to_owned() }));
            }
            Action::Retry => drop(self.drive.event(None, JobEvent::Retry)),
            Action::Abandon => drop(self.drive.event(None, JobEvent::Abandon)),
            Action::Flush(source) => drop(self.replica(*source).store.flush().unwrap()),
            Action::Restart(source) => self.replica(*source).restart(),
        }
        assert!(
            !(Driver::serves(&self.drive.source.state) && Driver::serves(&self.drive.target.state)),
            "both groups serve the range, after {action:?} in {:?}",
            self.drive.job.phase
        );
    }

    /// Drives the job to its end, resuming and retrying as needed.
    fn finish(&mut self) {
        self.drive.pause_fits = true;
        self.drive.overrun = false;
        for _ in 0..2_000 {
            if self.drive.job.phase.has_ended() {
                return;
            }
            match self.drive.drive() {
                JobStep::Wait(WaitingFor::Resume) => self.drive.event(None, JobEvent::Resume).unwrap(),
                JobStep::Wait(WaitingFor::Retry) => self.drive.event(None, JobEvent::Retry).unwrap(),
                JobStep::ResolveLocks => self.resolve(),
                _ => {}
            }
        }
        panic!("the job does not end: {:?}, {:?}", self.drive.job, self.drive.observe());
    }

    fn check(&mut self) {
        while !self.prepared.is_empty() {
            self.resolve();
        }
        let moved = self.drive.job.phase == JobPhase::Done;
        assert_eq!(
            (Driver::serves(&self.drive.source.state), Driver::serves(&self.drive.target.state)),
            (!moved, moved)
        );
        for (name, commit_ts) in self.acknowledged.clone() {
            let (replica, _) = self.owner(name);
            let shard = replica.state.owner_of(&drover_types::Interval::point(name)).unwrap()[0].shard;
            let newest = replica.store.snapshot().newest(shard, &LogicalKey::plain(name)).unwrap();
            assert_eq!(newest.map(|(at, _)| at.raw()), Some(commit_ts), "{name} after {:?}", self.drive.job.phase);
        }
        for replica in [&self.drive.source, &self.drive.target] {
            let moves = &replica.state.moves;
            assert!(moves.sources.is_empty() && moves.imports.is_empty() && moves.is_retired(JOB), "{moves:?}");
        }
        // Released rows and copies that were never activated have been deleted.
        let left = |replica: &Replica, shard: ShardId| {
            let all = drover_mvcc::ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
            let kind = drover_mvcc::RowKind::Version;
            replica.store.snapshot().export(kind, shard, &moving(), ts(0), b"", all).unwrap().rows.len()
        };
        if moved {
            assert_eq!(left(&self.drive.source, ShardId(1)), 0);
        }
        let kept = if moved { self.drive.job.shard } else { ShardId(0) };
        for shard in (90..130).map(ShardId).filter(|shard| *shard != kept) {
            assert_eq!(left(&self.drive.target, shard), 0, "shard {shard}");
        }
        // The range accepts writes routed with the current catalog version.
        for name in ["c", "ez"] {
            let before = self.acknowledged.get(name).copied();
            self.write(name, false);
            assert_ne!(self.acknowledged.get(name).copied(), before, "{name} cannot be written");
        }
        for (side, command) in self.drive.sent.clone() {
            self.drive.deliver(side, command);
        }
        let serves = (Driver::serves(&self.drive.source.state), Driver::serves(&self.drive.target.state));
        assert_eq!(serves, (!moved, moved), "late messages changed the serving group");
    }
}

#[test]
fn a_job_without_faults_moves_its_range() {
    let mut world = World::new();
    for name in NAMES {
        world.write(name, false);
    }
    world.finish();
    assert_eq!((world.drive.job.phase, world.drive.job.epoch.0, world.drive.job.fences), (JobPhase::Done, 1, 1));
    world.check();
    let stored = world.drive.target.store.snapshot().newest(world.drive.job.shard, &LogicalKey::plain("d")).unwrap();
    std::assert_matches!(stored, Some((_, Stored::Put { .. })));
}

/// Hazard H17.
#[test]
fn abandoning_a_job_in_any_phase_loses_nothing() {
    for steps in 0..40 {
        let mut world = World::new();
        world.write("d", false);
        for _ in 0..steps {
            world.perform(&Action::Drive);
        }
        let refused = world.drive.event(None, JobEvent::Abandon).is_err();
        assert_eq!(refused, world.drive.job.is_handed_over(), "after {steps} steps");
        world.finish();
        let phase = if refused { JobPhase::Done } else { JobPhase::Abandoned };
        assert_eq!(world.drive.job.phase, phase, "after {steps} steps");
        world.check();
    }
}

/// Hazard H26.
#[test]
fn steps_of_a_deposed_driver_have_no_effect_in_a_new_epoch() {
    let mut world = World::new();
    world.write("d", false);
    while world.drive.job.phase != JobPhase::DeltaCopy {
        world.perform(&Action::Drive);
    }
    world.perform(&Action::Overrun(true));
    while world.drive.job.phase != JobPhase::Backfill {
        world.perform(&Action::Drive);
    }
    world.perform(&Action::Overrun(false));
    world.perform(&Action::Drive);
    world.write("d", false);
    assert_eq!(world.acknowledged["d"], world.drive.now, "the fence was lifted");
    for (side, command) in world.drive.sent.clone() {
        world.drive.deliver(side, command);
    }
    world.write("d", false);
    assert_eq!(world.acknowledged["d"], world.drive.now, "no late message sets it again");
    assert!(world.drive.sent.iter().any(|(side, _)| *side == Side::Source));
    world.finish();
    world.check();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// In any history, the two groups never serve the range at the same time, the job ends, acknowledged writes
    /// survive, and abandoned copies are deleted.
    #[test]
    fn a_job_always_ends_without_losing_writes(history in proptest::collection::vec(any_action(), 0..120)) {
        let mut world = World::new();
        for name in NAMES {
            world.write(name, false);
        }
        for action in &history {
            world.perform(action);
        }
        world.finish();
        world.check();
    }
}
