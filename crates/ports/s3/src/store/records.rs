//! The values of rows: a format byte, then a protobuf message. Times are in milliseconds since the epoch.

use std::collections::BTreeMap;
use std::mem::take;

use bytes::{Buf, BufMut, Bytes};
use drover_types::{Error, Reason};
use prost::Message;

use super::keys::AREA_BYTES;

const FORMAT: u8 = 1;
/// The limit of the summary at the start of an object's row. A listing's scan returns only this much of each value.
const SUMMARY_BYTES: usize = 64;

/// The headers and tags that a client stores with an object.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Metadata {
    /// The content headers and `x-amz-meta-*`, by their whole names in lower case.
    #[prost(btree_map = "string, bytes", tag = "1")]
    pub headers: BTreeMap<String, Vec<u8>>,
    #[prost(btree_map = "string, string", tag = "2")]
    pub tags: BTreeMap<String, String>,
}

/// One of the `x-amz-checksum` family. The store only keeps and compares it.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Checksum {
    /// Such as `CRC32`.
    #[prost(string, tag = "1")]
    pub algorithm: String,
    /// The raw bytes, not Base64. Empty in an [`Upload`], which only records the algorithm and type.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    /// Whether it covers the parts' checksums instead of the data.
    #[prost(bool, tag = "3")]
    pub is_composite: bool,
}

/// The ETag and the checksum of an object or a part.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Digests {
    /// Without quotes.
    #[prost(string, tag = "1")]
    pub etag: String,
    #[prost(message, optional, tag = "2")]
    pub checksum: Option<Checksum>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Bucket {
    #[prost(uint64, tag = "1")]
    pub created_ms: u64,
    #[prost(fixed64, tag = "2")]
    pub generation: u64,
    /// Leases are suspended until this time, because of a `DeleteBucket`. It never decreases.
    #[prost(uint64, tag = "3")]
    pub suspended_ms: u64,
    /// `None` while all have their defaults.
    #[prost(message, optional, tag = "4")]
    pub settings: Option<Settings>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Settings {
    #[prost(btree_map = "string, string", tag = "1")]
    pub tags: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "2")]
    pub cors: Vec<CorsRule>,
    /// The flags of the public access block that are off, such as `BlockPublicAcls`.
    #[prost(string, repeated, tag = "3")]
    pub unblocked: Vec<String>,
    #[prost(bool, tag = "4")]
    pub is_block_deleted: bool,
    /// Whether a client has deleted the ownership controls, whose only value is `BucketOwnerEnforced`.
    #[prost(bool, tag = "5")]
    pub is_ownership_deleted: bool,
    #[prost(message, optional, tag = "6")]
    pub lifecycle: Option<Lifecycle>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Lifecycle {
    #[prost(message, repeated, tag = "1")]
    pub rules: Vec<AbortRule>,
    /// A setting of transitions, which is only reported back.
    #[prost(bool, tag = "2")]
    pub size_varies_by_class: bool,
}

