//! ETags, and the `x-amz-checksum` family.
//!
//! The checksum of a multipart object is *composite*, a checksum of its parts' checksums, or covers the *full object*.
//! Only a CRC can be the latter, since that follows from the parts' CRCs.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use crc_fast::CrcAlgorithm;
use md5::{Digest, Md5};
use ring::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

use super::head::RequestHead;
use crate::error::{Error, Result};
use crate::store::{self, Checksum, Digests, Part};

pub(crate) const TYPE: &str = "x-amz-checksum-type";
pub(crate) const ALGORITHM: &str = "x-amz-checksum-algorithm";

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Algorithm {
    pub name: &'static str,
    pub header: &'static str,
    bytes: usize,
    function: Function,
}

#[derive(Clone, Copy, PartialEq)]
enum Function {
    Crc(CrcAlgorithm),
    Sha(&'static digest::Algorithm),
}

static ALL: [Algorithm; 5] = [
    Algorithm::new("CRC32", "x-amz-checksum-crc32", 4, Function::Crc(CrcAlgorithm::Crc32IsoHdlc)),
    Algorithm::new("CRC32C", "x-amz-checksum-crc32c", 4, Function::Crc(CrcAlgorithm::Crc32Iscsi)),
    Algorithm::DEFAULT,
    Algorithm::new("SHA1", "x-amz-checksum-sha1", 20, Function::Sha(&SHA1_FOR_LEGACY_USE_ONLY)),
    Algorithm::new("SHA256", "x-amz-checksum-sha256", 32, Function::Sha(&SHA256)),
];

impl Algorithm {
    /// The algorithm for data whose writer names none.
    pub const DEFAULT: Self =
        Self::new("CRC64NVME", "x-amz-checksum-crc64nvme", 8, Function::Crc(CrcAlgorithm::Crc64Nvme));

    const fn new(name: &'static str, header: &'static str, bytes: usize, function: Function) -> Self {
        Self { name, header, bytes, function }
    }

    pub fn named(name: &str) -> Result<Self> {
        let found = ALL.into_iter().find(|one| one.name.eq_ignore_ascii_case(name));
        found.ok_or_else(|| Error::unsupported(format_args!("the checksum algorithm {name}")))
    }

    pub fn of_header(name: &str) -> Option<Self> {
        ALL.into_iter().find(|one| one.header.eq_ignore_ascii_case(name))
    }

    pub fn of(checksum: Option<&Checksum>) -> Result<Option<Self>> {
        checksum.map(|checksum| Self::named(&checksum.algorithm)).transpose()
    }

    /// The algorithm that the request asks the server to compute.
    pub fn requested(head: &RequestHead) -> Result<Option<Self>> {
        let name = head.header(ALGORITHM).or(head.header("x-amz-sdk-checksum-algorithm"));
        name.filter(|name| !name.is_empty()).map(Self::named).transpose()
    }

    /// Reads Base64. A composite checksum may end in `-PARTS`.
    pub fn parse(self, text: &str) -> Result<Checksum> {
        let (text, is_composite) = text.split_once('-').map_or((text, false), |(text, _)| (text, true));
        let value = BASE64_STANDARD.decode(text).ok().filter(|value| value.len() == self.bytes);
        let value =
            value.ok_or_else(|| Error::request(format!("{} has {} bytes in Base64", self.header, self.bytes)))?;
        Ok(Checksum { is_composite, ..self.checksum(value) })
    }

    fn checksum(self, value: Vec<u8>) -> Checksum {
        Checksum { algorithm: self.name.to_owned(), value, is_composite: false }
    }

    fn crc(self, value: u64) -> Checksum {
        self.checksum(value.to_be_bytes()[8 - self.bytes..].into())
    }
}

/// The checksum in the request's headers.
pub(crate) fn given(head: &RequestHead) -> Result<Option<Checksum>> {
    let mut all = ALL.iter().filter_map(|one| Some(one.parse(head.header(one.header)?)));
    match (all.next(), all.next()) {
        (first, None) => first.transpose(),
        _ => Err(several()),
    }
}

pub(crate) fn several() -> Error {
    Error::request("a request has one checksum, and a part has the algorithm of its upload")
}

/// The algorithm and type of a new upload.
pub(crate) fn for_upload(head: &RequestHead) -> Result<Option<Checksum>> {
    let (algorithm, is_composite) = match (Algorithm::requested(head)?, head.header(TYPE)) {
        (None, None) => return Ok(None),
        (Some(one), None | Some("COMPOSITE")) if one.function != Function::Crc(CrcAlgorithm::Crc64Nvme) => (one, true),
        (Some(one), None | Some("FULL_OBJECT")) if matches!(one.function, Function::Crc(_)) => (one, false),
        _ => return Err(Error::request(format!("{TYPE} does not suit {ALGORITHM}"))),
    };
    Ok(Some(Checksum { is_composite, ..algorithm.checksum(Vec::new()) }))
}

pub(crate) fn type_name(checksum: &Checksum) -> &'static str {
    if checksum.is_composite { "COMPOSITE" } else { "FULL_OBJECT" }
}

