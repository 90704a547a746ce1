//! `drover.storage.v1.Command`: the commands in a group's Raft log.

use drover_rafttypes::CommandBytes;
use drover_types::{
    CatalogVersion, Error, Interval, JobEpoch, JobId, KeyspaceStep, PhysicalMs, Reason, RouteId, ShardId, Timestamp,
    TxnId, WriteKind, WriteOp,
};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{
    decode_keyspace_step, decode_operation, decode_range, decode_txn_id, encode_keyspace_step, encode_operation,
    encode_range, encode_txn_id, try_map,
};
use pb::command::Body;
use prost::Message;

use super::ingestion::{self, Ingestion};
use super::{catalog, moving};
use crate::ApplyError;
use crate::moving::MoveStep;

/// The format that this build writes, and the highest it reads. Zero is never written.
pub const FORMAT: u32 = 1;

/// A write and its commit timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimedWrite {
    /// The write operation.
    pub op: WriteOp,
    /// The commit timestamp, which the leader requested from the oracle after registering the keys.
    pub commit_ts: Timestamp,
}

/// One of the intervals that a group owns initially.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The interval of route keys.
    pub interval: Interval,
    /// The route id, for display only.
    pub route: RouteId,
    /// The physical keyspace of the rows.
    pub shard: ShardId,
    /// The catalog version that names this group as the owner.
    pub acquired_version: CatalogVersion,
}

/// Identifies an idempotency record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordName {
    /// Route key of the operation.
    pub route_key: bytes::Bytes,
    /// Idempotency key of the operation.
    pub idempotency_key: bytes::Bytes,
}

/// Identifies a transaction record or marker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TxnRecordName {
    /// The primary, or the first key of a participant.
    pub route_key: bytes::Bytes,
    /// The transaction id.
    pub id: TxnId,
    /// True for a participant's marker, false for the outcome record.
    pub marker: bool,
}

/// A step of a range's move to another group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MoveCommand {
    /// The job that issued the step.
    pub job: JobId,
    /// The job epoch in which the step was issued.
    pub epoch: JobEpoch,
    /// The step to apply.
    pub step: MoveStep,
}

/// The command in a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Writes, in the order of their commit timestamps.
    Write(Vec<TimedWrite>),
    /// Grants the group its initial intervals. Takes effect only once.
    GrantRange(Vec<Grant>),
    /// Default group only: raises the ceiling on the timestamps that the oracle may issue. Since cluster version 0.4,
    /// the term that set the ceiling can also lower it.
    SetCeiling(PhysicalMs),
    /// Raises the safe point of every owned interval.
    AdvanceSafePoint(Timestamp),
    /// Raises the horizon at or below which idempotency records may be removed.
    AdvanceRecordHorizon(Timestamp),
    /// Removes the named idempotency records that are at or below the horizon.
    RemoveRecords(Vec<RecordName>),
    /// Makes every replica compute a digest of its state at this entry.
    TakeDigest { request_id: u64 },
    /// Default group only: a catalog command.
    Catalog(Box<drover_catalog::CatalogCommand>),
    /// Raises the transaction horizon of every owned interval. Transactions at or below it are refused.
    AdvanceTxnHorizon(Timestamp),
    /// Removes the named records and markers of fully resolved transactions at or below the horizon.
    RemoveTxnRecords(Vec<TxnRecordName>),
    /// A step of a range's move to another group.
    Move(Box<MoveCommand>),
    /// Drops the retirement markers of jobs below this id. All of those jobs have ended.
    AdvanceJobHorizon(JobId),
    /// Joins the owned intervals that cover this one. Since cluster version 0.3.
    JoinIntervals(Interval),
    /// A keyspace step, and the version of the map that routed it. Since cluster version 0.3.
    Keyspace(KeyspaceStep, CatalogVersion),
    /// Makes every replica compute a digest of the span after this cursor. Since cluster version 0.6.
    DigestSpan(bytes::Bytes),
    /// Stores the result of comparing such digests. Since cluster version 0.6.
    RecordComparison(pb::Comparison),
    /// Adds a landmark with this random id, which no other history of the group has. Since cluster version 0.8.
    MarkLeadership(u64),
    /// Adds a table file of a client's rows. Since cluster version 0.9.
    Ingest(Box<Ingestion>),
}

