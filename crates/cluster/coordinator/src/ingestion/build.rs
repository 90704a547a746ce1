//! Gives each row of a part its timestamp, and builds the table file.
//!
//! Watches and feeds keep the events of one timestamp together. So the rows get a new timestamp after each short *run*,
//! and a consumer sees the file as a series of ordinary transactions.

use std::io;

use bytes::Bytes;
use drover_mvcc::{NewRows, NewRowsBuilder};
use drover_types::ingestion::{Claim, PackedRow, SortedRows};
use drover_types::{KeyMapping, Timestamp};

/// The limits of a run. A larger row is a run of its own.
const RUN_ROWS: usize = 1_000;
const RUN_BYTES: usize = 256 << 10;

/// A table file in memory.
pub(super) struct Table {
    pub rows: NewRows,
    pub content: Bytes,
    /// The user key and the timestamp of its first row.
    pub first_key: Bytes,
    pub first_row_ts: Timestamp,
}

/// Pairs each row with the index of its run.
fn runs(rows: &SortedRows) -> impl Iterator<Item = (u32, PackedRow<'_>)> {
    let mut run = 0;
    let mut run_rows = 0;
    let mut run_bytes = 0;
    rows.iter().map(move |row| {
        if run_rows == RUN_ROWS || (run_rows > 0 && run_bytes + row.packed_bytes() > RUN_BYTES) {
            run += 1;
            run_rows = 0;
            run_bytes = 0;
        }
        run_rows += 1;
        run_bytes += row.packed_bytes();
        (run, row)
    })
}

/// How many timestamps the rows need.
pub(super) fn timestamps(rows: &SortedRows) -> u32 {
    runs(rows).last().map_or(0, |(run, _)| run + 1)
}

/// Builds the file. Leaves out the rows that have expired by their timestamps, since their keys are absent anyway, and
/// returns `None` if that is all of them. Blocks.
pub(super) fn table(rows: &SortedRows, mapping: &KeyMapping, claim: Claim) -> io::Result<Option<Table>> {
    let mut builder = NewRowsBuilder::new(claim.shard)?;
    let mut route_key = mapping.stored_prefix().to_vec();
    let mut first = None;
    for (run, row) in runs(rows) {
        let commit_ts = claim.timestamp(run);
        if row.expire_at.is_some_and(|expire_at| expire_at <= commit_ts) {
            continue;
        }
        first.get_or_insert_with(|| (Bytes::copy_from_slice(row.key), commit_ts));
        route_key.truncate(mapping.stored_prefix().len());
        route_key.extend_from_slice(&row.key[mapping.user_prefix().len()..]);
        builder.put(&route_key, commit_ts, row.value, row.expire_at)?;
    }
    let (Some((rows, content)), Some((first_key, first_row_ts))) = (builder.finish()?, first) else { return Ok(None) };
    Ok(Some(Table { rows, content, first_key, first_row_ts }))
}

#[cfg(test)]
mod tests {
    use drover_types::ingestion::RowPacker;
    use drover_types::{ShardId, Step};

    use super::*;

    fn rows(value_bytes: &[usize], expire_at: impl Fn(u32) -> Option<Timestamp>) -> SortedRows {
        let mut packer = RowPacker::default();
        for (key, bytes) in (0_u32..).zip(value_bytes) {
            packer.push(&key.to_be_bytes(), &vec![0; *bytes], expire_at(key)).unwrap();
        }
        packer.take()
    }

    #[test]
    fn a_run_ends_at_its_limit_of_rows_or_bytes() {
        assert_eq!(timestamps(&rows(&[0; RUN_ROWS], |_| None)), 1);
        assert_eq!(timestamps(&rows(&[0; RUN_ROWS + 1], |_| None)), 2);
        let mixed = rows(&[RUN_BYTES, 0, RUN_BYTES / 2, RUN_BYTES / 2], |_| None);
        assert_eq!(runs(&mixed).map(|(run, _)| run).collect::<Vec<_>>(), [0, 1, 1, 2]);
    }

    #[test]
    fn a_row_is_left_out_if_it_has_expired_by_its_own_timestamp() {
        let claim = Claim { first_ts: Timestamp::from_raw(8), step: Step::new(4).unwrap(), shard: ShardId(1) };
        let build = |expiries: [u64; 3]| {
            let rows = rows(&[RUN_BYTES; 3], |key| Some(Timestamp::from_raw(expiries[key as usize])));
            table(&rows, &KeyMapping::default(), claim).unwrap()
        };
        let built = build([8, 13, 16]).unwrap();
        assert_eq!(built.first_key, 1_u32.to_be_bytes()[..]);
        assert_eq!(built.first_row_ts, Timestamp::from_raw(12));
        assert_eq!(built.rows.first_expiry, Some(Timestamp::from_raw(13)));
        assert!(build([8, 12, 16]).is_none());
    }
}
