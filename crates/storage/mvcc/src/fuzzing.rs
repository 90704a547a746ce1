//! Fuzzing entry points for this crate's private decoders. Not part of the API.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::{DataKey, End, Interval, JobId, KeyFamily, LogicalKey, ShardId, Timestamp};

use crate::format;
use crate::kept::KeptHistory;
use crate::lock::visit_lock;
use crate::record::{RecordKind, decode_kept_key, decode_record_key, kept_key, record_key};
use crate::row::{BadRow, RawRow, RowKind, with_shard, without_shard};
use crate::scan::{RowPrefix, split};
use crate::spans::Span;
use crate::spans::stored::Header;
use crate::tracker::{decode_entry, encode_entry, tracker_key};
use crate::value::Stored;

/// Whether the bytes are the key of a record.
///
/// # Panics
/// If a decoded key does not re-encode to the same bytes.
pub fn record(bytes: &[u8]) -> bool {
    let Ok((route_key, kind, name)) = decode_record_key(bytes) else { return false };
    let shard = bytes.first_chunk().map_or(0, |shard| u64::from_be_bytes(*shard));
    assert_eq!(record_key(ShardId(shard), &route_key, kind, name), bytes);
    true
}

/// Seed inputs: record keys.
pub fn records() -> Vec<Vec<u8>> {
    let key = |route_key: &[u8], name: &[u8]| record_key(ShardId(3), route_key, RecordKind::Idempotency, name);
    vec![key(b"a\0b", b"n\0"), key(b"", b"")]
}

/// Whether the bytes are a span, or the header of the spans.
///
/// # Panics
/// If a decoded row does not re-encode to the same bytes.
pub fn span_row(bytes: &[u8]) -> bool {
    let again = Span::decode(bytes).map(Span::encode).or_else(|| Header::decode(bytes).map(Header::encode));
    again.inspect(|again| assert_eq!(again, bytes)).is_some()
}

/// Seed inputs: a span and a header.
pub fn span_rows() -> Vec<Vec<u8>> {
    vec![Span::UNKNOWN.encode(), Header::default().encode()]
}

/// Whether the bytes are a `FORMAT` file.
pub fn store_format(bytes: &[u8]) -> bool {
    format::parse(bytes).is_some()
}

/// Seed inputs: the `FORMAT` file that this build writes.
pub fn store_formats() -> Vec<Vec<u8>> {
    vec![format::current().into_bytes()]
}

/// Whether the bytes are the key of a stored version or of a lock.
///
/// # Panics
/// If the scan decoder and the full key decoder disagree, or if the upper bound of the route key's rows does not sort
/// after the key.
pub fn stored_key(bytes: &[u8]) -> bool {
    let mut locked = None;
    let visited = visit_lock(bytes, Some(Bytes::new()), &mut |route_key, _| {
        locked = Some(route_key);
        ControlFlow::Continue(())
    });
    assert_eq!(visited.is_ok(), locked.is_some());
    let decoded = DataKey::decode(bytes);
    let Ok((prefix, commit_ts)) = split(bytes) else {
        assert!(decoded.is_err());
        return locked.is_some();
    };
    match RowPrefix::decode(prefix) {
        Ok(name) => {
            assert!(*name.route_end(prefix) > *prefix);
            if let Ok(decoded) = decoded {
                assert_eq!((&name.route_key[..], commit_ts.raw()), (&decoded.key.route_key[..], decoded.commit_ts));
            }
            true
        }
        Err(_) => {
            assert!(decoded.is_err());
            locked.is_some()
        }
    }
}

/// Seed inputs: version and lock keys.
pub fn stored_keys() -> Vec<Vec<u8>> {
    let row = LogicalKey { route_key: "k".into(), family: KeyFamily(2), suffix: "s\0".into() };
    let key = |key| DataKey { shard: ShardId(3), key, commit_ts: 9 }.encode();
    let plain = key(LogicalKey::plain("a\0b"));
    // The lock decoder only needs the shard and the route key.
    let lock = b"\0\0\0\0\0\0\0\x03a\0\xffb\0\x01".to_vec();
    vec![plain, key(row), lock]
}