impl Command {
    /// Encodes the command. It takes effect only if it is appended in `admitted_term`.
    ///
    /// # Errors
    /// [`Reason::InvalidArgument`], definite, for a write that apply could not decode (such as a settle without an
    /// idempotency key, or an empty idempotency key), and for a command that no catalog would accept.
    pub fn encode(&self, admitted_term: u64) -> Result<CommandBytes, Error> {
        let body = match self {
            Command::Write(writes) => {
                let operations = try_map(writes.iter().collect(), encode_write)?;
                Body::WriteBatch(pb::WriteBatch { operations })
            }
            Command::GrantRange(grants) => {
                Body::GrantRange(pb::GrantRange { grants: grants.iter().map(encode_grant).collect() })
            }
            Command::SetCeiling(physical) => Body::SetCeiling(pb::SetCeiling { physical_ms: physical.unix_ms() }),
            Command::AdvanceSafePoint(ts) => Body::AdvanceSafePoint(pb::AdvanceSafePoint { safe_point: ts.raw() }),
            Command::AdvanceRecordHorizon(ts) => {
                Body::AdvanceRecordHorizon(pb::AdvanceRecordHorizon { horizon: ts.raw() })
            }
            Command::RemoveRecords(names) => {
                let name = |RecordName { route_key, idempotency_key }| pb::RecordName { route_key, idempotency_key };
                Body::RemoveRecords(pb::RemoveRecords { records: names.iter().cloned().map(name).collect() })
            }
            Command::TakeDigest { request_id } => Body::TakeDigest(pb::TakeDigest { request_id: *request_id }),
            Command::DigestSpan(cursor) => Body::DigestSpan(cursor.clone()),
            Command::RecordComparison(comparison) => Body::RecordComparison(comparison.clone()),
            Command::MarkLeadership(id) => Body::MarkLeadership(*id),
            Command::Ingest(command) => Body::Ingest(ingestion::encode(command)),
            Command::AdvanceTxnHorizon(ts) => Body::AdvanceTxnHorizon(pb::AdvanceTxnHorizon { horizon: ts.raw() }),
            Command::RemoveTxnRecords(names) => {
                let name = |TxnRecordName { route_key, id, marker }| pb::TxnRecordName {
                    route_key,
                    txn_id: encode_txn_id(id),
                    marker,
                };
                Body::RemoveTxnRecords(pb::RemoveTxnRecords { records: names.iter().cloned().map(name).collect() })
            }
            Command::Move(command) => Body::Move(moving::encode(command)),
            Command::AdvanceJobHorizon(job) => Body::AdvanceJobHorizon(pb::AdvanceJobHorizon { job_id: job.0 }),
            Command::JoinIntervals(interval) => Body::JoinIntervals(encode_range(interval)),
            Command::Keyspace(step, observed) => Body::Keyspace(encode_keyspace_step(step, *observed)),
            Command::Catalog(command) => {
                command.check().map_err(|refusal| Error::definite(Reason::InvalidArgument, refusal.to_string()))?;
                Body::Catalog(catalog::command::encode(command))
            }
        };
        let command = pb::Command { format: FORMAT, admitted_term, body: Some(body), kept_history: None };
        Ok(CommandBytes(command.encode_to_vec().into()))
    }

    /// Decodes the entry at log index `index` into its admitted term and its command.
    ///
    /// # Errors
    /// If the bytes are malformed, or this build does not know the format or type. All errors are fatal.
    pub fn decode(index: u64, bytes: &CommandBytes) -> Result<(u64, Command), ApplyError> {
        let bad = |what: String| ApplyError::BadEntry { index, what };
        let message = pb::Command::decode(bytes.0.clone()).map_err(|e| bad(e.to_string()))?;
        match message.format {
            FORMAT => {}
            0 => return Err(bad("it has no format".to_owned())),
            format => return Err(ApplyError::UnknownFormat { index, format, known: FORMAT }),
        }
        let command = match message.body.ok_or(ApplyError::UnknownEntry { index })? {
            Body::WriteBatch(batch) if batch.operations.iter().any(|op| op.kind.is_none()) => {
                return Err(ApplyError::UnknownEntry { index });
            }
            Body::WriteBatch(batch) => Command::Write(try_map(batch.operations, decode_write).map_err(bad)?),
            Body::GrantRange(grant) => Command::GrantRange(try_map(grant.grants, decode_grant).map_err(bad)?),
            Body::SetCeiling(pb::SetCeiling { physical_ms }) => {
                Command::SetCeiling(PhysicalMs::new(physical_ms).map_err(|e| bad(e.to_string()))?)
            }
            Body::AdvanceSafePoint(advance) => Command::AdvanceSafePoint(Timestamp::from_raw(advance.safe_point)),
            Body::AdvanceRecordHorizon(advance) => Command::AdvanceRecordHorizon(Timestamp::from_raw(advance.horizon)),
            Body::RemoveRecords(remove) => {
                let name = |pb::RecordName { route_key, idempotency_key }| RecordName { route_key, idempotency_key };
                Command::RemoveRecords(remove.records.into_iter().map(name).collect())
            }
            Body::TakeDigest(pb::TakeDigest { request_id }) => Command::TakeDigest { request_id },
            Body::DigestSpan(cursor) => Command::DigestSpan(cursor),
            Body::RecordComparison(comparison) => Command::RecordComparison(comparison),
            Body::MarkLeadership(id) => Command::MarkLeadership(id),
            Body::Ingest(message) => Command::Ingest(Box::new(ingestion::decode(message).map_err(bad)?)),
            Body::AdvanceTxnHorizon(advance) => Command::AdvanceTxnHorizon(Timestamp::from_raw(advance.horizon)),
            Body::RemoveTxnRecords(remove) => {
                let name = |name: pb::TxnRecordName| {
                    let id = decode_txn_id(&name.txn_id).map_err(|e| bad(e.to_string()))?;
                    Ok(TxnRecordName { route_key: name.route_key, id, marker: name.marker })
                };
                Command::RemoveTxnRecords(remove.records.into_iter().map(name).collect::<Result<_, ApplyError>>()?)
            }
            Body::Move(command) if command.step.is_none() => return Err(ApplyError::UnknownEntry { index }),
            Body::Move(command) => Command::Move(Box::new(moving::decode(command).map_err(bad)?)),
            Body::AdvanceJobHorizon(advance) => Command::AdvanceJobHorizon(JobId(advance.job_id)),
            Body::JoinIntervals(range) => {
                Command::JoinIntervals(decode_range(Some(range)).map_err(|e| bad(e.to_string()))?)
            }
            Body::Keyspace(message) if message.step.is_none() => return Err(ApplyError::UnknownEntry { index }),
            Body::Keyspace(message) => {
                let (step, observed) = decode_keyspace_step(message).map_err(|e| bad(e.to_string()))?;
                Command::Keyspace(step, observed)
            }
            Body::Catalog(command) if command.kind.is_none() => return Err(ApplyError::UnknownEntry { index }),
            Body::Catalog(command) => Command::Catalog(Box::new(catalog::command::decode(command).map_err(bad)?)),
        };
        Ok((message.admitted_term, command))
    }
}

