//! Decides which timestamps the operations of one entry need (`docs/internals/design/0003-timestamps.md`).
//!
//! One request serves the whole entry. If it asks for multiples of the step, the oracle gives the values between them to
//! no other caller, so the entry's other operations take those.

use bytes::Bytes;
use drover_catalog::keyspace::Keyspaces;
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Issued, Reason, Step, Timestamp, TxnDecide, TxnWrite, WriteKind};

/// The timestamp that one operation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Apply ignores it.
    Nothing,
    /// One of its own.
    Fresh,
    /// A multiple of the oracle's step. The number is the keyspace's step, if it is known.
    Multiple(Option<u64>),
}

impl Need {
    pub fn of(kind: &WriteKind, keyspaces: &Keyspaces) -> Self {
        let of_key = |key: &Bytes| Self::of_step(keyspaces.step_of(key));
        match kind {
            WriteKind::Put { key, .. }
            | WriteKind::Delete { key }
            | WriteKind::CompareAndSet { key, .. }
            | WriteKind::Atomic { key, .. } => of_key(key),
            WriteKind::DeleteRange { interval, .. } => Self::of_step(keyspaces.step_within(interval)),
            WriteKind::Settle { .. } => Self::Fresh,
            WriteKind::Txn(step) => match step.as_ref() {
                TxnWrite::Commit(_) => step.keys().map(of_key).find(|need| *need != Self::Fresh).unwrap_or(Self::Fresh),
                TxnWrite::Prepare(_) | TxnWrite::Heartbeat(_) | TxnWrite::Rollback(_) => {
                    if guards::on(Guard::LockTimeIsFresh) { Self::Fresh } else { Self::Nothing }
                }
                TxnWrite::Decide(_) | TxnWrite::Resolve(_) | TxnWrite::Finish(_) => Self::Nothing,
            },
        }
    }

    fn of_step(step: Option<u64>) -> Self {
        match step {
            Some(1) => Self::Fresh,
            None if !guards::on(Guard::UnknownKeyspaceHasStep) => Self::Fresh,
            step => Self::Multiple(step),
        }
    }
}

/// What an entry asks of the oracle.
#[derive(Debug)]
pub struct Demand {
    /// In entry order.
    pub needs: Vec<Need>,
    pub count: u32,
    /// Whether `count` is in multiples of the step, instead of consecutive timestamps.
    pub in_multiples: bool,
}

impl Demand {
    /// `step` is the oracle's, or [`Step::ONE`] while that is unknown, which only asks for more than is needed.
    pub fn new(needs: Vec<Need>, step: Step) -> Self {
        let in_multiples = needs.iter().any(|need| matches!(need, Need::Multiple(_)));
        Self { count: count(&needs, if in_multiples { step } else { Step::ONE }), needs, in_multiples }
    }

    /// Returns each operation's timestamp. One that needs none repeats the one before it, starting with `last`.
    ///
    /// # Errors
    /// If `issued` has a smaller step than the oracle or a keyspace has stated.
    pub fn assign(&self, issued: Issued, mut last: Timestamp) -> Result<Vec<Timestamp>, Error> {
        if count(&self.needs, issued.step) > self.count {
            return Err(off_step(issued.first));
        }
        let stamp = |(need, offset): (&Need, Option<u64>)| {
            last = offset.map_or(last, |offset| Timestamp::from_raw(issued.first.raw() + offset));
            if let Need::Multiple(step) = need {
                check(last, *step)?;
            }
            Ok(last)
        };
        self.needs.iter().zip(offsets(&self.needs, issued.step)).map(stamp).collect()
    }
}

/// The distance of each operation's timestamp from the first issued one.
fn offsets(needs: &[Need], step: Step) -> impl Iterator<Item = Option<u64>> {
    let mut next: u64 = 0;
    needs.iter().map(move |need| {
        let offset = match need {
            Need::Nothing => return None,
            Need::Fresh => next,
            Need::Multiple(_) => next.next_multiple_of(step.get()),
        };
        next = offset + 1;
        Some(offset)
    })
}

/// The number of multiples that enclose all offsets. The values above the last one go to other callers.
fn count(needs: &[Need], step: Step) -> u32 {
    let count = offsets(needs, step).flatten().last().map_or(0, |last| last.div_ceil(step.get()) + 1);
    u32::try_from(count).expect("an entry has at most max_entry_ops operations")
}

/// Refuses a decision whose coordinator chose a commit timestamp between two revisions.
pub fn check_decision(decide: &TxnDecide, keyspaces: &Keyspaces) -> Result<(), Error> {
    decide.keys.iter().chain(&decide.remote).try_for_each(|key| check(decide.commit_ts, keyspaces.step_of(key)))
}

/// Refuses a series of timestamps unless all are multiples of a keyspace's `step`.
pub fn check_all(issued: Issued, step: Option<u64>) -> Result<(), Error> {
    check(issued.first, step).and_then(|()| check(issued.skip(1).first, step))
}

fn check(at: Timestamp, step: Option<u64>) -> Result<(), Error> {
    let is_between = step.is_some_and(|step| !at.raw().is_multiple_of(step));
    if is_between && guards::on(Guard::CommitHasRevision) { Err(off_step(at)) } else { Ok(()) }
}

