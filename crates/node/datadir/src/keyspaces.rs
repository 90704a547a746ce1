//! The `keyspaces` file: the newest keyspaces that the node has seen. Groups store only ids and route keys, so a
//! recovery needs this file if the catalog is lost. The node itself never routes by it.
//!
//! ```text
//! drover.storage.v1.KeyspaceMap | CRC-32C of it (4, BE)
//! ```

use std::path::Path;
use std::{fs, io};

use drover_catalog::keyspace::Keyspaces;
use drover_wire::{decode_keyspaces, encode_keyspaces};

use crate::durable;

/// The file's name.
pub const FILE: &str = "keyspaces";

/// Reads the file in `root`. It is absent until the cluster has a keyspace.
///
/// # Errors
/// If it is damaged or cannot be read.
pub fn read(root: &Path) -> io::Result<Keyspaces> {
    let Some(bytes) = durable::if_exists(fs::read(root.join(FILE)))? else { return Ok(Keyspaces::default()) };
    let checked =
        bytes.split_last_chunk().filter(|(content, crc)| crc_fast::crc32_iscsi(content).to_be_bytes() == **crc);
    let (content, _) = checked.ok_or_else(|| io::Error::other("its checksum does not match"))?;
    decode_keyspaces(content).map_err(io::Error::other)
}

/// Durably replaces the file, unless it is at least as new.
///
/// # Errors
/// If it cannot be written. The previous file remains.
pub fn advance(root: &Path, keyspaces: &Keyspaces) -> io::Result<()> {
    if read(root).is_ok_and(|saved| saved.version() >= keyspaces.version()) {
        return Ok(());
    }
    let content = encode_keyspaces(keyspaces);
    durable::write(&root.join(FILE), &[&content[..], &crc_fast::crc32_iscsi(&content).to_be_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use drover_types::CatalogVersion;

    use super::*;

    #[test]
    fn the_file_has_its_golden_bytes_and_goes_back_only_if_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let at = |version| Keyspaces::new(CatalogVersion(version), None, false, []);
        let path = dir.path().join(FILE);
        advance(dir.path(), &at(0)).unwrap();
        assert!(!path.exists());
        [5, 4].into_iter().for_each(|version| advance(dir.path(), &at(version)).unwrap());
        let mut bytes = fs::read(&path).unwrap();
        assert_eq!(bytes, [&[8, 5][..], &crc_fast::crc32_iscsi(&[8, 5]).to_be_bytes()].concat());
        bytes[1] = 6;
        fs::write(&path, bytes).unwrap();
        read(dir.path()).unwrap_err();
        advance(dir.path(), &at(4)).unwrap();
        assert_eq!(read(dir.path()).unwrap(), at(4));
    }
}