fn encode_write(write: &TimedWrite) -> Result<pb::Operation, Error> {
    let invalid = |what| Err(Error::definite(Reason::InvalidArgument, format!("{what}; nothing was changed")));
    match (&write.op.kind, &write.op.idempotency) {
        (WriteKind::Settle { .. }, None) => invalid("a settle needs the idempotency key of the operation to settle"),
        (_, Some(idempotency)) if idempotency.key.is_empty() => invalid("the idempotency key is empty"),
        (WriteKind::Txn(step), _) if step.keys().next().is_none() => invalid("the transaction step has no keys"),
        (kind @ WriteKind::Txn(_), Some(_)) if !kind.is_txn_commit() => {
            invalid("a transaction takes an id, not an idempotency key")
        }
        _ => Ok(encode_operation(&write.op, write.commit_ts)),
    }
}

fn decode_write(message: pb::Operation) -> Result<TimedWrite, String> {
    let (op, commit_ts) = decode_operation(message).map_err(|e| e.to_string())?;
    match (&op.kind, &op.idempotency) {
        (WriteKind::Settle { .. }, None) => Err("a settle has no idempotency key".to_owned()),
        (kind @ WriteKind::Txn(_), Some(_)) if !kind.is_txn_commit() => {
            Err("a transaction step has an idempotency key".to_owned())
        }
        _ => Ok(TimedWrite { op, commit_ts }),
    }
}

fn encode_grant(grant: &Grant) -> pb::Grant {
    pb::Grant {
        range: Some(encode_range(&grant.interval)),
        route_id: grant.route.0,
        shard_id: grant.shard.0,
        acquired_version: grant.acquired_version.0,
    }
}

fn decode_grant(message: pb::Grant) -> Result<Grant, String> {
    Ok(Grant {
        interval: decode_range(message.range).map_err(|e| e.to_string())?,
        route: RouteId(message.route_id),
        shard: ShardId(message.shard_id),
        acquired_version: CatalogVersion(message.acquired_version),
    })
}

#[cfg(test)]
mod tests {
    use drover_catalog::{CatalogCommand, CatalogCommandKind, RequestId};
    use drover_types::Idempotency;
    use proptest::prelude::*;

    use super::*;
    use crate::state::tests::{interval, ms, ts};

    fn write(kind: WriteKind, key: Option<&'static str>) -> TimedWrite {
        let idempotency = key.map(|key| Idempotency { key: key.into(), not_after: ts(9) });
        TimedWrite { op: WriteOp { kind, observed_version: Some(CatalogVersion(1)), idempotency }, commit_ts: ts(3) }
    }

