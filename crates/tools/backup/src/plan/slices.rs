//! Divides a shared restore into *slices*, the units of work that workers take and record.
//!
//! The slices depend only on the job and the backup's indexes, so every worker finds the same ones.

use drover_client::Interval;

use super::lanes::split_piece;
use super::pieces::Piece;
use super::survey::Sample;
use crate::RestoreJob;
use crate::format::shared::SliceId;

/// Limits the records in the catalog. Each piece may add one slice.
const MAX_SLICES: u64 = 1_024;

/// Consecutive keys of a piece.
#[derive(Debug, Clone)]
pub struct Slice {
    pub id: SliceId,
    pub stored: Interval,
    pub target: Interval,
}

/// Tiles the pieces, each of which comes with its samples. A slice has at least `min_bytes`, unless it ends its piece.
pub fn slices(job: &RestoreJob, pieces: &[(&Piece, &[Sample])], min_bytes: u64) -> Vec<Slice> {
    let total: u64 = pieces.iter().flat_map(|(_, samples)| samples.iter()).map(|sample| sample.bytes).sum();
    let slice_bytes = min_bytes.max(total / MAX_SLICES);
    let mut slices = Vec::new();
    for (index, &(piece, samples)) in pieces.iter().enumerate() {
        let mut parts = Vec::new();
        let mut rest = piece.keys();
        let mut bytes = 0;
        for sample in samples {
            if bytes >= slice_bytes
                && let Some([below, above]) = split_piece(job, piece, &rest, &sample.key)
            {
                parts.push(below);
                rest = above;
                bytes = 0;
            }
            bytes += sample.bytes;
        }
        parts.push(rest);
        let of = parts.len();
        slices.extend(parts.into_iter().enumerate().map(|(number, keys)| Slice {
            id: SliceId { piece: index, number, of },
            stored: keys.stored,
            target: keys.target,
        }));
    }
    slices
}
