//! Converts a cluster's lineage to and from its messages, which the catalog stores too.

use std::str::FromStr;

use drover_catalog::lineage::{Ancestor, Break, ClusterHistory, Descent, Lineage, LineageCommand};
use drover_types::{CatalogVersion, Interval, KeyspaceId, Timestamp};

use crate::proto::storage::v1 as pb;
use crate::proto::storage::v1::history_command::{Command, Descend, Enforced};
use crate::proto::v1;
use crate::{WireError, decode_key_range, encode_key_range, try_map};

/// Encodes a lineage.
pub fn encode_cluster_history(history: &ClusterHistory) -> v1::ClusterHistory {
    v1::ClusterHistory {
        cluster_id: history.cluster.to_string(),
        id: history.id.map(|id| id.to_string()),
        ancestors: encode_ancestors(&history.ancestors),
    }
}

/// Decodes a lineage.
///
/// # Errors
/// If an id is malformed, or this build does not know a kind of descent.
pub fn decode_cluster_history(message: v1::ClusterHistory) -> Result<ClusterHistory, WireError> {
    let cluster = decode_id(message.cluster_id)?;
    let id = message.id.map(decode_id).transpose()?;
    Ok(ClusterHistory { cluster, id, ancestors: try_map(message.ancestors, decode_ancestor)? })
}

/// Encodes ancestors, in the same order.
pub fn encode_ancestors(ancestors: &[Ancestor]) -> Vec<v1::Ancestor> {
    let encode = |Ancestor { cluster, id, descent, until }: &Ancestor| {
        let descent = match descent {
            Descent::Restore => v1::ancestor::Descent::Restore,
            Descent::Promotion => v1::ancestor::Descent::Promotion,
            Descent::Recovery => v1::ancestor::Descent::Recovery,
            Descent::Upgrade => v1::ancestor::Descent::Upgrade,
        };
        let cluster_id = cluster.to_string();
        let id = id.map(|id| id.to_string());
        v1::Ancestor { cluster_id, id, descent: descent.into(), until: until.raw() }
    };
    ancestors.iter().map(encode).collect()
}

fn decode_ancestor(message: v1::Ancestor) -> Result<Ancestor, WireError> {
    let descent = match message.descent() {
        v1::ancestor::Descent::Restore => Descent::Restore,
        v1::ancestor::Descent::Promotion => Descent::Promotion,
        v1::ancestor::Descent::Recovery => Descent::Recovery,
        v1::ancestor::Descent::Upgrade => Descent::Upgrade,
        v1::ancestor::Descent::Unspecified => return Err(WireError::Malformed("descent")),
    };
    let cluster = decode_id(message.cluster_id)?;
    let id = message.id.map(decode_id).transpose()?;
    Ok(Ancestor { cluster, id, descent, until: Timestamp::from_raw(message.until) })
}

fn decode_secret(bytes: &[u8]) -> Result<[u8; 32], WireError> {
    bytes.try_into().map_err(|_| WireError::Malformed("secret"))
}

fn decode_id<T: FromStr>(text: String) -> Result<T, WireError> {
    text.parse().map_err(|_| WireError::Malformed("id"))
}

/// Encodes what the catalog stores. An empty lineage is left out, so that the rows of older versions keep their bytes.
pub fn encode_lineage(lineage: &Lineage) -> Option<pb::Lineage> {
    (*lineage != Lineage::default()).then(|| pb::Lineage {
        id: lineage.id.map(|id| id.to_string()),
        backup_secret: lineage.backup_secret.map(|secret| secret.to_vec().into()),
        upgraded_at: lineage.upgraded_at.map(Timestamp::raw),
        ancestors: encode_ancestors(&lineage.ancestors),
        breaks: lineage.breaks.iter().map(encode_break).collect(),
    })
}

/// Decodes what the catalog stores.
///
/// # Errors
/// As [`decode_cluster_history`], or if a range is invalid.
pub fn decode_lineage(message: Option<pb::Lineage>) -> Result<Lineage, WireError> {
    let pb::Lineage { id, upgraded_at, ancestors, breaks, backup_secret } = message.unwrap_or_default();
    Ok(Lineage {
        id: id.map(decode_id).transpose()?,
        backup_secret: backup_secret.as_deref().map(decode_secret).transpose()?,
        upgraded_at: upgraded_at.map(Timestamp::from_raw),
        ancestors: try_map(ancestors, decode_ancestor)?,
        breaks: try_map(breaks, decode_break)?,
    })
}