/// The checksum with its text. A composite one ends in the number of parts, as the ETag does.
pub(super) fn text(digests: &Digests) -> Option<(&Checksum, String)> {
    let checksum = digests.checksum.as_ref()?;
    let parts = digests.etag.find('-').filter(|_| checksum.is_composite).map_or("", |at| &digests.etag[at..]);
    Some((checksum, BASE64_STANDARD.encode(&checksum.value) + parts))
}

/// The ETag that `Content-MD5` stands for.
pub(crate) fn given_etag(head: &RequestHead) -> Result<Option<String>> {
    let Some(text) = head.header("content-md5") else { return Ok(None) };
    let md5 = BASE64_STANDARD.decode(text).ok().and_then(|md5| md5.try_into().ok());
    Ok(Some(etag(md5.ok_or_else(|| Error::bad("InvalidDigest", "Content-MD5 has 16 bytes in Base64"))?)))
}

fn etag(md5: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(md5))
}

/// The default algorithm and type, if every part has such a checksum.
pub(crate) fn default_for(parts: &[Part]) -> Option<Checksum> {
    let has_it =
        |part: &Part| part.digests.checksum.as_ref().is_some_and(|one| one.algorithm == Algorithm::DEFAULT.name);
    parts.iter().all(has_it).then(|| Algorithm::DEFAULT.checksum(Vec::new()))
}

/// The digests of an object that consists of `parts`. Its checksum has the algorithm and type of `kind`.
pub(crate) fn combine(kind: Option<&Checksum>, parts: &[Part]) -> store::Result<Digests> {
    let mut md5 = Md5::new();
    for part in parts {
        md5.update(u128::from_str_radix(&part.digests.etag, 16).map_err(|_| store::Error::InvalidPart)?.to_be_bytes());
    }
    let checksum = kind.map(|kind| combine_checksums(kind, parts).ok_or(store::Error::InvalidPart)).transpose()?;
    Ok(Digests { etag: format!("{}-{}", etag(md5.finalize().into()), parts.len()), checksum })
}

fn combine_checksums(kind: &Checksum, parts: &[Part]) -> Option<Checksum> {
    let algorithm = Algorithm::named(&kind.algorithm).ok()?;
    let mut composite = Hasher::new(Some(algorithm));
    let mut full = None;
    for part in parts {
        let value = &part.digests.checksum.as_ref().filter(|one| one.algorithm == kind.algorithm)?.value;
        match algorithm.function {
            Function::Crc(function) if !kind.is_composite => {
                let crc = value.iter().fold(0, |crc, byte| crc << 8 | u64::from(*byte));
                full = Some(full.map_or(crc, |full| crc_fast::checksum_combine(function, full, crc, part.blob.size)));
            }
            _ => composite.update(value),
        }
    }
    match full {
        Some(crc) => Some(algorithm.crc(crc)),
        None => Some(Checksum { is_composite: true, ..composite.finish().checksum? }),
    }
}

/// Computes the digests of a stream.
pub(crate) struct Hasher {
    md5: Md5,
    checksum: Option<(Algorithm, Running)>,
}

enum Running {
    Crc(Box<crc_fast::Digest>),
    Sha(Box<digest::Context>),
}

impl Hasher {
    pub fn new(algorithm: Option<Algorithm>) -> Self {
        let start = |algorithm: Algorithm| match algorithm.function {
            Function::Crc(function) => (algorithm, Running::Crc(crc_fast::Digest::new(function).into())),
            Function::Sha(function) => (algorithm, Running::Sha(digest::Context::new(function).into())),
        };
        Self { md5: Md5::new(), checksum: algorithm.map(start) }
    }

    pub fn update(&mut self, data: &[u8]) {
        self.md5.update(data);
        match &mut self.checksum {
            Some((_, Running::Crc(crc))) => crc_fast::Digest::update(crc, data),
            Some((_, Running::Sha(sha))) => sha.update(data),
            None => {}
        }
    }

    pub fn finish(self) -> Digests {
        let checksum = self.checksum.map(|(algorithm, running)| match running {
            Running::Crc(crc) => algorithm.crc(crc_fast::Digest::finalize(&crc)),
            Running::Sha(sha) => algorithm.checksum(sha.finish().as_ref().into()),
        });
        Digests { etag: etag(self.md5.finalize().into()), checksum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(algorithm: Algorithm, data: &str) -> Part {
        let mut hasher = Hasher::new(Some(algorithm));
        let mut part = Part::default();
        hasher.update(data.as_bytes());
        part.digests = hasher.finish();
        part.blob.size = data.len() as u64;
        part
    }

    #[test]
    fn each_algorithm_has_its_check_value_and_a_crc_follows_from_its_parts() {
        let starts = [0xcbf4_3926_u32, 0xe306_9283, 0xae8b_1486, 0xf7c3_bc1d, 0x15e2_b0d3];
        for (algorithm, start) in ALL.into_iter().zip(starts) {
            let whole = part(algorithm, "123456789").digests.checksum.unwrap();
            assert!(whole.value.starts_with(&start.to_be_bytes()), "{}", algorithm.name);
            let combined = combine(Some(&whole), &["1234", "56789", ""].map(|data| part(algorithm, data))).unwrap();
            assert_eq!(combined.checksum == Some(whole), algorithm.name.starts_with("CRC"));
        }
    }
}
