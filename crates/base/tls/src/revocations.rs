//! The revocations in force.
//!
//! A certificate is revoked once any list has had its issuer and serial number. A later list takes nothing back,
//! whatever its sequence number, because two copies of a CA number their lists independently.
//!
//! webpki's own check is not used: it refuses the version 1 lists that OpenSSL writes by default, consults only the
//! first list of a CA, and finds a bad signature only by failing every handshake.
//!
//! The file is as trusted as the CAs beside it, and a list can only refuse. So a list also applies when it is overdue,
//! or when its CA is an intermediate that only the other side knows.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use humantime::format_rfc3339_seconds;
use ring::digest::{Context, SHA256};

use crate::{Certificate, FileError, Revocation, RevocationList, Serial};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Revocations {
    /// The last usable contents of the file.
    pub lists: Vec<RevocationList>,
    /// Every certificate that is refused.
    pub all: Arc<BTreeSet<Revocation>>,
    /// Those that the file lacks.
    pub unlisted: Vec<Revocation>,
    /// A fingerprint of the revoked certificates, or empty if there are none.
    pub id: String,
    /// The number of certificates in that fingerprint.
    pub count: usize,
}

impl Revocations {
    /// Adds the entries of `lists` to the `earlier` revocations.
    pub fn new(lists: Vec<RevocationList>, earlier: &BTreeSet<Revocation>, authorities: &[Certificate]) -> Self {
        let entry = |issuer: &str, serial: &[u8]| Revocation { issuer: issuer.into(), serial: Serial(serial.into()) };
        let listed: BTreeSet<_> =
            lists.iter().flat_map(|list| list.revoked.keys().map(|serial| entry(&list.issuer, serial))).collect();
        let all = earlier | &listed;
        // A retired CA's revocations stay in force in case it returns, but no list or other node needs to have them.
        let issuers = authorities.iter().map(|ca| &ca.distinguished_name).chain(lists.iter().map(|list| &list.issuer));
        let current: Vec<_> = all.iter().filter(|one| issuers.clone().any(|issuer| *issuer == one.issuer)).collect();
        let unlisted = current.iter().copied().filter(|one| !listed.contains(one)).cloned().collect();
        Self { id: fingerprint(&current), count: current.len(), unlisted, all: Arc::new(all), lists }
    }

    /// The revocations that follow these, given the contents of the file at `path`, and what is wrong with that file.
    pub fn reload(
        &self,
        path: &Path,
        file: Option<Result<Vec<u8>, FileError>>,
        authorities: &[Certificate],
    ) -> (Self, Option<FileError>) {
        let parsed = file.map_or(Ok(Vec::new()), |bytes| RevocationList::parse_file(path, &bytes?, authorities));
        let problem = parsed.as_ref().err().cloned();
        (Self::new(parsed.unwrap_or_else(|_| self.lists.clone()), &self.all, authorities), problem)
    }

    pub fn contains(&self, Certificate { issuer, serial, .. }: &Certificate) -> bool {
        self.all.contains(&Revocation { issuer: issuer.clone(), serial: Serial(serial.clone()) })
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

/// Nodes of different releases compare it, so it must not change.
fn fingerprint(revoked: &[&Revocation]) -> String {
    let mut digest = Context::new(&SHA256);
    for part in revoked.iter().flat_map(|one| [one.issuer.as_bytes(), &one.serial.0]) {
        digest.update(&(part.len() as u64).to_be_bytes());
        digest.update(part);
    }
    let id = u64::from_be_bytes(*digest.finish().as_ref().first_chunk().expect("a SHA-256 has 32 bytes"));
    if revoked.is_empty() { String::new() } else { format!("{id:016x}") }
}
