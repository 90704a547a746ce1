//! S3's formats. Nothing here does I/O.

pub mod checksum;
pub mod chunked;
pub mod conditions;
pub mod cors;
pub mod document;
pub mod head;
pub mod lifecycle;
pub mod link;
pub mod metadata;
pub mod query;
pub mod range;
pub mod reply;
pub mod supported;
pub mod xml;

/// The owner of every bucket, as on the AWS port.
pub(crate) const ACCOUNT: &str = "123456789012";

/// A stored time as clients see it: in whole seconds, as on AWS. A header has no fraction, and a program that syncs would
/// take a listing's fraction for a change.
fn time(ms: u64) -> chrono::DateTime<chrono::Utc> {
    chrono::DateTime::from_timestamp((ms / 1_000).cast_signed(), 0).unwrap_or(chrono::DateTime::<chrono::Utc>::MAX_UTC)
}
