//! A certificate authority in a directory.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use drover_tls::pem::Pem;
use drover_tls::{Certificate, ClusterKey, FileError, Files, RevocationList, Validity};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData,
};

use crate::revoke::keep_replaced;
use crate::write::{Staged, commit, refuse_existing};
use crate::{Existing, Holder};

const MAX_BACKDATING: Duration = Duration::from_secs(86_400);

/// The period that ends `lifetime` from now. It starts up to a day ago, for hosts whose clocks are behind.
pub fn valid_for(lifetime: Duration) -> Validity {
    let now = SystemTime::now();
    Validity::new(now - MAX_BACKDATING.min(lifetime / 10), now + lifetime)
}

/// The paths of a CA's bundle and key, and of the certificates that it issues.
#[derive(Debug, Clone)]
pub struct Authority {
    pub(crate) dir: PathBuf,
    bundle: PathBuf,
    key: PathBuf,
}

impl Authority {
    /// The CA of a certificate directory. Its key is `ca.key` there, unless `key` is given.
    pub fn new(dir: &Path, key: Option<PathBuf>) -> Self {
        Self {
            dir: dir.to_owned(),
            bundle: Files::in_dir(dir, None).ca,
            key: key.unwrap_or_else(|| dir.join("ca.key")),
        }
    }

    /// The path of the bundle.
    pub fn bundle(&self) -> &Path {
        &self.bundle
    }

    /// Creates the first CA, and a cluster key unless there is one.
    ///
    /// # Errors
    /// If the bundle or the key exists or cannot be written.
    pub fn create(&self, validity: Validity) -> Result<(), FileError> {
        refuse_existing([&self.bundle, &self.key], "To replace the CA, pass --rotate")?;
        self.add(&[], validity, Existing::Refuse)?;
        if !self.dir.join(ClusterKey::FILE).exists() {
            self.create_cluster_key(Existing::Refuse)?;
        }
        Ok(())
    }

    /// Writes a random cluster key, and returns its path. It needs no CA.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn create_cluster_key(&self, existing: Existing) -> Result<PathBuf, FileError> {
        let path = self.dir.join(ClusterKey::FILE);
        if existing == Existing::Refuse {
            refuse_existing([&path], "To replace it, which ends all access keys, pass --overwrite")?;
        }
        commit([Staged::cluster_key(&path)?], existing)?;
        Ok(path)
    }

    /// Adds a CA to the bundle, and replaces the key with its key.
    ///
    /// # Errors
    /// If the bundle is unusable, the key belongs to another CA, or a file cannot be written.
    pub fn rotate(&self, validity: Validity) -> Result<(), FileError> {
        // A lost key is a reason to rotate, but an unrelated file must not be replaced.
        if self.key.exists() {
            self.signer()?;
        }
        self.add(&Pem::read(&self.bundle)?.certificates()?, validity, Existing::Replace)
    }

    /// Removes all CAs but the one that signs from the bundle, and then their revocation lists.
    ///
    /// # Errors
    /// If the bundle, the lists or the key is unusable, or a file cannot be written.
    pub fn retire(&self) -> Result<(), FileError> {
        let (ca, _) = self.signer()?;
        let mut retired = Pem::read(&self.bundle)?.certificates()?;
        let has_lists = !RevocationList::read(&self.revocations(), &retired)?.is_empty();
        retired.retain(|other| *other != ca);
        commit([Staged::certificates(&self.bundle, [&*ca.der])?], Existing::Replace)?;
        if has_lists { self.write_list(&[], &[], &retired) } else { Ok(()) }
    }

    /// Whether the chain in the file at `path` names the signing CA as an issuer. Signatures are not checked.
    ///
    /// # Errors
    /// If the CA or the file is unusable.
    pub fn has_issued(&self, path: &Path) -> Result<bool, FileError> {
        let (ca, _) = self.signer()?;
        let (_, ca) = x509_parser::parse_x509_certificate(&ca.der)
            .map_err(|error| FileError::new(&self.bundle, error.to_string()))?;
        let name = ca.subject().to_string();
        Ok(Pem::read(path)?.certificates()?.iter().any(|certificate| certificate.issuer == name))
    }

    /// Writes a certificate and its key, and returns the certificate's path. It expires no later than the CA.
    /// An unexpired certificate that it replaces is kept as `replaced.NAME.SERIAL.crt`.
    ///
    /// # Errors
    /// If the CA is unusable or has expired, or a file cannot be written.
    pub fn issue(&self, holder: &Holder, validity: Validity, existing: Existing) -> Result<PathBuf, FileError> {
        let (path, key_path) = Files::pair_in(&self.dir, holder.name());
        if existing == Existing::Refuse {
            refuse_existing([&path, &key_path], "To replace it, pass --overwrite")?;
        }
        let (ca, ca_key) = self.signer()?;
        ca.validity.check(SystemTime::now()).map_err(|why| FileError::new(&self.bundle, why))?;
        let validity = Validity::new(validity.not_before, validity.not_after.min(ca.validity.not_after));
        let failed = |error| FileError::new(&path, format!("cannot be signed: {error}"));
        let issuer = Issuer::from_ca_cert_der(&ca.der, ca_key).map_err(failed)?;
        let key = KeyPair::generate().map_err(failed)?;
        let signed = named(holder.params(), holder.name(), validity).signed_by(&key, &issuer).map_err(failed)?;
        let staged = [Staged::key(&key_path, &key)?, Staged::certificates(&path, [&**signed.der()])?];
        keep_replaced(&path, holder.name())?;
        commit(staged, existing)?;
        Ok(path)
    }

    fn add(&self, others: &[Certificate], validity: Validity, existing: Existing) -> Result<(), FileError> {
        // Verifiers look for an issuer by name, so each CA gets its own.
        let name = format!("Drover CA {:08x}", rand::random::<u32>());
        let mut params = named(CertificateParams::default(), &name, validity);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let failed = |error| FileError::new(&self.bundle, format!("cannot be signed: {error}"));
        let key = KeyPair::generate().map_err(failed)?;
        let signed = params.self_signed(&key).map_err(failed)?;
        let all = std::iter::once(&**signed.der()).chain(others.iter().map(|other| &*other.der));
        // In this order, the key always belongs to a CA of the bundle.
        let staged = [Staged::certificates(&self.bundle, all)?, Staged::key(&self.key, &key)?];
        staged.into_iter().try_for_each(|file| commit([file], existing))
    }

    pub(crate) fn signer(&self) -> Result<(Certificate, KeyPair), FileError> {
        if matches!(self.bundle.try_exists(), Ok(false)) {
            return Err(FileError::new(&self.bundle, "does not exist; run `drover cert ca` first"));
        }
        let bundle = Pem::read(&self.bundle)?.certificates()?;
        let key = KeyPair::try_from(&Pem::read(&self.key)?.key()?)
            .map_err(|_| FileError::new(&self.key, "is not a supported PKCS#8 key; convert it with `openssl pkey`"))?;
        let matching = bundle.into_iter().filter(|ca| ca.is_ca && ca.public_key == key.subject_public_key_info());
        match matching.max_by_key(|ca| ca.validity.not_after) {
            Some(ca) => Ok((ca, key)),
            None => Err(FileError::new(&self.key, format!("belongs to no CA in {}", self.bundle.display()))),
        }
    }
}

fn named(mut params: CertificateParams, name: &str, validity: Validity) -> CertificateParams {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = validity.not_before.into();
    params.not_after = validity.not_after.into();
    params
}
