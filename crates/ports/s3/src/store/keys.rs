//! Names, and the keys of their rows.

use std::net::Ipv4Addr;

use bytes::Bytes;
use drover_types::{End, Interval, memcomparable};

use super::{Error, Result};

pub(crate) const AREA_BYTES: usize = 16;
const MAX_KEY_BYTES: usize = 1024;

pub(super) const BUCKETS: &[u8] = b"\0\0b";
const DATA: &[u8] = b"\0\0d";
pub(super) const MARKERS: &[u8] = b"\0\0m";
const UPLOADS: &[u8] = b"\0\0u";

/// A valid name of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Path {
    bucket: String,
    key: String,
}

impl Path {
    pub fn new(bucket: &str, key: &str) -> Result<Self> {
        check_bucket(bucket)?;
        if key.is_empty() || key.len() > MAX_KEY_BYTES {
            return Err(Error::InvalidKey);
        }
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned() })
    }

    pub fn of_row(row: &[u8]) -> Option<Self> {
        let (bucket, key) = str::from_utf8(row).ok()?.split_once('/')?;
        Self::new(bucket, key).ok()
    }

    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    pub fn row(&self) -> Bytes {
        name(self.bucket(), self.key())
    }

    pub(super) fn range(&self) -> Interval {
        Interval::point(self.row())
    }
}

pub(super) fn check_bucket(name: &str) -> Result<()> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_label = |label: &str| {
        label.starts_with(is_plain) && label.ends_with(is_plain) && label.chars().all(|c| is_plain(c) || c == '-')
    };
    let is_valid = (3..=63).contains(&name.len()) && name.split('.').all(is_label) && name.parse::<Ipv4Addr>().is_err();
    if is_valid { Ok(()) } else { Err(Error::InvalidBucketName) }
}

pub(super) fn name(bucket: &str, key: &str) -> Bytes {
    [bucket, "/", key].concat().into()
}

pub(crate) fn objects(bucket: &str) -> Interval {
    Interval::prefix(name(bucket, ""))
}

pub(crate) fn bucket(name: &str) -> Bytes {
    [BUCKETS, name.as_bytes()].concat().into()
}

pub(crate) fn new_area() -> Bytes {
    rand::random::<[u8; AREA_BYTES]>().to_vec().into()
}

pub(super) fn data(prefix: &[u8]) -> Interval {
    Interval::prefix([DATA, prefix].concat())
}

pub(crate) fn chunk(blob: &[u8], index: u64) -> Bytes {
    [DATA, blob, &index.to_be_bytes()].concat().into()
}

pub(crate) fn marker(prefix: &[u8]) -> Bytes {
    [MARKERS, prefix].concat().into()
}

pub(super) fn upload(name: &[u8], id: &str) -> Bytes {
    let mut key = UPLOADS.to_vec();
    memcomparable::encode_into(name, &mut key);
    key.extend_from_slice(id.as_bytes());
    key.into()
}

/// The name and the id in an upload's key.
pub(super) fn split_upload(row: &[u8]) -> Option<(Vec<u8>, &str)> {
    let row = row.strip_prefix(UPLOADS)?;
    let (name, length) = memcomparable::decode(row).ok()?;
    Some((name, str::from_utf8(&row[length..]).ok()?))
}

/// The rows of all uploads whose object names lie in `names`, which must be within one bucket.
pub(super) fn uploads(names: &Interval) -> Interval {
    let end = names.end().as_key().expect("a bucket's names have an end");
    Interval::new(upload(names.start(), ""), End::Key(upload(end, ""))).expect("the encoding preserves order")
}

/// The keys of one upload, which need not exist.
#[derive(Clone)]
pub(super) struct UploadKeys {
    pub id: String,
    pub row: Bytes,
    /// The row of its object.
    pub object: Bytes,
    pub area: [u8; AREA_BYTES],
}

impl UploadKeys {
    /// A new upload id: the time, and then a random area. S3 lists the uploads to one key in order of time.
    pub fn new_id(now_ms: u64) -> String {
        format!("{now_ms:012x}{:032x}", rand::random::<u128>())
    }

    pub fn created_ms(id: &str) -> Option<u64> {
        u64::from_str_radix(id.get(..12)?, 16).ok()
    }

    pub fn new(name: &[u8], id: &str) -> Result<Self> {
        let digits = id.get(12..).filter(|digits| digits.len() == 2 * AREA_BYTES);
        let area = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok()).ok_or(Error::NoSuchUpload)?;
        Ok(Self { id: id.to_owned(), row: upload(name, id), object: name.to_vec().into(), area: area.to_be_bytes() })
    }

    pub fn new_blob(&self) -> Bytes {
        [&self.area[..], b"b", &rand::random::<[u8; 12]>()].concat().into()
    }

    /// The prefix of the rows that describe the parts, in the form that a GC marker takes.
    pub fn parts(&self) -> Vec<u8> {
        [&self.area[..], b"p"].concat()
    }

    pub fn part(&self, number: u32) -> Bytes {
        [DATA, &self.parts(), &number.to_be_bytes()].concat().into()
    }
}
