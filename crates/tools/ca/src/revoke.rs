//! Maintains `ca.crl`. The file is the CA's only record of what it has revoked, so each new list starts from the last one.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use drover_tls::pem::Pem;
use drover_tls::{Certificate, FileError, Files, RevocationList, Serial};
use rcgen::{CertificateRevocationListParams, Issuer, KeyIdMethod, RevokedCertParams};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{ParsedExtension, X509Certificate, parse_x509_certificate};

use crate::write::{Staged, commit};
use crate::{Authority, Existing, valid_for};

/// A list lasts as long as its CA, because nothing renews it. Nodes also trust an expired CA, whose list gets this.
const MIN_LIFETIME: Duration = Duration::from_secs(86_400);

impl Authority {
    /// The path of the revocation lists.
    pub fn revocations(&self) -> PathBuf {
        Files::in_dir(&self.dir, None).revocations()
    }

    /// Adds the first certificate of each file to the signing CA's list, and returns those certificates.
    ///
    /// # Errors
    /// If that CA did not issue one of them, or a file is unusable or cannot be written. Nothing is revoked then.
    pub fn revoke(&self, files: &[PathBuf]) -> Result<Vec<Certificate>, FileError> {
        let (ca, _) = self.signer()?;
        let issued = |path: &PathBuf| {
            let certificate = Pem::read(path)?.certificates()?.remove(0);
            let problem = if Pem::read(self.bundle())?.certificates()?.contains(&certificate) {
                "is a trusted CA; nothing was changed. Replace it with `drover cert ca --rotate`"
            } else if parsed(&certificate).verify_signature(Some(parsed(&ca).public_key())).is_err() {
                "was issued by another CA; nothing was changed. Pass its key with --ca-key, or retire that CA"
            } else {
                return Ok(certificate);
            };
            Err(FileError::new(path, problem))
        };
        let certificates = files.iter().map(issued).collect::<Result<Vec<_>, _>>()?;
        self.revoke_serials(&Vec::from_iter(certificates.iter().map(|one| Serial(one.serial.clone()))))?;
        Ok(certificates)
    }

    /// Adds serial numbers to the signing CA's list, and returns the name of that CA.
    ///
    /// # Errors
    /// If a file is unusable or cannot be written. Nothing is revoked then.
    pub fn revoke_serials(&self, serials: &[Serial]) -> Result<String, FileError> {
        let issuer = parsed(&self.signer()?.0).subject().to_string();
        self.write_list(serials, &[], &[]).map(|()| issuer)
    }

    /// Removes serial numbers from the signing CA's list.
    ///
    /// # Errors
    /// If the list lacks one, or a file is unusable or cannot be written. Nothing is changed then.
    pub fn unrevoke(&self, serials: &[Serial]) -> Result<(), FileError> {
        self.write_list(&[], serials, &[])
    }

    /// Signs the CA's list again, with the `added` certificates and without the `removed` ones. The lists of other CAs
    /// stay, unless they are `retired`.
    pub(crate) fn write_list(
        &self,
        added: &[Serial],
        removed: &[Serial],
        retired: &[Certificate],
    ) -> Result<(), FileError> {
        // Of two concurrent commands, the later one would otherwise drop the other's entries.
        let _lock = File::open(&self.dir)
            .and_then(|dir| dir.lock().map(|()| dir))
            .map_err(|error| FileError::new(&self.dir, format!("cannot be locked: {error}")))?;
        let (ca, key) = self.signer()?;
        let path = self.revocations();
        let now = SystemTime::now();
        let is_of = |list: &RevocationList, ca: &Certificate| list.issuer == parsed(ca).subject().to_string();
        let authorities = [Pem::read(self.bundle())?.certificates()?, retired.to_vec()].concat();
        let (own, mut others): (Vec<_>, Vec<_>) =
            RevocationList::read(&path, &authorities)?.into_iter().partition(|list| is_of(list, &ca));
        others.retain(|list| !retired.iter().any(|old| is_of(list, old)));

        let number = own.iter().map(|list| BigUint::from_bytes_be(&list.number)).max().unwrap_or_default() + 1_u8;
        let mut revoked: BTreeMap<_, _> = added.iter().map(|one| (one.0.clone(), now)).collect();
        revoked.extend(own.into_iter().flat_map(|list| list.revoked));
        if let Some(serial) = removed.iter().find(|one| !revoked.contains_key(&one.0)) {
            let advice = "nothing was changed. If another CA issued it, pass that CA's key with --ca-key";
            return Err(FileError::new(&path, format!("does not list serial number {serial}; {advice}")));
        }
        revoked.retain(|serial, _| removed.iter().all(|one| one.0 != *serial));
        let validity = valid_for(ca.validity.not_after.duration_since(now).unwrap_or_default().max(MIN_LIFETIME));
        let params = CertificateRevocationListParams {
            this_update: validity.not_before.into(),
            next_update: validity.not_after.into(),
            crl_number: number.to_bytes_be().into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.into_iter().map(entry).collect(),
            key_identifier_method: key_id(&parsed(&ca)).unwrap_or(KeyIdMethod::Sha256),
        };
        let signed = Issuer::from_ca_cert_der(&ca.der, key).and_then(|issuer| params.signed_by(&issuer));
        let signed = signed.map_err(|error| FileError::new(&path, format!("cannot be signed: {error}")))?;
        // rcgen cannot write a name that repeats an attribute, and a list under another name would revoke nothing.
        if !is_of(&RevocationList::parse_file(&path, signed.der(), &authorities)?[0], &ca) {
            return Err(FileError::new(&path, "cannot be signed under this CA's name; write it with `openssl ca`"));
        }
        let all = std::iter::once(&**signed.der()).chain(others.iter().map(|list| list.der.as_slice()));
        commit([Staged::sections(&path, "X509 CRL", all)?], Existing::Replace)
    }
}

/// Copies the certificate at `path` before it is replaced, because revoking it takes its file. A missing, damaged or
/// expired one needs no copy.
pub(crate) fn keep_replaced(path: &Path, name: &str) -> Result<(), FileError> {
    let chain = Pem::read(path).and_then(|pem| pem.certificates()).unwrap_or_default();
    let Some(old) = chain.first().filter(|old| old.validity.not_after > SystemTime::now()) else { return Ok(()) };
    let copy = path.with_file_name(format!("replaced.{name}.{:X}.crt", BigUint::from_bytes_be(&old.serial)));
    commit([Staged::certificates(&copy, [&*old.der])?], Existing::Replace)
}

fn entry((serial, time): (Vec<u8>, SystemTime)) -> RevokedCertParams {
    let serial_number = serial.into();
    let revocation_time = time.into();
    RevokedCertParams { serial_number, revocation_time, reason_code: None, invalidity_date: None }
}

/// The identifier by which OpenSSL matches a list with its CA.
fn key_id(ca: &X509Certificate<'_>) -> Option<KeyIdMethod> {
    ca.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(KeyIdMethod::PreSpecified(id.0.to_vec())),
        _ => None,
    })
}

fn parsed(certificate: &Certificate) -> X509Certificate<'_> {
    parse_x509_certificate(&certificate.der).expect("it was parsed when its file was read").1
}
