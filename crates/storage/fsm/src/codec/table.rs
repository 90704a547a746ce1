//! `drover.storage.v1.ImportTable`: the log entry that names a table file.

use drover_mvcc::{TableId, TableSummary};
use drover_rafttypes::{Entry, Payload};
use drover_types::{ShardId, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use prost::Message;

use super::moving::{decode_checksum, encode_checksum};
use crate::moving::{Stream, TableChunk};

/// Encodes the id of a table file.
pub fn encode_id(id: TableId) -> pb::TableId {
    pb::TableId { checksum_high: (id.checksum >> 64) as u64, checksum_low: id.checksum as u64, bytes: id.bytes }
}

/// Decodes the id of a table file.
///
/// # Errors
/// If the id is absent or its size is impossible.
pub fn decode_id(id: Option<pb::TableId>) -> Result<TableId, &'static str> {
    id.and_then(|id| TableId::new(u128::from(id.checksum_high) << 64 | u128::from(id.checksum_low), id.bytes))
        .ok_or("the id of the table file is missing or has an impossible size")
}

pub(super) fn encode(table: &TableChunk) -> pb::ImportTable {
    pb::ImportTable {
        armed_at: table.armed_at,
        from: table.from.clone(),
        to: table.to.cursor.clone(),
        done: table.to.done,
        file: Some(encode_id(table.file)),
        shard_id: table.rows.shard.0,
        sum: Some(encode_checksum(table.rows.checksum)),
        row_bytes: table.rows.row_bytes,
        highest: table.rows.highest.raw(),
        garbage_from: table.garbage_from.map(Timestamp::raw),
    }
}

pub(super) fn decode(message: pb::ImportTable) -> Result<TableChunk, String> {
    let rows = TableSummary {
        shard: ShardId(message.shard_id),
        checksum: decode_checksum(message.sum.ok_or("the table has no row checksum")?),
        row_bytes: message.row_bytes,
        highest: Timestamp::from_raw(message.highest),
    };
    let to = Stream { cursor: message.to, done: message.done };
    let file = decode_id(message.file)?;
    let garbage_from = message.garbage_from.map(Timestamp::from_raw);
    Ok(TableChunk { armed_at: message.armed_at, from: message.from, to, file, rows, garbage_from })
}

/// The part of a `Command` that leads to a table. Decoding skips every other field without reading it.
#[derive(Message)]
struct CommandPart {
    #[prost(message, optional, tag = "13")]
    step: Option<MovePart>,
    #[prost(message, optional, tag = "90")]
    ingestion: Option<pb::Ingestion>,
}

#[derive(Message)]
struct MovePart {
    #[prost(message, optional, tag = "40")]
    table: Option<pb::ImportTable>,
}

/// Returns the file that an entry names, in constant time. A malformed entry names none; apply reports it.
pub fn named_by(entry: &Entry) -> Option<TableId> {
    let Payload::Normal(command) = &entry.payload else { return None };
    let file = match CommandPart::decode(&command.0[..]).ok()? {
        CommandPart { ingestion: Some(ingestion), .. } => ingestion.file,
        CommandPart { step, .. } => step?.table?.file,
    };
    decode_id(file).ok()
}

#[cfg(test)]
mod tests {
    use drover_mvcc::RowChecksum;
    use drover_rafttypes::decode_log_id;
    use drover_types::{JobEpoch, JobId};

    use super::*;
    use crate::moving::MoveStep;
    use crate::{Command, MoveCommand};

    #[test]
    fn golden_bytes_of_an_entry_that_names_a_table() {
        let file = TableId::new(1 << 64 | 2, 3).unwrap();
        let checksum = RowChecksum { hash: 0, rows: 4 };
        let rows = TableSummary { shard: ShardId(9), checksum, row_bytes: 5, highest: Timestamp::from_raw(6) };
        let to = Stream { cursor: "t".into(), done: true };
        let table = TableChunk { armed_at: 7, from: "f".into(), to, file, rows, garbage_from: None };
        let with_garbage = TableChunk { garbage_from: Some(Timestamp::from_raw(8)), ..table.clone() };
        assert_eq!(encode(&with_garbage).encode_to_vec(), [encode(&table).encode_to_vec(), vec![80, 8]].concat());
        assert_eq!(decode(encode(&with_garbage)), Ok(with_garbage));
        let command = |step| Command::Move(Box::new(MoveCommand { job: JobId(5), epoch: JobEpoch(6), step }));
        let import = command(MoveStep::ImportTable(table));
        let golden = [
            &[8, 1, 16, 4, 0x6a, 49, 8, 5, 16, 6, 0xc2, 2, 42][..],
            &[8, 7, 18, 1, b'f', 26, 1, b't', 32, 1],
            &[42, 20, 9, 1, 0, 0, 0, 0, 0, 0, 0, 17, 2, 0, 0, 0, 0, 0, 0, 0, 24, 3],
            &[48, 9, 58, 2, 24, 4, 64, 5, 72, 6],
        ];
        let bytes = import.encode(4).unwrap();
        assert_eq!(bytes.0, golden.concat());
        assert_eq!(Command::decode(1, &bytes).unwrap(), (4, import.clone()));

        let log_id = decode_log_id(&pb::LogId { term: 4, index: 1 });
        let named = [import, command(MoveStep::Seal), Command::AdvanceJobHorizon(JobId(1))]
            .map(|command| named_by(&Entry { log_id, payload: Payload::Normal(command.encode(4).unwrap()) }));
        assert_eq!(named, [Some(file), None, None]);
    }
}
