//! Whom a certificate is for.

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};
use rustls::pki_types::{DnsName, ServerName};

/// A node or a user, with valid names.
#[derive(Debug, Clone)]
pub struct Holder {
    name: String,
    hosts: Vec<String>,
}

impl Holder {
    /// A node with these host names and IP addresses. A name may start with `*.`.
    ///
    /// # Errors
    /// If there is none, or one is invalid.
    pub fn node(hosts: &[impl AsRef<str>]) -> Result<Self, String> {
        let hosts: Vec<String> = hosts.iter().map(|host| host.as_ref().trim_matches(['[', ']']).to_owned()).collect();
        match hosts.iter().find(|host| !is_host(host)) {
            Some(host) => Err(format!("{host:?} is not a host name or IP address; omit any scheme and port")),
            None if hosts.is_empty() => Err("a node needs a host name or IP address".to_owned()),
            None => Ok(Self { name: "node".to_owned(), hosts }),
        }
    }

    /// A user.
    ///
    /// # Errors
    /// If the name is invalid or reserved.
    pub fn user(name: &str) -> Result<Self, String> {
        if name.eq_ignore_ascii_case("node") {
            return Err(format!("the name {name:?} is reserved; use `drover cert node` for a node"));
        }
        let is_valid = name.len() <= 64
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.@-".contains(&byte));
        match is_valid {
            true => Ok(Self { name: name.to_owned(), hosts: Vec::new() }),
            false => {
                Err(format!("{name:?} is not a user name: write a letter or digit, then up to 63 of those or _.@-"))
            }
        }
    }

    /// The common name.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn params(&self) -> CertificateParams {
        let mut params = CertificateParams::new(self.hosts.clone()).expect("valid names are ASCII");
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend((!self.hosts.is_empty()).then_some(ExtendedKeyUsagePurpose::ServerAuth));
        params
    }
}

fn is_host(host: &str) -> bool {
    match host.strip_prefix("*.") {
        _ if host.ends_with('.') => false,
        // Verifiers ignore a wildcard directly below a top-level name.
        Some(domain) => domain.contains('.') && DnsName::try_from(domain).is_ok(),
        None => ServerName::try_from(host).is_ok(),
    }
}