    #[test]
    fn golden_bytes_of_every_command() {
        let grant = Grant {
            interval: interval("a", "b"),
            route: RouteId(1),
            shard: ShardId(2),
            acquired_version: CatalogVersion(3),
        };
        let name = RecordName { route_key: "r".into(), idempotency_key: "i".into() };
        let delete = WriteKind::Delete { key: "k".into() };
        let freeze = CatalogCommand::new(RequestId([7; 16]), "a".to_owned(), CatalogCommandKind::Freeze);
        let catalog = CatalogCommand { now: ms(5), ..freeze };
        let catalog_bytes = [&[0x52, 25, 10, 16][..], &[7; 16], &[18, 1, b'a', 24, 5, 0x72, 0]].concat();
        let txn_name = |marker| TxnRecordName { route_key: "r".into(), id: TxnId([7; 16]), marker };
        let remove = [
            &[0x62, 48, 10, 21, 10, 1, b'r', 18, 16][..],
            &[7; 16],
            &[10, 23, 10, 1, b'r', 18, 16],
            &[7; 16],
            &[24, 1],
        ];
        let remove = remove.concat();
        let table: [(Command, &[u8]); 10] = [
            (Command::AdvanceTxnHorizon(ts(7)), &[0x5a, 2, 8, 7]),
            (Command::RemoveTxnRecords(vec![txn_name(false), txn_name(true)]), &remove),
            (Command::Write(vec![write(delete, None)]), &[0x1a, 11, 10, 9, 8, 3, 16, 1, 0x32, 3, 10, 1, b'k']),
            (
                Command::GrantRange(vec![grant]),
                &[0x22, 16, 10, 14, 10, 6, 10, 1, b'a', 18, 1, b'b', 16, 1, 24, 2, 32, 3],
            ),
            (Command::SetCeiling(ms(5)), &[0x2a, 2, 8, 5]),
            (Command::AdvanceSafePoint(ts(6)), &[0x32, 2, 8, 6]),
            (Command::AdvanceRecordHorizon(ts(7)), &[0x3a, 2, 8, 7]),
            (Command::RemoveRecords(vec![name]), &[0x42, 8, 10, 6, 10, 1, b'r', 18, 1, b'i']),
            (Command::TakeDigest { request_id: 8 }, &[0x4a, 2, 8, 8]),
            (Command::Catalog(Box::new(catalog)), &catalog_bytes),
        ];
        for (command, tail) in table {
            let golden = [&[8, 1, 16, 4][..], tail].concat();
            let encoded = command.encode(4).unwrap();
            assert_eq!(encoded.0, golden, "{command:?}");
            assert_eq!(Command::decode(1, &CommandBytes(golden.into())).unwrap(), (4, command));
        }
    }

    #[test]
    fn unknown_formats_and_types_are_distinguished_from_corruption() {
        let decode = |bytes: &'static [u8]| Command::decode(5, &CommandBytes(bytes.into())).unwrap_err();
        std::assert_matches!(
            decode(&[8, 2, 16, 4, 0x4a, 0]),
            ApplyError::UnknownFormat { index: 5, format: 2, known: 1 }
        );
        // This build knows neither body field 100 nor a move without a step.
        std::assert_matches!(decode(&[8, 1, 16, 4, 0xa2, 6, 0]), ApplyError::UnknownEntry { index: 5 });
        std::assert_matches!(decode(&[8, 1, 16, 4, 0x6a, 0]), ApplyError::UnknownEntry { index: 5 });
        // A catalog command of an unknown kind, and one without a request id.
        std::assert_matches!(decode(&[8, 1, 0x52, 3, 0xa2, 6, 0]), ApplyError::UnknownEntry { index: 5 });
        std::assert_matches!(decode(&[8, 1, 0x52, 2, 0x72, 0]), ApplyError::BadEntry { .. });
        // An operation of an unknown kind, first truncated and then complete.
        std::assert_matches!(decode(&[8, 1, 0x1a, 6, 10, 4, 8, 3, 0x8a, 1]), ApplyError::BadEntry { .. });
        std::assert_matches!(decode(&[8, 1, 0x1a, 7, 10, 5, 8, 3, 0x8a, 1, 0]), ApplyError::UnknownEntry { index: 5 });
        std::assert_matches!(decode(&[]), ApplyError::BadEntry { .. });
        std::assert_matches!(decode(&[0xff]), ApplyError::BadEntry { .. });
    }

    #[test]
    fn undecodable_commands_are_rejected_before_proposal() {
        let settle = WriteKind::Settle { key: "k".into() };
        for bad in [write(settle.clone(), None), write(settle.clone(), Some(""))] {
            assert_eq!(Command::Write(vec![bad]).encode(1).unwrap_err().reason, Reason::InvalidArgument);
        }
        Command::Write(vec![write(settle, Some("i"))]).encode(1).unwrap();
        let no_actor = CatalogCommand::new(RequestId([7; 16]), String::new(), CatalogCommandKind::Freeze);
        assert_eq!(Command::Catalog(Box::new(no_actor)).encode(1).unwrap_err().reason, Reason::InvalidArgument);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = Command::decode(1, &CommandBytes(bytes.into()));
        }
    }
}
