//! Property tests with random client operations during a move.

use drover_fsm::moving::{ImportPhase, MoveStep};
use drover_fsm::{Command, MoveCommand};
use drover_rafttypes::ControlReply;
use drover_types::{GroupId, Interval, JobEpoch, JobId, ShardId};
use proptest::prelude::*;

use super::range::*;
use crate::support::*;

/// A client operation at the source between two chunks.
#[derive(Debug, Clone)]
enum ClientOp {
    Put(u8),
    PutExpiring(u8),
    Delete(u8),
    DeleteRange(u8, u8),
    Idempotent(u8),
    Commit(u8, u8),
    Prepare(u8),
    Resolve { commits: bool },
}

const NAMES: [&str; 8] = ["a", "b", "c", "cc", "d", "e", "ez", "f"];

fn any_op() -> impl Strategy<Value = ClientOp> {
    let name = 0u8..8;
    prop_oneof![
        4 => name.clone().prop_map(ClientOp::Put),
        1 => name.clone().prop_map(ClientOp::PutExpiring),
        2 => name.clone().prop_map(ClientOp::Delete),
        1 => (name.clone(), name.clone()).prop_map(|(a, b)| ClientOp::DeleteRange(a, b)),
        2 => name.clone().prop_map(ClientOp::Idempotent),
        2 => (name.clone(), name.clone()).prop_map(|(a, b)| ClientOp::Commit(a, b)),
        2 => name.prop_map(ClientOp::Prepare),
        2 => any::<bool>().prop_map(|commits| ClientOp::Resolve { commits }),
    ]
}

/// Writes to the source like clients, ignoring refusals.
struct Writers {
    now: u64,
    /// Unresolved prepared transactions: id, start timestamp and key.
    prepared: Vec<(u8, u64, &'static str)>,
}

impl Writers {
    fn run(&mut self, replica: &mut Replica, op: &ClientOp) {
        self.now += 10;
        let now = self.now;
        let id = (self.now / 10) as u8;
        let name = |n: u8| NAMES[n as usize];
        let write = match op {
            ClientOp::Put(n) => at(now, put(name(*n), "v")),
            ClientOp::PutExpiring(n) => at(now, put_ttl(name(*n), "v", 1)),
            ClientOp::Delete(n) => at(now, delete(name(*n))),
            ClientOp::DeleteRange(a, b) if name(*a) < name(*b) => at(now, delete_range(name(*a), name(*b))),
            ClientOp::DeleteRange(..) => return,
            ClientOp::Idempotent(n) => once(now, put(name(*n), "i"), &id.to_string(), 1 << 40),
            ClientOp::Commit(a, b) if a != b => {
                let mutations = puts(&[(name(*a), "t"), (name(*b), "t")]);
                step(now, commit(txn(id, 1), now - 1, mutations, reads(&[], &[])))
            }
            ClientOp::Commit(..) => return,
            ClientOp::Prepare(n) => {
                let write = step(now, prepare(txn(id, 1), now - 1, name(*n), puts(&[(name(*n), "p")])));
                if replica.write(write).is_ok() {
                    self.prepared.push((id, now - 1, name(*n)));
                }
                return;
            }
            ClientOp::Resolve { commits } => {
                let Some((id, start, key)) = self.prepared.pop() else { return };
                match commits {
                    true => step(now, decide(txn(id, 1), start, start + 3, &[key], &[])),
                    false => step(now, rollback(txn(id, 1), start, key, None)),
                }
            }
        };
        let _ = replica.write(write);
    }

    /// Resolves all prepared transactions.
    fn drain(&mut self, replica: &mut Replica) {
        while !self.prepared.is_empty() {
            self.run(replica, &ClientOp::Resolve { commits: self.now.is_multiple_of(20) });
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    /// The closed copy equals the source and contains every acknowledged write, for any concurrent client operations,
    /// even if the move lifts its fence and retries.
    ///
    /// Hazard H13.
    #[test]
    fn every_write_during_a_copy_reaches_the_target(
        before in proptest::collection::vec(any_op(), 0..20),
        meanwhile in proptest::collection::vec((any_op(), 0u8..4), 0..40),
        scan_at in 0usize..40,
        unfence in any::<bool>(),
    ) {
        let mut this = Move::new();
        let mut writers = Writers { now: 10, prepared: Vec::new() };
        for op in &before {
            writers.run(&mut this.source, op);
        }
        this.begin();
        for (n, (op, then)) in meanwhile.iter().enumerate() {
            writers.run(&mut this.source, op);
            if n == scan_at {
                this.scan();
            }
            match then {
                0 => drop(this.copy_chunk()),
                1 if !this.copy_chunk() => drop(this.copy_tracked(None)),
                2 if unfence && n % 7 == 0 => {
                    this.at_source(MoveStep::ApplyWriteFence);
                    this.epoch += 1;
                    prop_assert_eq!(this.at_source(MoveStep::Clear), ControlReply::Done);
                }
                _ => {}
            }
        }
        prop_assert_eq!(this.at_source(MoveStep::ApplyWriteFence), ControlReply::Done);
        writers.drain(&mut this.source);
        this.finish_copy();
        prop_assert_eq!(this.phase(), ImportPhase::Closed);
        let ours = rows(&this.source, ShardId(1), &moving());
        prop_assert_eq!(ours, rows(&this.target, COPY, &Interval::all()));
        this.cut_over(writers.now + 1);
        prop_assert!(rows(&this.source, ShardId(1), &moving()).is_empty());
    }

    /// The same log produces the same state, regardless of batch boundaries and restarts.
    #[test]
    fn move_steps_do_not_depend_on_batch_boundaries(
        meanwhile in proptest::collection::vec((any_op(), 0u8..6), 1..30),
        cuts in proptest::collection::vec(1usize..7, 1..10),
        restarts in any::<bool>(),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let mut one = Replica::bootstrapped(dir.path());
        let mut log = Vec::new();
        let mut writers = Writers { now: 10, prepared: Vec::new() };
        let mut epoch = 1;
        for (op, then) in &meanwhile {
            let step = match then {
                0 => MoveStep::ArmMigration { interval: moving(), target: GroupId(4) },
                1 => MoveStep::ApplyWriteFence,
                2 => MoveStep::Clear,
                3 => MoveStep::Retire,
                4 => MoveStep::PrepareImport { interval: interval("A", "B"), shard: COPY, source: GroupId(9) },
                _ => MoveStep::Seal,
            };
            epoch += u64::from(*then == 2);
            let job = JobId(if *then == 4 { 70 } else { 5 });
            let command = Command::Move(Box::new(MoveCommand { job, epoch: JobEpoch(epoch), step }));
            let index = one.next_index();
            log.push(entry(1, index, &command));
            one.command(command);
            let before = one.next_index();
            writers.run(&mut one, op);
            if one.next_index() > before {
                // Take the write's entry from the first replica's log.
                log.push(one.log.last().cloned().unwrap());
            }
        }
        let other_dir = tempfile::tempdir().unwrap();
        let mut two = Replica::bootstrapped(other_dir.path());
        let mut rest = &log[..];
        for size in cuts.iter().cycle() {
            if rest.is_empty() {
                break;
            }
            let (head, tail) = rest.split_at((*size).min(rest.len()));
            two.apply(head);
            rest = tail;
            if restarts {
                two.store.flush().unwrap();
                let env = two.env.clone();
                let path = two.store.dir().to_owned();
                drop(two);
                two = Replica::open(&env, &path);
            }
        }
        prop_assert_eq!(&one.state, &two.state);
        prop_assert_eq!(one.digest(), two.digest());
    }
}
