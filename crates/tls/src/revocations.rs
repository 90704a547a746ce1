//! The revocation lists in force.
//!
//! A certificate is revoked if any list has its issuer and serial number. webpki's own check is not used: it refuses
//! the version 1 lists that OpenSSL writes by default, consults only the first list of a CA, and finds a bad signature
//! only by failing every handshake.
//!
//! The file is as trusted as the CAs beside it, and a list can only refuse. So a list also applies when it is overdue,
//! or when its CA is an intermediate that only the other side knows.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::SystemTime;

use humantime::format_rfc3339_seconds;
use ring::digest::{Context, SHA256};

use crate::{Certificate, FileError, RevocationList};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Revocations {
    pub lists: Vec<RevocationList>,
    /// A fingerprint of the revoked certificates, or empty if there are none.
    pub id: String,
}

impl Revocations {
    fn new(lists: Vec<RevocationList>) -> Self {
        let entries: BTreeSet<_> =
            lists.iter().flat_map(|list| list.revoked.keys().map(|serial| (&list.issuer, serial))).collect();
        let mut digest = Context::new(&SHA256);
        for part in entries.iter().flat_map(|(issuer, serial)| [issuer.as_bytes(), serial.as_slice()]) {
            digest.update(&(part.len() as u64).to_be_bytes());
            digest.update(part);
        }
        let id = u64::from_be_bytes(*digest.finish().as_ref().first_chunk().expect("a SHA-256 has 32 bytes"));
        let id = if entries.is_empty() { String::new() } else { format!("{id:016x}") };
        Self { lists, id }
    }

    /// The lists that replace these, given the contents of the file at `path`, and what is wrong with that file.
    pub fn reload(
        &self,
        path: &Path,
        file: Option<Result<Vec<u8>, FileError>>,
        authorities: &[Certificate],
    ) -> (Self, Option<FileError>) {
        let mut lists = match file.map(|bytes| RevocationList::parse_file(path, &bytes?, authorities)) {
            Some(Ok(lists)) => lists,
            Some(Err(problem)) => return (self.clone(), Some(problem)),
            None if self.lists.is_empty() => Vec::new(),
            None => return (self.clone(), Some(FileError::new(path, "is missing; restore it before a restart"))),
        };
        // The file is an old copy, was cut between two lists, or has arrived before the bundle that retires a CA.
        let is_lost = |old: &&RevocationList| old.is_from(authorities) && !lists.iter().any(|new| new.replaces(old));
        let lost: Vec<_> = self.lists.iter().filter(is_lost).cloned().collect();
        let problem = lost.first().map(|list| {
            FileError::new(path, format!("lacks the latest list of {}; restore it before a restart", list.issuer))
        });
        lists.extend(lost);
        (Self::new(lists), problem)
    }

    pub fn contains(&self, certificate: &Certificate) -> bool {
        self.lists
            .iter()
            .any(|list| list.issuer == certificate.issuer && list.revoked.contains_key(&certificate.serial))
    }

    /// Why a revoked certificate may still pass. Each continues a sentence about the file.
    pub fn warnings(&self, authorities: &[Certificate], now: SystemTime) -> Vec<String> {
        let warning = |list: &RevocationList| {
            let issuer = &list.issuer;
            if !list.is_from(authorities) {
                return Some(format!("has an unverified list of {issuer}, a CA that is not in ca.crt"));
            }
            let due = format_rfc3339_seconds(list.next_update.filter(|due| *due < now)?);
            Some(format!("has a list of {issuer} that was due for an update at {due}; renew it"))
        };
        let revoked = authorities.iter().filter(|ca| self.contains(ca));
        let revoked =
            revoked.map(|ca| format!("revokes {}, which ca.crt still trusts; remove it", ca.distinguished_name));
        self.lists.iter().filter_map(warning).chain(revoked).collect()
    }
}
