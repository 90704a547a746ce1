//! The content of objects. Every 16 bytes hold the written value and their own position, so no part of a version can
//! stand in for another.

use bytes::Bytes;
use drover_client::Error;
use drover_workloads::unexpected_value;
use md5::{Digest, Md5};

use crate::workload::Kind;

const CHUNK_BYTES: u64 = 512 << 10;
/// The most data that an object's own row holds.
const INLINE_BYTES: u64 = 64 << 10;

#[derive(Default)]
pub struct Version {
    pub body: Bytes,
    /// With its quotes.
    pub etag: String,
}

impl Version {
    pub fn new(kind: Kind, value: u64) -> Self {
        let extra_bytes = match kind {
            Kind::Overwrite => (1 + value % 2) * CHUNK_BYTES,
            // These have one chunk, so their conditions must hold in a commit that spans groups.
            _ if value.is_multiple_of(7) => INLINE_BYTES,
            _ => 0,
        };
        let mut body = Vec::new();
        for position in 0..(4096 + extra_bytes) / 16 {
            body.extend_from_slice(&value.to_be_bytes());
            body.extend_from_slice(&position.to_be_bytes());
        }
        Self { etag: format!("\"{:032x}\"", u128::from_be_bytes(Md5::digest(&body).into())), body: body.into() }
    }

    /// Returns the value that this is the whole version of. The register checker decides whether a client wrote it.
    pub fn value(&self, kind: Kind) -> Result<u64, Error> {
        let value = self.body.first_chunk().copied().map_or(0, u64::from_be_bytes);
        let whole = Self::new(kind, value);
        let why = if self.body != whole.body {
            let same = self.body.iter().zip(&whole.body).take_while(|(one, other)| one == other).count();
            format!("a torn object of {} bytes differs from version {value} at byte {same}", self.body.len())
        } else if self.etag != whole.etag {
            format!("version {value} has the ETag {}, not {}", self.etag, whole.etag)
        } else {
            return Ok(value);
        };
        Err(unexpected_value(why.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use drover_workloads::UNEXPECTED_VALUE;

    use super::*;

    #[test]
    fn only_a_whole_version_with_its_own_etag_has_a_value() {
        let [old, new] = [1, 3].map(|value| Version::new(Kind::Overwrite, value));
        let [a, b] = [&old, &new].map(|version| Vec::from_iter(version.body.chunks(CHUNK_BYTES.try_into().unwrap())));
        let read =
            |chunks: &[&[u8]]| Version { body: chunks.concat().into(), etag: old.etag.clone() }.value(Kind::Overwrite);
        assert_eq!(read(&a).unwrap(), 1);
        let cases: [(&str, &[&[u8]]); 6] = [
            ("mixed", &[a[0], b[1], a[2]]),
            ("repeated", &[a[0], a[0], a[2]]),
            ("short", &a[..2]),
            ("long", &[a[0], a[1], a[2], a[2]]),
            ("empty", &[]),
            ("another ETag", &b),
        ];
        for (case, chunks) in cases {
            assert!(read(chunks).expect_err(case).for_read().to_string().contains(UNEXPECTED_VALUE), "{case}");
        }
    }
}