pub(crate) fn encode_break(Break { version, oldest, ranges, held, readable_until }: &Break) -> pb::HistoryBreak {
    let keys = |(id, keys): &(KeyspaceId, Interval)| pb::history_break::Keys {
        keyspace_id: id.0,
        range: Some(encode_key_range(keys)),
    };
    let ranges = ranges.iter().map(keys).collect();
    let held = held.iter().map(|at| at.raw()).collect();
    let readable_until = readable_until.map(Timestamp::raw);
    pb::HistoryBreak { version: version.0, oldest: oldest.raw(), ranges, held, readable_until }
}

pub(crate) fn decode_break(message: pb::HistoryBreak) -> Result<Break, WireError> {
    Ok(Break {
        version: CatalogVersion(message.version),
        oldest: Timestamp::from_raw(message.oldest),
        ranges: try_map(message.ranges, |it| {
            decode_key_range(it.range).map(|keys| (KeyspaceId(it.keyspace_id), keys))
        })?,
        held: message.held.into_iter().map(Timestamp::from_raw).collect(),
        readable_until: message.readable_until.map(Timestamp::from_raw),
    })
}

/// Encodes a command for the log.
pub fn encode_lineage_command(command: &LineageCommand) -> pb::HistoryCommand {
    let range = |(name, keys): &(String, Interval)| v1::RestoredRange {
        keyspace: name.clone(),
        range: Some(encode_key_range(keys)),
    };
    let command = match command {
        LineageCommand::Identify(id) => Command::Identify(id.to_string()),
        LineageCommand::DrawSecret(secret) => Command::DrawSecret(secret.to_vec().into()),
        LineageCommand::Descend { ancestors, ranges, follower } => Command::Descend(Descend {
            ancestors: encode_ancestors(ancestors),
            ranges: ranges.iter().map(range).collect(),
            follower: *follower,
        }),
        LineageCommand::Enforced { version, at } => Command::Enforced(Enforced { version: version.0, at: at.raw() }),
    };
    pb::HistoryCommand { command: Some(command) }
}

/// Decodes a command of the log.
///
/// # Errors
/// As [`decode_lineage`], or if the command is missing.
pub fn decode_lineage_command(message: pb::HistoryCommand) -> Result<LineageCommand, WireError> {
    match message.command.ok_or(WireError::Missing("command"))? {
        Command::Identify(id) => decode_id(id).map(LineageCommand::Identify),
        Command::DrawSecret(secret) => decode_secret(&secret).map(LineageCommand::DrawSecret),
        Command::Descend(Descend { ancestors, ranges, follower }) => decode_descent(ancestors, ranges, follower),
        Command::Enforced(Enforced { version, at }) => {
            Ok(LineageCommand::Enforced { version: CatalogVersion(version), at: Timestamp::from_raw(at) })
        }
    }
}

/// Decodes the fields of a `RecordDescentRequest`.
///
/// # Errors
/// As [`decode_lineage`].
pub fn decode_descent(
    ancestors: Vec<v1::Ancestor>,
    ranges: Vec<v1::RestoredRange>,
    follower: Option<u64>,
) -> Result<LineageCommand, WireError> {
    let ranges = try_map(ranges, |it| decode_key_range(it.range).map(|keys| (it.keyspace, keys)))?;
    Ok(LineageCommand::Descend { ancestors: try_map(ancestors, decode_ancestor)?, ranges, follower })
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn the_break_of_a_recovery_keeps_its_golden_bytes() {
        let whole = Break::of_all_keys(CatalogVersion(3), Timestamp::from_raw(6));
        let bounded = Break { readable_until: Some(Timestamp::from_raw(4)), ..whole };
        assert_eq!(encode_break(&bounded).encode_to_vec(), b"\x08\x03\x10\x06\x28\x04");
        assert_eq!(decode_break(encode_break(&bounded)).unwrap(), bounded);
    }
}
