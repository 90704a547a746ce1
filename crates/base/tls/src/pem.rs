//! Reads PEM files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::{Certificate, FileError};

const MAX_FILE_BYTES: u64 = 1 << 20;

/// The contents of a PEM file.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    path: PathBuf,
    pub(crate) text: String,
}

impl Pem {
    /// Reads a file, following symbolic links.
    ///
    /// # Errors
    /// If it is not a readable file of at most 1 MiB.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        Ok(Self::new(path, &read_bytes(path)?))
    }

    /// Takes the bytes of the file at `path`, as editors save them or `cat` joins them.
    pub fn new(path: &Path, bytes: &[u8]) -> Self {
        // PEM is ASCII, so this removes byte-order marks and decodes UTF-16.
        let ascii: String =
            bytes.iter().filter(|byte| (1..128).contains(*byte)).map(|&byte| char::from(byte)).collect();
        let ascii = ascii.replace("----------BEGIN", "-----\n-----BEGIN");
        let lines = ascii.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
        Self { path: path.to_owned(), text: lines.flat_map(|line| [line, "\n"]).collect() }
    }

    /// The certificates, of which there is at least one.
    ///
    /// # Errors
    /// If there is none, or any is damaged.
    pub fn certificates(&self) -> Result<Vec<Certificate>, FileError> {
        let sections: Vec<CertificateDer> = self.sections()?;
        if sections.is_empty() {
            return Err(self.error("has no certificate in PEM format"));
        }
        let damaged = |why| self.error(format!("has a damaged certificate: {why}"));
        sections.iter().map(|der| Certificate::parse(der).map_err(damaged)).collect()
    }

    /// The private key, in PKCS#8, PKCS#1 or SEC1 form.
    ///
    /// # Errors
    /// Unless there is exactly one, without a passphrase.
    pub fn key(&self) -> Result<PrivateKeyDer<'static>, FileError> {
        if self.text.contains("BEGIN ENCRYPTED") || self.text.contains("4,ENCRYPTED") {
            return Err(self.error("has a passphrase; remove it with `openssl pkey`"));
        }
        let keys = <[PrivateKeyDer; 1]>::try_from(self.sections::<PrivateKeyDer>()?);
        keys.map(|[key]| key)
            .map_err(|keys| self.error(format!("has {} private keys in PEM format, not one", keys.len())))
    }

    pub(crate) fn sections<T: PemObject>(&self) -> Result<Vec<T>, FileError> {
        // The parser takes a section with a damaged first line for a comment.
        let is_whole = self.text.matches("-----BEGIN ").count() == self.text.matches("-----END ").count()
            && self.text.lines().last().is_none_or(|line| !"-----BEGIN".starts_with(line));
        // The parser's error may quote a key.
        let sections = T::pem_slice_iter(self.text.as_bytes()).collect::<Result<_, _>>().ok();
        sections.filter(|_| is_whole).ok_or_else(|| self.error("is incomplete or not valid PEM"))
    }

    pub(crate) fn error(&self, problem: impl Into<String>) -> FileError {
        FileError::new(&self.path, problem)
    }
}

pub(crate) fn read_bytes(path: &Path) -> Result<Vec<u8>, FileError> {
    let unreadable = |error| FileError::new(path, format!("cannot be read: {error}"));
    // Opening a pipe would block.
    if !std::fs::metadata(path).map_err(unreadable)?.is_file() {
        return Err(FileError::new(path, "is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)).map_err(unreadable)?;
    match bytes.len() as u64 {
        ..=MAX_FILE_BYTES => Ok(bytes),
        _ => Err(FileError::new(path, "is larger than 1 MiB")),
    }
}
