//! TLS on a node's ports and for its dials.
//!
//! The first byte of a connection shows whether it uses TLS, so one port serves both kinds. Every request carries its
//! connection's [`ConnectionInfo`]. A node that requires TLS still reads plaintext requests: it serves health probes,
//! and tells every other caller what is wrong.
//!
//! A node refuses every certificate that it has ever seen revoked. It loads its `record` of them before the first
//! handshake, and `changes` keeps that current.

mod advice;
mod changes;
mod record;
mod report;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use advice::Advice;
pub use advice::add_names_command;
use drover_config::{Config, TlsStage, TlsVersion};
use drover_kit::socket::Acceptor;
pub use drover_kit::socket::ConnectionInfo;
use drover_seams::is_simulated;
use drover_tls::{Certificates, Dialer, FileError, Files, Revocation, Serial};
use drover_types::Error;
use parking_lot::Mutex;
pub use record::withdraw_revocations;

use crate::listen::probed_protocols;

/// The paths that Kubernetes probes, which it does in plaintext.
const PROBES: [&str; 5] =
    ["/healthz", "/readyz", "/readyz/traffic", "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"];

/// A node's certificates and stage. The default is plaintext on loopback.
#[derive(Debug, Default)]
pub struct NodeTls {
    pub(crate) certificates: Option<Arc<Certificates>>,
    stage: Option<TlsStage>,
    dialer: Dialer,
    is_exposed: bool,
    /// The gRPC address that peers dial.
    advertised: String,
    advice: Advice,
    /// The revocations that the data directory had at the start.
    recorded: Arc<BTreeSet<Revocation>>,
    /// Why that record is out of date.
    save_failure: Mutex<Option<String>>,
    pub(crate) acceptor: Arc<Acceptor>,
}

impl NodeTls {
    /// Loads the certificates, if the node has any, and the revocations in `root`, its data directory. Writes nothing.
    pub(crate) fn new(config: &Config, root: &Path) -> Result<Arc<Self>, String> {
        let stage = config.tls_stage();
        let advice = Advice::new(config, root);
        if config.tls.public_cert.is_some() && stage.is_none() {
            return Err(
                "tls.public_cert needs the cluster's own certificates too; the node has not started. Pass --certs-dir"
                    .to_owned(),
            );
        }
        let loaded = config.tls.certs_dir.as_ref().map(|dir| load(config, dir, root, &advice)).transpose();
        let (certificates, recorded) = loaded.map_err(|error| format!("{error}; the node has not started"))?.unzip();
        Ok(Arc::new(Self {
            dialer: certificates
                .clone()
                .filter(|_| stage != Some(TlsStage::Accept))
                .map(Dialer::new)
                .unwrap_or_default(),
            acceptor: Acceptor::new(certificates.clone(), config.enforces_authentication()),
            certificates,
            stage,
            is_exposed: config.is_exposed() && !is_simulated(),
            advertised: config.advertised_grpc().into(),
            advice,
            recorded: Arc::new(recorded.unwrap_or_default()),
            save_failure: Mutex::default(),
        }))
    }

    /// Connects to other nodes.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The host names and IP addresses in the node's certificates.
    pub fn names(&self) -> Vec<String> {
        let Some(summary) = self.certificates.as_ref().map(|all| all.summary()) else { return Vec::new() };
        summary
            .certificate
            .into_iter()
            .chain(summary.public.map(|(public, _)| public))
            .flat_map(|one| one.names)
            .collect()
    }

    /// Refuses a plaintext request for `path` if the node requires TLS.
    pub(crate) fn check_transport(&self, info: &ConnectionInfo, path: &str) -> Result<(), Error> {
        let is_port = |name| probed_protocols(name).next().is_some();
        match PROBES.contains(&path) || path.strip_prefix("/readyz/").is_some_and(is_port) {
            true => Ok(()),
            false => Ok(self.acceptor.check_transport(info, "--certs-dir for drover, https:// for HTTP")?),
        }
    }
}

/// Returns the certificates, which also enforce the record in `root`, and the contents of that record.
fn load(
    config: &Config,
    dir: &Path,
    root: &Path,
    advice: &Advice,
) -> Result<(Arc<Certificates>, BTreeSet<Revocation>), FileError> {
    let mut files = Files::in_dir(dir, Some("node"));
    files.public = config.tls.public_cert.clone().zip(config.tls.public_cert_key.clone());
    let certificates = Certificates::for_node(files)?;
    let recorded = record::read(root)?;
    if config.tls.min_version == Some(TlsVersion::V1_3) {
        certificates.require_tls13();
    }
    if !recorded.is_empty() {
        let unreadable = |error| FileError::new(root, format!("cannot be read: {error}"));
        let withdrawn = record::withdrawals(root).map_err(unreadable)?;
        let kept = recorded.iter().filter(|one| !withdrawn.contains(&one.serial));
        certificates.change_revocations(|all| all.extend(kept.cloned()));
        if certificates.check_as_client().is_err() {
            let own = certificates.summary().certificate.map(|own| Serial(own.serial).to_string()).unwrap_or_default();
            let why = "revokes node.crt or its issuer, although ca.crl does not";
            let fix = format!("renew node.crt, or withdraw its revocation with {}", advice.withdrawal(&own));
            return Err(FileError::new(&root.join(record::FILE), format!("{why}; {fix}")));
        }
    }
    Ok((certificates, recorded))
}