/// Whether the bytes are a tracker entry: a 24-byte key followed by its value.
///
/// # Panics
/// If a decoded entry does not re-encode to the same bytes.
pub fn tracker_row(bytes: &[u8]) -> bool {
    let (key, value) = bytes.split_at(bytes.len().min(24));
    let Ok((number, kind, row)) = decode_entry(key, value) else { return false };
    let part = |at: usize| key[at..].first_chunk().map_or(0, |part| u64::from_be_bytes(*part));
    assert_eq!(tracker_key(ShardId(part(0)), JobId(part(8)), number), key);
    assert_eq!(encode_entry(kind, row), value);
    true
}

/// Seed inputs: tracker entries.
pub fn tracker_rows() -> Vec<Vec<u8>> {
    let entry =
        |number, kind, row: &[u8]| [&tracker_key(ShardId(1), JobId(2), number)[..], &encode_entry(kind, row)].concat();
    vec![entry(0, RowKind::Version, b"a\0\x01"), entry(u64::MAX - 1, RowKind::Record, b"")]
}

/// Whether the bytes are an exported row: `kind (1) | key length (2, BE) | key | value`. The row has no value if the
/// top bit of the kind is set. Also decodes the key as a copy cursor.
///
/// # Panics
/// If a decoded key does not re-encode to the same bytes, or if the interval affects anything but the bounds check.
pub fn copied_row(bytes: &[u8]) -> bool {
    let Some((row, interval)) = parse_row(bytes) else { return false };
    let physical = with_shard(ShardId(0), &row.key);
    let cursor = split(&physical);
    let checked = row.check(&Interval::all());
    let route_key = match (&checked, row.kind) {
        (Err(_), _) => None,
        (Ok(commit_ts), RowKind::Version) => {
            let key = DataKey::decode(&physical).expect("the row passed validation");
            assert_eq!(key.encode(), physical);
            assert_eq!((commit_ts.map(Timestamp::raw), cursor.is_ok()), (Some(key.commit_ts), true));
            Some(key.key.route_key)
        }
        (Ok(_), RowKind::Record) if decode_kept_key(&physical).is_some() => decode_kept_key(&physical).map(Bytes::from),
        (Ok(commit_ts), RowKind::Record) => {
            let (route_key, kind, name) = decode_record_key(&physical).expect("the row passed validation");
            assert_eq!((record_key(ShardId(0), &route_key, kind, name), *commit_ts), (physical.clone(), None));
            Some(route_key.into())
        }
    };
    match route_key {
        Some(route_key) if !interval.contains(&route_key) => {
            assert_eq!(row.check(&interval), Err(BadRow::Outside(route_key)));
        }
        _ => assert_eq!(row.check(&interval), checked),
    }
    checked.is_ok()
}

fn parse_row(bytes: &[u8]) -> Option<(RawRow, Interval)> {
    let (&tag, rest) = bytes.split_first()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (key, value) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
    let value = (tag & 0x80 == 0).then(|| Bytes::copy_from_slice(value));
    let row = RawRow { kind: RowKind::from_tag(tag & 0x7f)?, key: Bytes::copy_from_slice(key), value };
    Some((row, Interval::new("b", End::Key("d".into())).expect("the bounds are in order")))
}

/// Seed inputs: exported rows.
pub fn copied_rows() -> Vec<Vec<u8>> {
    let row = |tag: u8, physical: Vec<u8>, value: &[u8]| {
        let key = without_shard(&physical);
        [&[tag][..], &(key.len() as u16).to_be_bytes(), key, value].concat()
    };
    let version = |key: &'static str| DataKey { shard: ShardId(3), key: LogicalKey::plain(key), commit_ts: 9 }.encode();
    let record = || record_key(ShardId(3), b"c", RecordKind::TxnMarker, b"n");
    let put = Stored::Put { value: "value".into(), expire_at: None }.encode();
    let kept = KeptHistory::from_iter([(Interval::prefix("c"), Timestamp::from_raw(9))]);
    vec![
        row(1, version("a"), &put),
        row(1, version("c\0"), &Stored::Tombstone.encode()),
        row(2, record(), b"x"),
        row(0x82, record(), b""),
        row(2, kept_key(ShardId(3), b"c", JobId(4)), &kept.encode()),
    ]
}