fn off_step(at: Timestamp) -> Error {
    let message = format!("timestamp {at} does not follow the cluster's step; nothing was changed; report this bug");
    Error::definite(Reason::Internal, message)
}

#[cfg(test)]
mod tests {
    use drover_catalog::keyspace::{Keyspace, KeyspaceState, Revisions, Served};
    use drover_types::{Attempt, CatalogVersion, Interval, KeyspaceId, Marker, TxnHeartbeat, TxnId, TxnRef};

    use super::Need::{Fresh, Multiple, Nothing};
    use super::*;

    const TXN: TxnRef = TxnRef { id: TxnId([1; 16]), attempt: Attempt::MAX };
    const REVISION: Need = Multiple(Some(4));
    const UNKNOWN: Need = Multiple(None);

    fn key(keyspace: u32) -> Bytes {
        Marker::new([7; 16]).prefix_of(KeyspaceId(keyspace))
    }

    /// Keyspace 1 is plain, and keyspace 2 is detached and has the step 4.
    fn keyspaces() -> Keyspaces {
        let mut all = [1, 2].map(|id| Keyspace::new(id, id.to_string(), None, KeyspaceState::Complete));
        all[1].served = Some(Served::new("etcd".to_owned(), false, Some(Revisions::new(1, Timestamp::ZERO, 4, 0))));
        Keyspaces::new(CatalogVersion(1), Some(key(1).slice(..17)), true, all)
    }

    fn decision(commit_ts: u64, key: Bytes) -> TxnDecide {
        let start_ts = Timestamp::ZERO;
        let commit_ts = Timestamp::from_raw(commit_ts);
        TxnDecide { txn: TXN, start_ts, commit_ts, fingerprint: 0, keys: vec![key], remote: Vec::new() }
    }

    /// Hazard H88.
    #[test]
    fn only_writes_that_certainly_have_no_revision_are_exempt_from_the_step() {
        let needs = |kind| [keyspaces(), Keyspaces::default()].map(|map| Need::of(&kind, &map));
        let range = |interval| needs(WriteKind::DeleteRange { interval, resume: None });
        let table = [
            (Bytes::from("a"), [Fresh, Fresh]),
            (vec![0xff, 1].into(), [Fresh, UNKNOWN]),
            (key(1), [Fresh, UNKNOWN]),
            (key(2), [REVISION, UNKNOWN]),
            (key(3), [UNKNOWN, UNKNOWN]),
        ];
        for (key, expected) in table {
            assert_eq!(range(Interval::prefix(key.clone())), expected, "{key:?}");
            assert_eq!(needs(WriteKind::Delete { key }), expected);
        }
        for across in [Interval::all(), Interval::point(key(1)).hull(&Interval::point(key(2)))] {
            assert_eq!(range(across), [UNKNOWN; 2]);
        }
    }

    /// Hazard H89.
    #[test]
    fn only_steps_that_ignore_the_time_reuse_a_timestamp() {
        let need = |step| Need::of(&WriteKind::Txn(Box::new(step)), &keyspaces());
        assert_eq!(need(TxnWrite::Decide(decision(4, key(2)))), Nothing);
        assert_eq!(need(TxnWrite::Heartbeat(TxnHeartbeat { txn: TXN, primary: key(2), ttl_ms: 1 })), Fresh);
    }

    #[test]
    fn operations_without_a_revision_take_the_values_between_the_multiples() {
        let step = Step::new(4).unwrap();
        let table: [(&[Need], u32, &[u64]); 5] = [
            (&[Nothing, Nothing], 0, &[7, 7]),
            (&[Nothing, Fresh, Nothing, Fresh], 2, &[7, 20, 20, 21]),
            (&[UNKNOWN, UNKNOWN, REVISION], 3, &[20, 24, 28]),
            (&[REVISION, Fresh, Fresh, Fresh, REVISION], 2, &[20, 21, 22, 23, 24]),
            (&[Fresh, Fresh, REVISION, Fresh], 3, &[20, 21, 24, 25]),
        ];
        for (needs, count, expected) in table {
            assert_eq!(Demand::new(needs.into(), step).count, count, "{needs:?}");
            for known in [step, Step::ONE] {
                let issued = Issued::new(Timestamp::from_raw(20), step);
                let stamps = Demand::new(needs.into(), known).assign(issued, Timestamp::from_raw(7)).unwrap();
                assert_eq!(stamps.into_iter().map(Timestamp::raw).collect::<Vec<_>>(), expected);
            }
        }
    }

    /// Hazard H88.
    #[test]
    fn a_commit_between_two_revisions_is_refused() {
        let is_allowed = |(at, keyspace)| check_decision(&decision(at, key(keyspace)), &keyspaces()).is_ok();
        assert_eq!([(5, 1), (4, 2), (5, 2)].map(is_allowed), [true, true, false]);
        for needs in [vec![REVISION, REVISION], vec![REVISION, Fresh, Fresh]] {
            let issued = Issued::consecutive(Timestamp::from_raw(20));
            Demand::new(needs, Step::new(4).unwrap()).assign(issued, Timestamp::ZERO).unwrap_err();
        }
    }
}
