//! Parses the JSON lines of a node's log.

use serde::{Deserialize, Deserializer, de};

use super::{Change, Lead, Write, key_text};

/// The server's log message for an ownership change.
const CHANGE: &str = "the ownership of a range changes";
/// The message for a written key.
const WRITE: &str = "a key is written";
/// The message for a won election.
const LEADS: &str = "this replica leads the group";

/// The events parsed from all node logs.
#[derive(Debug, Default)]
pub struct Logs {
    /// Ownership changes, each with the logging node.
    pub changes: Vec<(u64, Change)>,
    /// Won elections, each with the logging node.
    pub leads: Vec<(u64, Lead)>,
    /// Deduplicated writes.
    pub writes: Vec<Write>,
    /// The identity of a write includes its timestamp, because an entry may write a key twice.
    seen: std::collections::BTreeSet<(u64, u64, u64, String)>,
}

/// Adds a node's log to `logs`. Skips lines truncated by a kill.
pub fn parse(log: &str, node: u64, logs: &mut Logs) {
    for line in log.lines() {
        if line.contains(CHANGE) {
            logs.changes.extend(serde_json::from_str(line).ok().map(|change| (node, change)));
        } else if line.contains(LEADS) {
            logs.leads.extend(serde_json::from_str(line).ok().map(|lead| (node, lead)));
        } else if line.contains(WRITE)
            && let Ok(write) = serde_json::from_str::<Write>(line)
            && logs.seen.insert((write.group, write.index, write.ts, write.key.clone()))
        {
            logs.writes.push(write);
        }
    }
}

/// Deserializes a number from a string.
pub(super) fn number<'de, D: Deserializer<'de>>(source: D) -> Result<u64, D::Error> {
    String::deserialize(source)?.parse().map_err(de::Error::custom)
}

/// Deserializes an escaped key.
pub(super) fn key<'de, D: Deserializer<'de>>(source: D) -> Result<String, D::Error> {
    Ok(key_text(&drover_types::unescape(&String::deserialize(source)?).map_err(de::Error::custom)?))
}

/// Deserializes an escaped key into an optional field.
pub(super) fn some_key<'de, D: Deserializer<'de>>(source: D) -> Result<Option<String>, D::Error> {
    key(source).map(Some)
}

/// Deserializes a hexadecimal number.
pub(super) fn hex<'de, D: Deserializer<'de>>(source: D) -> Result<u128, D::Error> {
    u128::from_str_radix(&String::deserialize(source)?, 16).map_err(de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_and_duplicate_lines_are_skipped() {
        let log = r#"{"timestamp":"2026-01-01T00:00:00.000001Z","level":"INFO","message":"the ownership of a range changes","group":"2","index":7,"job":"4","epoch":"1","step":"activate-range","fence":"","start":"c","end":"","version":"9","armed_at":3,"rows":2,"sum":"000000000000000000000000000000ff","target":"drover_fsm::ownership"}
{"timestamp":"2026-01-01T00:00:00.000002Z","level":"TRACE","message":"a key is written","group":"2","index":8,"step":"put","key":"c/x","observed":9,"ts":77,"target":"drover_fsm::writes"}
{"timestamp":"2026-01-01T00:00:00.000002Z","level":"TRACE","message":"a key is written","group":"2","index":8,"step":"put","key":"c/x","observed":9,"ts":77,"target":"drover_fsm::writes"}
{"timestamp":"2026-01-01T00:00:00.000002Z","level":"TRACE","message":"a key is written","group":"2","index":8,"step":"put","key":"c/x","observed":9,"ts":78,"target":"drover_fsm::writes"}
{"timestamp":"2026-01-01T00:00:00.000003Z","level":"TRACE","message":"a key is written","group":"2","ind"#;
        let mut logs = Logs::default();
        parse(log, 3, &mut logs);
        let [(3, change)] = &logs.changes[..] else { panic!("{logs:?}") };
        assert_eq!((change.group, change.job, change.version, change.checksum), (2, 4, 9, 255));
        let [write, second] = &logs.writes[..] else { panic!("{logs:?}") };
        assert_eq!(second.ts, 78);
        assert_eq!((write.key.as_str(), write.observed, write.ts, write.is_new()), ("c/x", 9, 77, true));
    }

    #[test]
    fn binary_keys_sort_bytewise() {
        let mut logs = Logs::default();
        for (index, key) in [&b"\0"[..], b"A", b"\\", b"z", b"\x7f", b"\xc3", b"\xff"].into_iter().enumerate() {
            let key = drover_types::escape(key);
            let line = serde_json::json!({
                "message": WRITE, "group": "2", "index": index, "step": "put", "key": key, "observed": 1, "ts": 1,
            });
            parse(&line.to_string(), 1, &mut logs);
        }
        assert_eq!(logs.writes.len(), 7);
        assert!(logs.writes.is_sorted_by_key(|write| &write.key), "{logs:?}");
    }
}
