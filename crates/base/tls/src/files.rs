//! The layout of a certificate directory.

use std::path::{Path, PathBuf};

use crate::pem::Pem;
use crate::revocation_list::read_if_present;
use crate::{ClusterKey, FileError};

/// The PEM files of one side of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    /// The trusted CAs.
    pub ca: PathBuf,
    /// The certificate, followed by its intermediates, and its key.
    pub pair: Option<(PathBuf, PathBuf)>,
    /// A second such pair from any CA. A node presents it to clients that ask for a host name which only it has.
    pub public: Option<(PathBuf, PathBuf)>,
}

/// The files at one time.
#[derive(PartialEq, Eq)]
pub(crate) struct Contents {
    pub ca: Result<Pem, FileError>,
    pub revocations: Option<Result<Vec<u8>, FileError>>,
    pub pair: Result<Option<(Pem, Pem)>, FileError>,
    pub public: Option<Result<(Pem, Pem), FileError>>,
    pub cluster_key: Option<Result<Pem, FileError>>,
}

impl Files {
    /// Files in any place.
    pub fn new(ca: PathBuf, pair: Option<(PathBuf, PathBuf)>) -> Self {
        Self { ca, pair, public: None }
    }

    /// The CAs of a directory, and the pair of `name`, which is a user or `node`.
    pub fn in_dir(dir: &Path, name: Option<&str>) -> Self {
        Self::new(dir.join("ca.crt"), name.map(|name| Self::pair_in(dir, name)))
    }

    /// The certificate and the key of `name`, which is a user or `node`.
    pub fn pair_in(dir: &Path, name: &str) -> (PathBuf, PathBuf) {
        let prefix = if name == "node" { "" } else { "client." };
        (dir.join(format!("{prefix}{name}.crt")), dir.join(format!("{prefix}{name}.key")))
    }

    /// The optional file of revocation lists. It has the name of the CAs' file, with the extension `crl`.
    pub fn revocations(&self) -> PathBuf {
        self.ca.with_extension("crl")
    }

    pub(crate) fn read(&self, is_node: bool) -> Contents {
        let read = |(certificate, key): &(PathBuf, PathBuf)| Ok((Pem::read(certificate)?, Pem::read(key)?));
        let pair = self.pair.as_ref().map(read);
        let public = self.public.as_ref().map(read);
        let own = self.pair.as_ref().filter(|_| is_node);
        let cluster_key = own.and_then(|(_, key)| ClusterKey::read(&key.with_file_name(ClusterKey::FILE)));
        let revocations = read_if_present(&self.revocations());
        Contents { ca: Pem::read(&self.ca), revocations, pair: pair.transpose(), public, cluster_key }
    }
}
