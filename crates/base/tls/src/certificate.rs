//! What a certificate states. Nothing here verifies it.

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use humantime::format_rfc3339_seconds;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::prelude::{ASN1Time, GeneralName, X509Name, X509Version};

/// The last second of the year 9999, after which a time cannot be printed.
const MAX_UNIX_SECONDS: i64 = 253_402_300_799;
const EXPIRY_NOTICE: Duration = Duration::from_secs(30 * 86_400);

/// Whom a certificate identifies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// Any node of the cluster. The common name is `node`.
    Node,
    /// The user with this name.
    User(String),
}

impl Subject {
    /// Interprets a common name.
    ///
    /// # Errors
    /// If the name is invalid, or equals `node` only under X.500's rules, which ignore case and spaces.
    pub fn from_name(name: &str) -> Result<Self, String> {
        let is_valid = (1..=64).contains(&name.chars().count()) && !name.contains(char::is_control);
        match name {
            "node" => Ok(Self::Node),
            _ if !is_valid => Err("its common name must have 1 to 64 printable characters".to_owned()),
            _ if name.eq_ignore_ascii_case("node") || name != name.trim() => {
                Err(format!("its common name {name:?} is ambiguous"))
            }
            _ => Ok(Self::User(name.to_owned())),
        }
    }

    /// The common name.
    pub fn name(&self) -> &str {
        match self {
            Self::Node => "node",
            Self::User(name) => name,
        }
    }

    fn of(name: &X509Name<'_>) -> Result<Self, String> {
        match name.iter_common_name().collect::<Vec<_>>()[..] {
            [one] => Self::from_name(one.as_str().map_err(|_| "its common name is not UTF-8")?),
            ref all => Err(format!("its subject needs one common name (`node` or a user), but has {}", all.len())),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// When a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// The first valid time.
    pub not_before: SystemTime,
    /// The last valid time.
    pub not_after: SystemTime,
}

impl Validity {
    /// The period between two times.
    pub fn new(not_before: SystemTime, not_after: SystemTime) -> Self {
        Self { not_before, not_after }
    }

    /// The length of the period.
    pub fn lifetime(self) -> Duration {
        self.not_after.duration_since(self.not_before).unwrap_or_default()
    }

    /// Checks that `now` is in the period.
    ///
    /// # Errors
    /// The rest of a sentence about the certificate.
    pub fn check(self, now: SystemTime) -> Result<(), String> {
        if now > self.not_after {
            return Err(format!("expired at {}", format_rfc3339_seconds(self.not_after)));
        }
        if now < self.not_before {
            return Err(format!("is not valid until {}", format_rfc3339_seconds(self.not_before)));
        }
        Ok(())
    }

    /// Like [`Validity::check`], but also warns in the last 30 days. A short-lived certificate gets a quarter of its
    /// lifetime instead, because cert-manager renews it when a third is left.
    pub fn warning(self, now: SystemTime) -> Option<String> {
        let is_due = now + EXPIRY_NOTICE.min(self.lifetime() / 4) > self.not_after;
        self.check(now)
            .err()
            .or_else(|| is_due.then(|| format!("expires at {}", format_rfc3339_seconds(self.not_after))))
    }
}

/// A parsed X.509 certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The subject, or why the certificate identifies nobody.
    pub subject: Result<Subject, String>,
    /// The distinguished name of the issuer.
    pub issuer: String,
    /// The serial number, big-endian and without leading zeros.
    pub serial: Vec<u8>,
    /// The host names and IP addresses.
    pub names: Vec<String>,
    /// When it is valid.
    pub validity: Validity,
    /// Whether it may sign others.
    pub is_ca: bool,
    /// The encoded `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
    /// The encoded certificate.
    pub der: CertificateDer<'static>,
    pub(crate) is_v3: bool,
    /// Whether its extended key usages, if it has any, include `serverAuth`.
    pub(crate) may_serve: bool,
    pub(crate) distinguished_name: String,
}

impl Certificate {
    /// Parses DER.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn parse(der: &[u8]) -> Result<Self, String> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).map_err(|error| error.to_string())?;
        let names = parsed.subject_alternative_name().map_err(|error| error.to_string())?;
        let is_v3 = parsed.version() == X509Version::V3;
        Ok(Self {
            subject: Subject::of(parsed.subject()),
            issuer: parsed.issuer().to_string(),
            serial: parsed.serial.to_bytes_be(),
            names: names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect(),
            validity: Validity::new(time(parsed.validity().not_before), time(parsed.validity().not_after)),
            // A version 1 root has no extension to say so.
            is_ca: parsed.is_ca() || (!is_v3 && parsed.subject() == parsed.issuer()),
            public_key: parsed.public_key().raw.to_vec(),
            der: der.to_vec().into(),
            is_v3,
            may_serve: parsed.extended_key_usage().is_ok_and(|found| found.is_none_or(|all| all.value.server_auth)),
            distinguished_name: parsed.subject().to_string(),
        })
    }

    /// Whether the certificate is valid for the host of `address` (`host:port`).
    pub fn covers(&self, address: &str) -> bool {
        server_name(address).is_some_and(|name| self.has_name(&name))
    }

    pub(crate) fn has_name(&self, name: &ServerName<'_>) -> bool {
        let parsed = ParsedCertificate::try_from(&self.der);
        parsed.is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, name).is_ok())
    }
}

/// The host of `address` (`host:port`).
pub(crate) fn server_name(address: &str) -> Option<ServerName<'static>> {
    address.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned().try_into().ok()
}

pub(crate) fn time(time: ASN1Time) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(time.timestamp().clamp(0, MAX_UNIX_SECONDS).unsigned_abs())
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    }
}
