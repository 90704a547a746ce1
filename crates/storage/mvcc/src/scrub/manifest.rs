//! Verifies a store's manifest, which lists its tables, and the files that lead to it.
//!
//! A truncated manifest looks like an older one, and RocksDB reveals the true length only by making a checkpoint: it
//! copies exactly that much, or fails. The copy also ends with a whole record, whatever is being appended.

use std::path::Path;
use std::{fs, io};

use crate::GroupStore;
use crate::scrub::disk::damage;

/// No record crosses a multiple of this offset.
const PAGE_BYTES: usize = 32 << 10;
/// A record starts with a masked CRC-32C of its type and data (4, LE), the data's length (2, LE) and its type (1).
const HEADER_BYTES: usize = 7;
/// How RocksDB, which returns no error numbers, describes a missing or unreadable file.
const UNREADABLE: [&str; 2] = ["No such file or directory", "While reading file sequentially"];

/// Verifies the store through a checkpoint in `scratch`, which it deletes before and afterwards.
pub fn verify(store: &GroupStore, scratch: &Path) -> io::Result<()> {
    let remove = || if scratch.try_exists()? { fs::remove_dir_all(scratch).map_err(io::Error::other) } else { Ok(()) };
    remove()?;
    scratch.parent().map_or(Ok(()), fs::create_dir_all).map_err(io::Error::other)?;
    compare(store, scratch).and(remove())
}

fn compare(store: &GroupStore, copy: &Path) -> io::Result<()> {
    store.link_into(copy).map_err(|error| match error.to_string() {
        text if error.is_corruption() || UNREADABLE.iter().any(|phrase| text.contains(phrase)) => damage(text),
        text => io::Error::other(text),
    })?;
    let read = |name: &str| match fs::read(store.dir().join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(damage(format!("{name} is missing"))),
        read => read,
    };
    if read("FORMAT")? != fs::read(copy.join("FORMAT"))? {
        return Err(damage("FORMAT is damaged"));
    }
    // The store may have begun another manifest since the checkpoint.
    let current = String::from_utf8_lossy(&read("CURRENT")?).into_owned();
    let named = current.strip_suffix('\n').filter(|name| name.starts_with("MANIFEST-"));
    let named = named.ok_or_else(|| damage("CURRENT names no manifest"))?;
    if !store.dir().join(named).try_exists()? {
        return Err(damage("the manifest that CURRENT names is missing"));
    }
    let name = fs::read_to_string(copy.join("CURRENT"))?;
    match first_invalid_record(&fs::read(copy.join(name.trim_end()))?) {
        Some(offset) => Err(damage(format!("checksum mismatch in {} at offset {offset}", name.trim_end()))),
        None => Ok(()),
    }
}

/// Returns the offset of a manifest's first invalid record.
pub fn first_invalid_record(manifest: &[u8]) -> Option<usize> {
    for (number, page) in manifest.chunks(PAGE_BYTES).enumerate() {
        let mut at = 0;
        while let Some(&[checksum @ .., low, high, _]) = page[at..].first_chunk::<HEADER_BYTES>() {
            let end = at + HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
            let expected = u32::from_le_bytes(checksum).wrapping_sub(0xa282_ead8).rotate_left(15);
            if page.get(at + HEADER_BYTES - 1..end).map(crc_fast::crc32_iscsi) != Some(expected) {
                return Some(number * PAGE_BYTES + at);
            }
            at = end;
        }
    }
    None
}
