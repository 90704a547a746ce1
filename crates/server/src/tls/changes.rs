//! Follows a node's certificate files: records each revocation in the data directory, applies withdrawals, and audits
//! every change.
//!
//! Handshakes and reloads never wait for this, so a revocation takes effect without a quorum or a working disk.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use drover_front::Ingress;
use drover_seams::blocking;
use drover_tls::{Certificate, Certificates, Revocation, Serial};
use drover_types::NodeId;

use super::{NodeTls, record};

/// How often the data directory is searched for withdrawals.
const INTERVAL: Duration = Duration::from_secs(1);

type Revoked = Arc<BTreeSet<Revocation>>;

impl NodeTls {
    /// Runs for as long as the node has locked `root`, its data directory.
    pub(crate) async fn follow_changes(self: Arc<Self>, node: NodeId, root: PathBuf, ingress: Arc<Ingress>) {
        let Some(certificates) = &self.certificates else { return };
        let mut saved = Arc::clone(&self.recorded);
        let mut audited = Arc::clone(&self.recorded);
        let mut known_files = describe_files(certificates, &ingress);
        let audit = |action, subject| ingress.audit_node_change(action, format!("node {node}: {subject}"));
        loop {
            let source = Arc::clone(certificates);
            let root = root.clone();
            let before = Arc::clone(&saved);
            let Ok(result) = blocking::aside(move || save(&source, &root, &before)).await else { return };
            *self.save_failure.lock() = result.as_ref().err().map(ToString::to_string);
            let revoked = match result {
                Ok(written) => {
                    saved = Arc::clone(&written);
                    written
                }
                Err(_) => certificates.revocations(),
            };
            if revoked != audited {
                describe(revoked.difference(&audited)).into_iter().for_each(|new| audit("revoke-certificate", new));
                describe(audited.difference(&revoked)).into_iter().for_each(|old| audit("unrevoke-certificate", old));
            }
            let files = describe_files(certificates, &ingress);
            for new in files.iter().filter(|file| !known_files.contains(file)) {
                audit("reload-tls", new.clone());
            }
            audited = revoked;
            known_files = files;
            let _ = tokio::time::timeout(INTERVAL, certificates.reloaded()).await;
        }
    }
}

/// Applies the pending withdrawals, and brings the record up to date. Returns its contents.
fn save(certificates: &Certificates, root: &Path, saved: &Revoked) -> io::Result<Revoked> {
    let withdrawn = record::withdrawals(root)?;
    if !withdrawn.is_empty() {
        // Reload first. The loaded CRL may still list a revocation that was just removed from `ca.crl`.
        certificates.refresh(SystemTime::now());
        certificates.change_revocations(|all| all.retain(|one| !withdrawn.contains(&one.serial)));
    }
    let revoked = certificates.revocations();
    if revoked != *saved || (!revoked.is_empty() && !root.join(record::FILE).exists()) {
        record::write(root, &revoked)?;
    }
    withdrawn.iter().try_for_each(|serial| record::finish_withdrawal(root, serial))?;
    Ok(revoked)
}

/// Counts and names some revocations, if there are any. The audit log cuts a long text.
fn describe<'a>(revoked: impl Iterator<Item = &'a Revocation>) -> Option<String> {
    let names = Vec::from_iter(revoked.map(|one| format!("{} of {}", one.serial, one.issuer)));
    match names.len() {
        0 => None,
        1 => Some(format!("serial number {}", names[0])),
        count => Some(format!("{count} serial numbers: {}", names[..count.min(10)].join("; "))),
    }
}

/// Describes the certificates and the cluster key in use, one line per file, so that the caller can audit changes.
fn describe_files(certificates: &Certificates, ingress: &Ingress) -> Vec<String> {
    let name = |one: &Certificate| format!("{} of {}", Serial(one.serial.clone()), one.issuer);
    let summary = certificates.summary();
    let key = ingress.authority().cluster_key_id().filter(|id| !id.is_empty());
    let mut files = vec![
        format!("ca.crt has {}", Vec::from_iter(summary.authorities.iter().map(name)).join("; ")),
        format!("node.crt is {}", summary.certificate.as_ref().map(name).unwrap_or_default()),
        format!("cluster.key is {}", key.as_deref().unwrap_or("missing")),
    ];
    files.extend(summary.public.map(|(public, _)| format!("tls.public_cert is {}", name(&public))));
    files
}
