//! Log commands, in the shapes of release 0.5. The types of the same names in [`crate::node`] explain them.

use drover_catalog::CatalogCommand;
use drover_hlc::{PhysicalMs, Timestamp};
use drover_keys::{CatalogVersion, Interval, JobId};
use drover_kv::{Error, KeyspaceStep, WriteOp};
use drover_rafttypes::CommandBytes;
use drover_wire::{Released, mirror};

pub use crate::codec::entry::{FORMAT, Grant, MoveCommand, RecordName, TxnRecordName};
use crate::{ApplyError, node};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimedWrite {
    pub op: WriteOp,
    pub commit_ts: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Write(Vec<TimedWrite>),
    GrantRange(Vec<Grant>),
    SetCeiling(PhysicalMs),
    AdvanceSafePoint(Timestamp),
    AdvanceRecordHorizon(Timestamp),
    RemoveRecords(Vec<RecordName>),
    TakeDigest { request_id: u64 },
    Catalog(Box<CatalogCommand>),
    AdvanceTxnHorizon(Timestamp),
    RemoveTxnRecords(Vec<TxnRecordName>),
    Move(Box<MoveCommand>),
    AdvanceJobHorizon(JobId),
    JoinIntervals(Interval),
    Keyspace(KeyspaceStep, CatalogVersion),
}

mirror! { struct TimedWrite => node::TimedWrite { commit_ts; op } }

mirror! {
    enum Command => node::Command {
        Write(; writes), GrantRange(grants), SetCeiling(ceiling), AdvanceSafePoint(to), AdvanceRecordHorizon(to),
        RemoveRecords(names), TakeDigest { request_id }, AdvanceTxnHorizon(to), RemoveTxnRecords(names),
        Move(command), AdvanceJobHorizon(to), JoinIntervals(interval), Keyspace(step, version)
    }
    into_node { Self::Catalog(command) => node::Command::Catalog(Box::new((*command).into())), }
    from_node {
        node::Command::Catalog(command) if let Some(kind) = command.kind.base().cloned() => {
            let drover_catalog::node::Command { request_id, actor, now, .. } = *command;
            Self::Catalog(Box::new(CatalogCommand { request_id, actor, now, kind }))
        }
    }
}

impl Command {
    pub fn encode(&self, admitted_term: u64) -> Result<CommandBytes, Error> {
        Ok(self.clone().into_node().encode(admitted_term)?)
    }

    pub fn decode(index: u64, bytes: &CommandBytes) -> Result<(u64, Command), ApplyError> {
        let (admitted_term, command) = node::Command::decode(index, bytes)?;
        Ok((admitted_term, Self::from_node(command).map_err(|_| ApplyError::UnknownEntry { index })?))
    }
}
