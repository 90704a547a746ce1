//! The data directory's record of every revocation that its node has seen.
//!
//! Only the node writes the file `revocations`, and only once it has seen one. Each line has a serial number and the
//! escaped name of its CA. The last line is the XXH3 of all others:
//!
//! ```text
//! 7F03 CN=Drover CA 5ac1
//! checksum 0123456789abcdef
//! ```
//!
//! To withdraw a revocation, a command creates the empty file `unrevoke.SERIAL`. The node deletes that after it has
//! rewritten the record. So the command needs no lock, and works whether or not the node runs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use drover_datadir::durable;
use drover_tls::{FileError, Revocation, Serial};
use drover_types::{escape, unescape};
use xxhash_rust::xxh3::xxh3_64;

pub(super) const FILE: &str = drover_datadir::offline::REVOCATIONS;
const WITHDRAWAL: &str = "unrevoke.";

/// Asks the node of the data directory `root` to withdraw its revocations of `serials`, and returns those revocations.
///
/// # Errors
/// If the record is unreadable or lacks one of `serials`, if `is_listed` finds one still in `ca.crl`, or if the
/// directory cannot be written.
pub fn withdraw_revocations(
    root: &Path,
    serials: &[Serial],
    is_listed: impl Fn(&Revocation) -> bool,
) -> Result<Vec<Revocation>, FileError> {
    let mut recorded = Vec::from_iter(read(root)?.into_iter().filter(|one| serials.contains(&one.serial)));
    if let Some(serial) = serials.iter().find(|serial| recorded.iter().all(|one| one.serial != **serial)) {
        return Err(FileError::new(root, format!("has no revocation of serial number {serial}; nothing was changed")));
    }
    // Another CA may have used the same number.
    recorded.retain(|one| !is_listed(one));
    if serials.iter().any(|serial| recorded.iter().all(|one| one.serial != *serial)) {
        let why = "would keep it, because ca.crl still has the revocation; nothing was changed. First run this command \
                   without --data where the CA's key is, and copy ca.crl to every node";
        return Err(FileError::new(root, why));
    }
    let created = serials.iter().try_for_each(|serial| fs::write(withdrawal(root, serial), ""));
    let failed =
        |error| FileError::new(root, format!("cannot be written: {error}; correct that, and repeat the command"));
    created.and_then(|()| durable::sync_dir(root)).map_err(failed)?;
    Ok(recorded)
}

/// The recorded revocations, including those whose withdrawal is pending.
pub(super) fn read(root: &Path) -> Result<BTreeSet<Revocation>, FileError> {
    let path = root.join(FILE);
    let advice = "is damaged; replace it with another node's, or delete it to keep only the revocations in ca.crl";
    match fs::read(&path) {
        Ok(bytes) => decode(&bytes).ok_or_else(|| FileError::new(&path, advice)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(FileError::new(&path, format!("cannot be read: {error}"))),
    }
}

pub(super) fn write(root: &Path, revoked: &BTreeSet<Revocation>) -> io::Result<()> {
    durable::write(&root.join(FILE), encode(revoked).as_bytes())
}

/// The serial numbers whose withdrawal is pending.
pub(super) fn withdrawals(root: &Path) -> io::Result<Vec<Serial>> {
    let names = fs::read_dir(root)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    Ok(names.iter().filter_map(|name| name.to_str()?.strip_prefix(WITHDRAWAL)?.parse().ok()).collect())
}

pub(super) fn finish_withdrawal(root: &Path, serial: &Serial) -> io::Result<()> {
    fs::remove_file(withdrawal(root, serial)).and_then(|()| durable::sync_dir(root))
}

fn withdrawal(root: &Path, serial: &Serial) -> PathBuf {
    root.join(format!("{WITHDRAWAL}{serial}"))
}

fn encode(revoked: &BTreeSet<Revocation>) -> String {
    let lines =
        String::from_iter(revoked.iter().map(|one| format!("{} {}\n", one.serial, escape(one.issuer.as_bytes()))));
    format!("{lines}checksum {:016x}\n", xxh3_64(lines.as_bytes()))
}

fn decode(bytes: &[u8]) -> Option<BTreeSet<Revocation>> {
    let entry = |line: &str| {
        let (serial, issuer) = line.split_once(' ')?;
        Some(Revocation { issuer: String::from_utf8(unescape(issuer).ok()?).ok()?, serial: serial.parse().ok()? })
    };
    let revoked = str::from_utf8(bytes).ok()?.lines().rev().skip(1).map(entry).collect::<Option<_>>()?;
    // This also verifies the checksum.
    (encode(&revoked).as_bytes() == bytes).then_some(revoked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable_and_any_cut_or_flipped_bit_is_detected() {
        let golden = b"7F03 CN=a b\\x0a\nchecksum 6df76ece759c0971\n";
        let revoked = BTreeSet::from([Revocation { issuer: "CN=a b\n".into(), serial: "07f:03".parse().unwrap() }]);
        assert_eq!(encode(&revoked), str::from_utf8(golden).unwrap());
        assert_eq!(decode(golden), Some(revoked));
        for index in 0..golden.len() {
            let mut flipped = *golden;
            flipped[index] ^= 1;
            assert_eq!([decode(&golden[..index]), decode(&flipped)], [None, None], "{index}");
        }
    }
}
