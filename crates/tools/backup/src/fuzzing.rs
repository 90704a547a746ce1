//! Entry points for the fuzzer. Each returns whether the input is accepted. The seeds are the golden files.

use bytes::Bytes;
use drover_client::Interval;

use crate::format::block::Block;
use crate::format::envelope;
use crate::format::fact::Fact;
use crate::format::manifest::{self, Manifest};
use crate::format::part::{self, Part};
use crate::format::shared::{self, Milestone, SharedJob};
use crate::plan::pieces::Pieces;
use crate::plan::standby::Position;
use crate::{Catalog, Identities, Location, Recipients, Retention};

const IDENTITY: &str = include_str!("format/golden/identity");

/// The same file with a correct first line, without which few mutations would pass the checksum.
fn resealed(kind: &str, file: &[u8]) -> Vec<u8> {
    let rest = file.splitn(2, |byte| *byte == b'\n').last().unwrap_or_default();
    let mut documents = serde_json::Deserializer::from_slice(rest).into_iter::<serde::de::IgnoredAny>();
    documents.next();
    let (json, blocks) = rest.split_at(documents.byte_offset());
    [&envelope::wrap(kind, json), blocks].concat()
}

pub fn part(bytes: &[u8]) -> bool {
    let mut identities = Identities::default();
    identities.add(IDENTITY).expect("the golden identity is valid");
    // Also as the rows of a block.
    let (block, stored) = Block::compress(Interval::all(), 1, bytes, &Recipients::default());
    let _ = block.decode(&stored, &identities);
    let _ = Part::decode(resealed(part::KIND, bytes).into(), &identities);
    Part::decode(Bytes::copy_from_slice(bytes), &identities).is_ok()
}

pub fn parts() -> Vec<Vec<u8>> {
    vec![include_bytes!("format/golden/part-1").to_vec(), include_bytes!("format/golden/part-encrypted-1").to_vec()]
}

pub fn manifest(bytes: &[u8]) -> bool {
    let _ = crate::format::limits::Limits::read(bytes);
    let _ = Position::decode(&zstd::encode_all(bytes, 1).expect("memory can be read and written"), String::new());
    if let Ok(manifest) = Manifest::decode(&resealed(manifest::KIND, bytes)) {
        assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
    }
    Manifest::decode(bytes).is_ok()
}

pub fn manifests() -> Vec<Vec<u8>> {
    vec![include_bytes!("format/golden/manifest-1").to_vec()]
}

pub fn catalog(bytes: &[u8]) -> bool {
    let _ = SharedJob::decode(&envelope::wrap(shared::KIND, bytes));
    let _ = serde_json::from_slice::<Vec<Milestone>>(bytes);
    let Ok(facts) = serde_json::from_slice::<Vec<Fact>>(bytes) else { return false };
    let catalog = Catalog::new(facts);
    let needed = catalog.needed(&catalog.retired());
    for backup in catalog.complete() {
        backup.job.spans();
        assert!(catalog.chain(&backup.job.id).iter().flatten().all(|link| needed.contains_key(&link.job.id)));
    }
    for restore in catalog.open_restores() {
        let _ = Pieces::of(&catalog, &restore.job, &Default::default());
    }
    let _ = crate::plan::lineage::follow(&catalog, None, catalog.complete().last().map(|oldest| &oldest.job), None);
    Retention::Last(1).select(&catalog, None).is_ok()
}

pub fn catalogs() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("format/golden/facts-1").to_vec(),
        include_bytes!("format/golden/facts-keyspaces-1").to_vec(),
        include_bytes!("format/golden/facts-history-1").to_vec(),
    ]
}

/// Parses a location and an endpoint, separated by a space. Opens nothing.
pub fn location(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let (location, endpoint) = text.split_once(' ').unwrap_or((&text, ""));
    let variables = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key"), ("AWS_ENDPOINT_URL", endpoint)];
    Location::parse(location, variables.map(|(name, value)| (name.to_owned(), value.to_owned())), false).is_ok()
}

pub fn locations() -> Vec<Vec<u8>> {
    vec![b"s3://bucket/a/b http://127.0.0.1:1".to_vec(), b"backups".to_vec()]
}

/// Parses a file of S3 keys, of age identities or of age recipients.
pub fn key_file(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    crate::location::keys::parse(&text, "default").is_ok()
        || Identities::default().add(&text).is_ok()
        || Recipients::default().add(&text).is_ok()
}

pub fn key_files() -> Vec<Vec<u8>> {
    vec![
        b"[default]\naws_access_key_id = id\naws_secret_access_key = key\naws_session_token = token\n".to_vec(),
        IDENTITY.into(),
    ]
}
