//! One certificate revocation list of RFC 5280, and the files that hold such lists.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use rustls::pki_types::CertificateRevocationListDer;
use x509_parser::oid_registry::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use crate::certificate::time;
use crate::pem::{Pem, read_bytes};
use crate::{Certificate, FileError};

/// The certificates that one CA has revoked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationList {
    /// The distinguished name of the CA.
    pub issuer: String,
    /// The time of each revocation, by [`Certificate::serial`].
    pub revoked: BTreeMap<Vec<u8>, SystemTime>,
    /// The list's sequence number, big-endian. Empty in version 1.
    pub number: Vec<u8>,
    /// When the CA's next list is due.
    pub next_update: Option<SystemTime>,
    /// The encoded list.
    pub der: Vec<u8>,
}

impl RevocationList {
    /// Reads the lists of a file, or none if it does not exist.
    ///
    /// # Errors
    /// If it is unreadable, or as [`RevocationList::parse_file`].
    pub fn read(path: &Path, authorities: &[Certificate]) -> Result<Vec<Self>, FileError> {
        read_if_present(path).map_or(Ok(Vec::new()), |bytes| Self::parse_file(path, &bytes?, authorities))
    }

    /// Parses one list in DER, or several in PEM.
    ///
    /// # Errors
    /// If there is none, or any is damaged, unsupported, or names one of the `authorities` but lacks its signature.
    pub fn parse_file(path: &Path, bytes: &[u8], authorities: &[Certificate]) -> Result<Vec<Self>, FileError> {
        let sections: Vec<CertificateRevocationListDer> = match parse_x509_crl(bytes) {
            Ok(_) => vec![bytes.to_vec().into()],
            Err(_) => Pem::new(path, bytes).sections()?,
        };
        if sections.is_empty() {
            return Err(FileError::new(path, "has no revocation list in PEM or DER format"));
        }
        sections.iter().map(|der| Self::parse(der, authorities).map_err(|why| FileError::new(path, why))).collect()
    }

    fn parse(der: &[u8], authorities: &[Certificate]) -> Result<Self, String> {
        let (rest, list) = parse_x509_crl(der).map_err(|error| format!("has a damaged list: {error}"))?;
        if !rest.is_empty() {
            return Err("has data after a list; convert each list to PEM before you join them".to_owned());
        }
        let issuer = list.issuer().to_string();
        let mut named = authorities.iter().filter(|ca| ca.distinguished_name == issuer).peekable();
        let has_signed = |ca: &Certificate| {
            parse_x509_certificate(&ca.der).is_ok_and(|(_, ca)| list.verify_signature(ca.public_key()).is_ok())
        };
        if named.peek().is_some() && !named.any(has_signed) {
            return Err(format!("has a list that is damaged or not signed by the trusted CA {issuer}"));
        }
        // A distribution point only says which part of the CA's revocations this is. The other critical extensions
        // change what an entry means.
        let entries = || list.iter_revoked_certificates();
        let mut extensions = list.extensions().iter().chain(entries().flat_map(|entry| entry.extensions()));
        if let Some(one) = extensions.find(|one| one.critical && one.oid != OID_X509_EXT_ISSUER_DISTRIBUTION_POINT) {
            return Err(format!(
                "has the critical extension {}; use a full list, not a delta or indirect one",
                one.oid
            ));
        }
        Ok(Self {
            issuer,
            revoked: entries().map(|entry| (entry.serial().to_bytes_be(), time(entry.revocation_date))).collect(),
            number: list.crl_number().map(|number| number.to_bytes_be()).unwrap_or_default(),
            next_update: list.next_update().map(time),
            der: der.to_vec(),
        })
    }

    pub(crate) fn is_from(&self, authorities: &[Certificate]) -> bool {
        authorities.iter().any(|ca| ca.distinguished_name == self.issuer)
    }
}

/// A broken symbolic link is an error, since the operator meant to have lists.
pub(crate) fn read_if_present(path: &Path) -> Option<Result<Vec<u8>, FileError>> {
    let is_absent = path.symlink_metadata().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound);
    (!is_absent).then(|| read_bytes(path))
}
