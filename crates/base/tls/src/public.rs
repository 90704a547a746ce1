//! A node's second certificate, for clients that trust another CA than the cluster's.
//!
//! The host name that a client sends (SNI) selects the certificate. The node's own wins wherever it is valid, so adding
//! the second cannot break a peer or a client that already connects.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::certificates::unix_time;
use crate::identity::Identity;
use crate::pem::Pem;
use crate::trust::{Side, Trust};
use crate::{Certificate, FileError};

/// Whether a client that dials `name` gets `public`. A client sends no IP address as a name.
pub(crate) fn is_selected(own: &Certificate, public: &Certificate, name: &ServerName<'_>) -> bool {
    matches!(name, ServerName::DnsName(_)) && public.has_name(name) && !own.has_name(name)
}

/// Parses the public certificate and its key. Refuses a pair that could authenticate to the cluster, because the same
/// pair may also be installed on other servers.
pub(crate) fn parse(
    pair: &(Pem, Pem),
    own: Option<&Identity>,
    trust: &Trust,
    now: SystemTime,
) -> Result<Arc<Identity>, FileError> {
    let public = Identity::parse_any_subject(pair, trust)?;
    let leaf = &public.chain[0];
    let when_valid = unix_time(now.max(leaf.validity.not_before));
    if [Side::Client, Side::Server].into_iter().any(|side| public.check(&[side], trust, when_valid).is_ok()) {
        let why = "chains to ca.crt, so its holder could authenticate; remove its CA from ca.crt, or use another's";
        return Err(pair.0.error(why));
    }
    if own.is_some_and(|own| own.chain[0].public_key == leaf.public_key) {
        return Err(pair.1.error("is also the key of node.crt, so its holder could act as a node; use a new key"));
    }
    if !leaf.may_serve {
        return Err(pair.0.error("lacks the extended key usage serverAuth; request a certificate for a server"));
    }
    Ok(Arc::new(public))
}

/// Selects the certificate of one handshake.
#[derive(Debug)]
pub(crate) struct Selector {
    pub own: Arc<Identity>,
    pub public: Option<Arc<Identity>>,
}

impl ResolvesServerCert for Selector {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let both = self.public.as_ref().zip(name);
        let selected = both.filter(|(public, name)| is_selected(&self.own.chain[0], &public.chain[0], name));
        Some(Arc::clone(&selected.map_or(&self.own, |(public, _)| public).key))
    }
}
