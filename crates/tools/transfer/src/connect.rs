//! Addresses and credentials for both sides of a transfer.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use drover_tls::Dialer;
use drover_tls::pem::Pem;
use rustls::{ClientConfig, RootCertStore};

use crate::error::{Context, Result, input, local};

const MAX_PASSWORD_BYTES: u64 = 4 << 10;

/// The Redis, etcd or AWS port of a Drover node.
pub struct NodePort {
    /// `HOST:PORT`.
    pub address: String,
    pub dialer: Dialer,
    /// A bearer token to log in with.
    pub token: Option<String>,
}

/// Reads the first line of a file.
pub fn read_password(path: &Path) -> Result<String> {
    let line =
        File::open(path).and_then(|file| BufReader::new(file.take(MAX_PASSWORD_BYTES)).lines().next().transpose());
    line.with_context(|| format!("cannot read {}", path.display()))?
        .ok_or_else(|| input(format!("{} has no password", path.display())))
}

/// TLS for a server that is not a node. `pair` is a client certificate and its key.
pub fn tls_config(ca: &Path, pair: Option<(&Path, &Path)>) -> Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in Pem::read(ca)?.certificates()? {
        roots.add(certificate.der).map_err(local).with_context(|| format!("{} has an unusable CA", ca.display()))?;
    }
    #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs no further build tools")]
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(local)?.with_root_certificates(roots);
    Ok(match pair {
        Some((certificate, key)) => {
            let chain = Pem::read(certificate)?.certificates()?.into_iter().map(|one| one.der).collect();
            let config = builder.with_client_auth_cert(chain, Pem::read(key)?.key()?);
            config
                .map_err(local)
                .with_context(|| format!("cannot use {} with {}", certificate.display(), key.display()))?
        }
        None => builder.with_no_client_auth(),
    })
}
