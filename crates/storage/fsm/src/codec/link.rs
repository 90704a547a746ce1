//! `drover.storage.v1.ImportLink`: the log entry that installs linked files.

use drover_rafttypes::{Entry, Payload};
use drover_types::{JobId, ReplicaId, ShardId, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use prost::Message;

use super::moving::{decode_checksum, encode_checksum};
use crate::moving::{Link, LinkId, LinkMark};

pub(super) fn encode(link: &Link) -> pb::ImportLink {
    pb::ImportLink {
        reserved_shard_id: link.reserved.0,
        shard_id: link.shard.0,
        armed_at: link.armed_at,
        safe_point: link.safe_point.raw(),
        mark: Some(encode_mark(link.mark)),
        next_replica_id: link.next_replica.0,
    }
}

pub(super) fn decode(message: pb::ImportLink) -> Result<Link, String> {
    Ok(Link {
        reserved: ShardId(message.reserved_shard_id),
        shard: ShardId(message.shard_id),
        armed_at: message.armed_at,
        safe_point: Timestamp::from_raw(message.safe_point),
        mark: decode_mark(message.mark.ok_or("the link has no mark")?),
        next_replica: ReplicaId(message.next_replica_id),
    })
}

pub(super) fn encode_mark(mark: LinkMark) -> pb::LinkMark {
    pb::LinkMark {
        index: mark.index,
        tracked_rows: mark.tracked_rows,
        change: Some(encode_checksum(mark.change)),
        highest: mark.highest.raw(),
    }
}

pub(super) fn decode_mark(message: pb::LinkMark) -> LinkMark {
    LinkMark {
        index: message.index,
        tracked_rows: message.tracked_rows,
        change: message.change.map(decode_checksum).unwrap_or_default(),
        highest: Timestamp::from_raw(message.highest),
    }
}

/// The part of a `Command` that leads to a link. Decoding skips every other field without reading it.
#[derive(Message)]
struct CommandPart {
    #[prost(message, optional, tag = "13")]
    step: Option<MovePart>,
}

#[derive(Message)]
struct MovePart {
    #[prost(uint64, tag = "1")]
    job_id: u64,
    #[prost(message, optional, tag = "42")]
    link: Option<pb::ImportLink>,
}

/// Returns the linked files that an entry names, in constant time. A malformed entry names none; apply reports it.
pub(crate) fn named_by(entry: &Entry) -> Option<LinkId> {
    let Payload::Normal(command) = &entry.payload else { return None };
    let step = CommandPart::decode(&command.0[..]).ok()?.step?;
    Some(LinkId { job: JobId(step.job_id), reserved: ShardId(step.link?.reserved_shard_id) })
}

#[cfg(test)]
mod tests {
    use drover_mvcc::RowChecksum;
    use drover_types::JobEpoch;

    use super::*;
    use crate::moving::MoveStep;
    use crate::{MoveCommand, decode_move_command, encode_move_command};

    #[test]
    fn the_steps_of_a_link_have_their_golden_bytes() {
        let change = RowChecksum { hash: 0, rows: 3 };
        let mark = LinkMark { index: 10, tracked_rows: 11, change, highest: Timestamp::from_raw(12) };
        let safe_point = Timestamp::from_raw(8);
        let next_replica = ReplicaId(4);
        let link = Link { reserved: ShardId(9), shard: ShardId(1), armed_at: 7, safe_point, mark, next_replica };
        let cases: [(MoveStep, &[u8]); 2] = [
            (MoveStep::MarkLink, b"\x08\x05\x10\x06\xca\x02\x00"),
            (
                MoveStep::ImportLink(link),
                b"\x08\x05\x10\x06\xd2\x02\x16\x08\x09\x10\x01\x18\x07\x20\x08\
                  \x2a\x0a\x08\x0a\x10\x0b\x1a\x02\x18\x03\x20\x0c\x30\x04",
            ),
        ];
        for (step, golden) in cases {
            let command = MoveCommand { job: JobId(5), epoch: JobEpoch(6), step };
            let bytes = encode_move_command(&command);
            assert_eq!(&bytes[..], golden);
            assert_eq!(decode_move_command(bytes).unwrap(), command);
        }
    }
}