/// Aborts the multipart uploads that stay incomplete.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct AbortRule {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, optional, tag = "2")]
    pub prefix: Option<String>,
    /// Whether the client put the prefix in a `Filter`. Terraform waits until it reads back the form that it sent.
    #[prost(bool, tag = "3")]
    pub has_filter: bool,
    #[prost(bool, tag = "4")]
    pub is_enabled: bool,
    #[prost(uint32, tag = "5")]
    pub days: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct CorsRule {
    #[prost(string, optional, tag = "1")]
    pub id: Option<String>,
    #[prost(string, repeated, tag = "2")]
    pub origins: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    pub methods: Vec<String>,
    /// The request headers that a page may send.
    #[prost(string, repeated, tag = "4")]
    pub headers: Vec<String>,
    /// The response headers that it may read.
    #[prost(string, repeated, tag = "5")]
    pub exposed: Vec<String>,
    #[prost(uint32, optional, tag = "6")]
    pub max_age_s: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Object {
    #[prost(uint64, tag = "1")]
    pub size: u64,
    #[prost(uint64, tag = "2")]
    pub modified_ms: u64,
    #[prost(message, required, tag = "3")]
    pub digests: Digests,
    #[prost(message, required, tag = "4")]
    pub metadata: Metadata,
    /// The data of a small object.
    #[prost(bytes = "bytes", tag = "5")]
    pub inline: Bytes,
    /// The data of any other object: one blob, or one for each part.
    #[prost(message, repeated, tag = "6")]
    pub blobs: Vec<Blob>,
    /// The multipart upload that created it, if any.
    #[prost(string, optional, tag = "7")]
    pub upload_id: Option<String>,
    /// A digest of the list of parts that completed that upload.
    #[prost(bytes = "vec", tag = "8")]
    pub completion: Vec<u8>,
    /// Identifies the put or copy that wrote it. Empty if the client sent no id.
    #[prost(bytes = "vec", tag = "9")]
    pub request: Vec<u8>,
}

impl Object {
    /// Encodes the object. The row starts with a *summary* of all that a listing shows: the size (7 bytes), the time
    /// (6), whether the checksum is composite (1), and then the ETag and the checksum's algorithm, each after its
    /// length (1). A protobuf message with the other fields follows.
    pub fn to_row(&self) -> Bytes {
        let mut rest = self.clone();
        let mut value = Vec::with_capacity(SUMMARY_BYTES + self.encoded_len());
        let kind = rest.digests.checksum.as_mut().map(|sum| (take(&mut sum.algorithm), take(&mut sum.is_composite)));
        let (algorithm, is_composite) = kind.unwrap_or_default();
        value.put_u8(FORMAT);
        value.put_uint(take(&mut rest.size), 7);
        value.put_uint(take(&mut rest.modified_ms), 6);
        value.put_u8(is_composite.into());
        for text in [take(&mut rest.digests.etag), algorithm] {
            value.put_u8(text.len() as u8);
            value.put_slice(text.as_bytes());
        }
        assert!(value.len() <= SUMMARY_BYTES, "an ETag has at most 38 bytes, and an algorithm 9");
        rest.encode(&mut value).expect("a vector grows");
        value.into()
    }

    pub fn from_row(value: &Bytes) -> Result<Self, Error> {
        let (mut object, rest) = Self::split_summary(value).ok_or_else(malformed)?;
        if object.merge(value.slice_ref(rest)).is_ok() && object.is_valid() { Ok(object) } else { Err(malformed()) }
    }

    /// Decodes only the summary at the start of a row.
    pub fn from_summary(head: &[u8]) -> Result<Self, Error> {
        Ok(Self::split_summary(head).ok_or_else(malformed)?.0)
    }

    fn split_summary(value: &[u8]) -> Option<(Self, &[u8])> {
        let (mut fixed, mut rest) = value.strip_prefix(&[FORMAT])?.split_at_checked(14)?;
        let size = fixed.get_uint(7);
        let modified_ms = fixed.get_uint(6);
        let is_composite = fixed.get_u8() != 0;
        let mut text = || {
            let length = usize::from(*rest.split_off_first()?);
            String::from_utf8(rest.split_off(..length)?.to_vec()).ok()
        };
        let etag = text()?;
        let algorithm = text()?;
        let checksum = (!algorithm.is_empty()).then_some(Checksum { algorithm, value: Vec::new(), is_composite });
        Some((Self { size, modified_ms, digests: Digests { etag, checksum }, ..Self::default() }, rest))
    }

    /// The prefix that the ids of this object's blobs share. `None` if its data is inline.
    pub fn area(&self) -> Option<&[u8]> {
        self.blobs.first().map(|blob| &blob.id[..AREA_BYTES])
    }

    fn is_valid(&self) -> bool {
        let size = self.blobs.iter().try_fold(self.inline.len() as u64, |sum, blob| sum.checked_add(blob.size));
        size == Some(self.size) && self.blobs.iter().all(|blob| blob.id.len() >= AREA_BYTES)
    }
}

/// A reference to the immutable data of one put or part, which is stored in chunks under its id.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Blob {
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(uint64, tag = "2")]
    pub size: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Upload {
    #[prost(uint64, tag = "1")]
    pub created_ms: u64,
    #[prost(message, required, tag = "2")]
    pub metadata: Metadata,
    /// The algorithm and type that the client chose.
    #[prost(message, optional, tag = "3")]
    pub checksum: Option<Checksum>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Part {
    #[prost(uint32, tag = "1")]
    pub number: u32,
    #[prost(uint64, tag = "2")]
    pub modified_ms: u64,
    #[prost(message, required, tag = "3")]
    pub digests: Digests,
    #[prost(message, required, tag = "4")]
    pub blob: Blob,
}

/// Records that no object or upload owns the data under a prefix, so that the sweeper can find it.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct GcMarker {
    /// When a pending marker expires. No chunk commits after this time.
    #[prost(uint64, tag = "1")]
    pub deadline_ms: u64,
    /// Whether the data may be deleted. If not, the marker is pending, and a writer may still publish the data.
    #[prost(bool, tag = "2")]
    pub is_dead: bool,
    /// Identifies a revert's copy, so that it can resume: the source's area, followed by the target's row key.
    #[prost(bytes = "vec", tag = "3")]
    pub copy: Vec<u8>,
    #[prost(uint64, tag = "4")]
    pub copied_chunks: u64,
    /// The row key of the only object that has used the data, or may publish it.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub object: Option<Bytes>,
}

pub(crate) fn encode(record: &impl Message) -> Bytes {
    let mut value = Vec::with_capacity(1 + record.encoded_len());
    value.push(FORMAT);
    record.encode(&mut value).expect("a vector grows");
    value.into()
}

pub(crate) fn decode<T: Message + Default>(value: &Bytes) -> Result<T, Error> {
    value.starts_with(&[FORMAT]).then(|| T::decode(value.slice(1..)).ok()).flatten().ok_or_else(malformed)
}

pub(crate) fn malformed() -> Error {
    let message = "a stored row is not in this release's S3 format; nothing was changed; upgrade the node, or restore \
                   a backup";
    Error::definite(Reason::Internal, message)
}
