//! The messages of an ingestion, between a client and its node and between that node and a leader.

use drover_types::ingestion::{Claim, ClaimRequest, Declined, IngestOutcome, IngestPart, SortedRows};
use drover_types::{CatalogVersion, ShardId, Step, Timestamp};

use crate::WireError;
use crate::error::{error_to_status_bytes, status_bytes_to_error};
use crate::proto::v1;
use crate::proto::v1::ingest_part::{Declined as Why, Outcome};
use crate::range::{decode_range, encode_range};

/// Encodes the outcome of `packed_bytes` of rows.
pub fn encode_ingest_part(packed_bytes: usize, outcome: &IngestOutcome) -> v1::IngestPart {
    let declined = |why: Why| Outcome::Declined(why.into());
    let outcome = match outcome {
        IngestOutcome::Ingested { commit_ts } => Outcome::CommitTs(commit_ts.raw()),
        IngestOutcome::Declined(Declined::Occupied) => declined(Why::Occupied),
        IngestOutcome::Declined(Declined::Moving) => declined(Why::Moving),
        IngestOutcome::Declined(Declined::TooFew) => declined(Why::TooFew),
        IngestOutcome::Declined(Declined::Unsupported) => declined(Why::Unsupported),
        IngestOutcome::Declined(Declined::Interrupted) => declined(Why::Interrupted),
        IngestOutcome::Failed(error) => Outcome::Error(error_to_status_bytes(error)),
    };
    v1::IngestPart { packed_bytes: packed_bytes as u64, outcome: Some(outcome) }
}

/// Cuts the `rows` of a call as its response says.
///
/// # Errors
/// If a part has no outcome, or the parts do not cover exactly these rows.
pub fn decode_ingest_parts(mut rows: SortedRows, parts: Vec<v1::IngestPart>) -> Result<Vec<IngestPart>, WireError> {
    let mut decoded = Vec::with_capacity(parts.len());
    for part in parts {
        let taken = rows.take_bytes(usize::try_from(part.packed_bytes).unwrap_or(usize::MAX));
        if taken.is_empty() || taken.packed_bytes() as u64 != part.packed_bytes {
            return Err(WireError::Malformed("size of a part"));
        }
        let outcome = decode_outcome(part.outcome.ok_or(WireError::Missing("outcome"))?);
        decoded.push(IngestPart { rows: taken, outcome });
    }
    if rows.is_empty() { Ok(decoded) } else { Err(WireError::Missing("part")) }
}

fn decode_outcome(outcome: Outcome) -> IngestOutcome {
    match outcome {
        Outcome::CommitTs(raw) => IngestOutcome::Ingested { commit_ts: Timestamp::from_raw(raw) },
        Outcome::Declined(why) => IngestOutcome::Declined(match Why::try_from(why) {
            Ok(Why::Occupied) => Declined::Occupied,
            Ok(Why::Moving) => Declined::Moving,
            Ok(Why::TooFew) => Declined::TooFew,
            Ok(Why::Unsupported) => Declined::Unsupported,
            // A later release may have more reasons, and none of them changes anything.
            Ok(Why::Interrupted | Why::Unspecified) | Err(_) => Declined::Interrupted,
        }),
        Outcome::Error(status) => IngestOutcome::Failed(status_bytes_to_error(&status)),
    }
}

pub(crate) fn encode_claim_request(request: &ClaimRequest) -> v1::GroupClaim {
    v1::GroupClaim {
        range: Some(encode_range(&request.interval)),
        snapshot_ts: request.snapshot.raw(),
        timestamps: request.timestamps,
    }
}

pub(crate) fn decode_claim_request(
    message: v1::GroupClaim,
    observed_version: Option<CatalogVersion>,
) -> Result<ClaimRequest, WireError> {
    Ok(ClaimRequest {
        interval: decode_range(message.range)?,
        snapshot: Timestamp::from_raw(message.snapshot_ts),
        observed_version: observed_version.ok_or(WireError::Missing("observed_version"))?,
        timestamps: message.timestamps,
    })
}

pub(crate) fn encode_claim(claim: Claim) -> v1::GroupClaimed {
    v1::GroupClaimed { first_ts: claim.first_ts.raw(), step: claim.step.get(), shard_id: claim.shard.0 }
}

pub(crate) fn decode_claim(message: v1::GroupClaimed) -> Result<Claim, WireError> {
    Ok(Claim {
        first_ts: Timestamp::from_raw(message.first_ts),
        step: Step::new(message.step).ok_or(WireError::Malformed("step"))?,
        shard: ShardId(message.shard_id),
    })
}

#[cfg(test)]
mod tests {
    use drover_types::ingestion::RowPacker;
    use drover_types::{Error, Reason};

    use super::*;

    fn rows(keys: std::ops::Range<u8>) -> SortedRows {
        let mut packer = RowPacker::default();
        keys.for_each(|key| packer.push(&[key], b"v", None).unwrap());
        packer.take()
    }

    #[test]
    fn each_part_gets_its_rows_and_its_outcome() {
        let reasons =
            [Declined::Occupied, Declined::Moving, Declined::TooFew, Declined::Unsupported, Declined::Interrupted];
        let mut outcomes = reasons.map(IngestOutcome::Declined).to_vec();
        outcomes.push(IngestOutcome::Ingested { commit_ts: Timestamp::from_raw(7) });
        outcomes.push(IngestOutcome::Failed(Error::unknown(Reason::TimeoutIndefinite, "late")));
        let two_rows = rows(0..2).packed_bytes();
        let sent = outcomes.iter().map(|outcome| encode_ingest_part(two_rows, outcome)).collect();
        let parts = decode_ingest_parts(rows(0..14), sent).unwrap();
        assert_eq!(parts.len(), outcomes.len());
        for ((part, outcome), first) in parts.iter().zip(&outcomes).zip((0_u8..).step_by(2)) {
            assert_eq!(part.rows.interval(), rows(first..first + 2).interval());
            assert_eq!(&part.outcome, outcome);
        }
    }

    #[test]
    fn parts_that_do_not_cover_the_rows_are_malformed() {
        let row = rows(0..1).packed_bytes();
        let part = |bytes| encode_ingest_part(bytes, &IngestOutcome::Declined(Declined::TooFew));
        for sizes in [vec![], vec![row], vec![row + 1, row - 1], vec![3 * row], vec![2 * row, 0]] {
            assert!(decode_ingest_parts(rows(0..2), sizes.iter().copied().map(part).collect()).is_err(), "{sizes:?}");
        }
    }
}
