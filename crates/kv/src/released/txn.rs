//! Transaction steps, in the shapes of release 0.5. The types of the same names in [`crate::node`] explain them.

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::Interval;

use crate::{
    Error, Limits, ReadSet, RollbackCause, TxnDecide, TxnFinish, TxnHeartbeat, TxnId, TxnRef, Update, Verdict, node,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    pub key: Bytes,
    pub update: Update,
}

impl Mutation {
    pub fn payload_bytes(&self) -> usize {
        let value = match &self.update {
            Update::Put { value, .. } => value.len(),
            Update::Delete => 0,
        };
        self.key.len() + value
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnCommit {
    pub txn: TxnRef,
    pub start_ts: Timestamp,
    pub mutations: Vec<Mutation>,
    pub reads: ReadSet,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnPrepare {
    pub txn: TxnRef,
    pub start_ts: Timestamp,
    pub primary: Bytes,
    pub fingerprint: u64,
    pub ttl_ms: u64,
    pub supersedes: bool,
    pub mutations: Vec<Mutation>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnResolve {
    pub txn: TxnRef,
    pub start_ts: Timestamp,
    pub verdict: Verdict,
    pub keys: Vec<Bytes>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnRollback {
    pub txn: TxnRef,
    pub start_ts: Timestamp,
    pub primary: Bytes,
    pub cause: RollbackCause,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnWrite {
    Commit(TxnCommit),
    Prepare(TxnPrepare),
    Decide(TxnDecide),
    Resolve(TxnResolve),
    Rollback(TxnRollback),
    Heartbeat(TxnHeartbeat),
    Finish(TxnFinish),
}

impl TxnWrite {
    pub fn id(&self) -> TxnId {
        match self {
            TxnWrite::Commit(TxnCommit { txn, .. })
            | TxnWrite::Prepare(TxnPrepare { txn, .. })
            | TxnWrite::Decide(TxnDecide { txn, .. })
            | TxnWrite::Resolve(TxnResolve { txn, .. })
            | TxnWrite::Rollback(TxnRollback { txn, .. })
            | TxnWrite::Heartbeat(TxnHeartbeat { txn, .. })
            | TxnWrite::Finish(TxnFinish { txn, .. }) => txn.id,
        }
    }

    pub fn ends_a_transaction(&self) -> bool {
        match self {
            TxnWrite::Commit(_) | TxnWrite::Prepare(_) => false,
            TxnWrite::Decide(_)
            | TxnWrite::Resolve(_)
            | TxnWrite::Rollback(_)
            | TxnWrite::Heartbeat(_)
            | TxnWrite::Finish(_) => true,
        }
    }

    pub fn keys(&self) -> Box<dyn Iterator<Item = &Bytes> + '_> {
        match self {
            TxnWrite::Commit(TxnCommit { mutations, .. }) | TxnWrite::Prepare(TxnPrepare { mutations, .. }) => {
                Box::new(mutations.iter().map(|mutation| &mutation.key))
            }
            TxnWrite::Decide(TxnDecide { keys, .. }) | TxnWrite::Resolve(TxnResolve { keys, .. }) => {
                Box::new(keys.iter())
            }
            TxnWrite::Rollback(TxnRollback { primary, .. })
            | TxnWrite::Heartbeat(TxnHeartbeat { primary, .. })
            | TxnWrite::Finish(TxnFinish { primary, .. }) => Box::new(std::iter::once(primary)),
        }
    }

    pub fn first_key(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        self.keys().next().unwrap_or(&NONE)
    }

    pub(crate) fn hull(&self) -> Interval {
        let point = |key: &Bytes| Interval::point(key.clone());
        let reads = self.reads().into_iter();
        let read = reads.flat_map(|reads| reads.keys.iter().map(point).chain(reads.intervals.iter().cloned()));
        let all = self.keys().map(point).chain(read);
        all.reduce(|hull, next| hull.hull(&next)).unwrap_or_else(|| Interval::point(Bytes::new()))
    }

    pub fn reads(&self) -> Option<&ReadSet> {
        match self {
            TxnWrite::Commit(commit) => Some(&commit.reads),
            TxnWrite::Prepare(_)
            | TxnWrite::Decide(_)
            | TxnWrite::Resolve(_)
            | TxnWrite::Rollback(_)
            | TxnWrite::Heartbeat(_)
            | TxnWrite::Finish(_) => None,
        }
    }

    pub fn payload_bytes(&self) -> usize {
        let mutations = |mutations: &[Mutation]| mutations.iter().map(Mutation::payload_bytes).sum::<usize>();
        let keys = |keys: &[Bytes]| keys.iter().map(Bytes::len).sum::<usize>();
        match self {
            TxnWrite::Commit(commit) => mutations(&commit.mutations) + commit.reads.payload_bytes(),
            TxnWrite::Prepare(prepare) => mutations(&prepare.mutations) + prepare.primary.len(),
            TxnWrite::Decide(decide) => keys(&decide.keys) + keys(&decide.remote),
            TxnWrite::Resolve(resolve) => keys(&resolve.keys),
            TxnWrite::Rollback(TxnRollback { primary, .. })
            | TxnWrite::Heartbeat(TxnHeartbeat { primary, .. })
            | TxnWrite::Finish(TxnFinish { primary, .. }) => primary.len(),
        }
    }
}

impl Limits {
    /// Checks a transaction's mutations and read set.
    ///
    /// # Errors
    /// The first limit it exceeds, a duplicate key, or bounds that are reversed; definite.
    pub fn check_txn(&self, mutations: &[Mutation], reads: &ReadSet) -> Result<(), Error> {
        let convert = |Mutation { key, update }| node::Mutation { key, update: update.into() };
        self.check_mutations(&mutations.iter().cloned().map(convert).collect::<Vec<_>>(), reads)
    }
}
