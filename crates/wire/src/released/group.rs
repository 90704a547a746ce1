//! Calls between nodes, in the shapes of release 0.5. The types of the same names in [`crate::node`] explain them.

use bytes::Bytes;
use drover_catalog::job::{BaseChecksum, JobProgress};
use drover_keys::{CatalogVersion, GroupId, Interval, JobEpoch, JobId};
use drover_kv::{KeyspaceStep, Outcome, ReadOp, ReadReply, WriteOp};

use crate::{CatalogPart, GroupDigest, RangeFacts, mirror, node};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupOp {
    Write(WriteOp),
    Read { op: ReadOp, observed_version: Option<CatalogVersion> },
    Digest { index: u64 },
    Describe { intervals: Vec<Interval> },
    Catalog { command: Bytes },
    ReadCatalog { part: CatalogPart, limit: u32 },
    MoveStep { command: Bytes },
    ObserveMove { job: JobId },
    SumRange { job: JobId, armed_at: u64 },
    ForgetJobs { below: JobId },
    JoinIntervals { interval: Interval },
    Keyspace { step: KeyspaceStep, observed_version: CatalogVersion },
    SlowWriters { job: JobId, epoch: JobEpoch, bytes_per_second: u64, duration_ms: u32 },
    JudgeCatalog { command: Bytes },
    JobProgress { jobs: Vec<JobId> },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCall {
    pub group: GroupId,
    pub timeout_ms: u32,
    pub pass_on: bool,
    pub op: GroupOp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupReply {
    Written(Outcome),
    Read(ReadReply),
    Digest(GroupDigest),
    Described(Vec<RangeFacts>),
    Catalog(Bytes),
    CatalogRows(Vec<(Bytes, Bytes)>),
    Moved(bool),
    MoveFacts(Bytes),
    RangeSum(BaseChecksum),
    Judged { reply: Bytes, changes: bool },
    JobProgress(Vec<JobProgress>),
}

mirror! {
    enum GroupOp => node::GroupOp {
        Write(; op), Read { observed_version; op }, Digest { index }, Describe { intervals }, Catalog { command },
        ReadCatalog { part, limit }, MoveStep { command }, ObserveMove { job }, SumRange { job, armed_at },
        ForgetJobs { below }, JoinIntervals { interval }, Keyspace { step, observed_version },
        SlowWriters { job, epoch, bytes_per_second, duration_ms }, JobProgress { jobs }
    }
    into_node { Self::JudgeCatalog { command } => node::GroupOp::DryRunCatalog { command }, }
    from_node { node::GroupOp::DryRunCatalog { command } => Self::JudgeCatalog { command }, }
}

mirror! { struct GroupCall => node::GroupCall { group, timeout_ms, pass_on; op } }

mirror! {
    enum GroupReply => node::GroupReply {
        Written(; outcome), Read(; reply), Digest(digest), Described(facts), Catalog(reply), CatalogRows(rows),
        Moved(changed), MoveFacts(facts), RangeSum(checksum), JobProgress(jobs)
    }
    into_node { Self::Judged { reply, changes } => node::GroupReply::DryRun { reply, changes }, }
    from_node { node::GroupReply::DryRun { reply, changes } => Self::Judged { reply, changes }, }
}
