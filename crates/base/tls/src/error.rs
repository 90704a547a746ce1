//! Errors that name their cause. None contains the current time, so a log can recognize repeats.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, InvalidMessage, PeerIncompatible};

use crate::Validity;

/// A certificate or key file that cannot be used or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} {problem}", path.display())]
pub struct FileError {
    path: PathBuf,
    problem: String,
}

impl FileError {
    /// `problem` continues a sentence that starts with the path.
    pub fn new(path: &Path, problem: impl Into<String>) -> Self {
        Self { path: path.to_owned(), problem: problem.into() }
    }
}

/// Why a connection was not established. No request was sent on it.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The network failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// One side refused the other. Retrying helps only after its files or settings change.
    #[error("TLS failed: {0}")]
    Refused(String),
}

impl HandshakeError {
    /// Whether a [`HandshakeError::Refused`] caused `error`.
    pub fn is_refusal(error: &(dyn std::error::Error + 'static)) -> bool {
        let mut causes = std::iter::successors(Some(error), |cause| cause.source());
        causes.any(|cause| matches!(cause.downcast_ref(), Some(Self::Refused(_))))
    }

    /// Explains a failed handshake with `other`. `own` describes the certificate that this side presented.
    pub(crate) fn explain(error: io::Error, other: &str, own: Option<Validity>) -> Self {
        let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
            return Self::Io(error);
        };
        Self::Refused(match cause {
            rustls::Error::InvalidCertificate(_) => format!("the {other}'s certificate {}", fault(cause)),
            rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)
            | rustls::Error::NoApplicationProtocol => {
                "the port serves another protocol; a node's gRPC port is by default one below its HTTP port".to_owned()
            }
            rustls::Error::AlertReceived(alert) => format!("the {other} refused {}", refusal(*alert, own)),
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                format!("the {other} speaks plaintext on this port; use certificates on both sides or on neither")
            }
            rustls::Error::PeerIncompatible(
                PeerIncompatible::SupportedVersionsExtensionRequired
                | PeerIncompatible::Tls12NotOffered
                | PeerIncompatible::Tls12NotOfferedOrEnabled,
            ) => format!("the {other} offers only versions of TLS below tls.min_version"),
            _ => cause.to_string(),
        })
    }
}

fn refusal(alert: AlertDescription, own: Option<Validity>) -> String {
    let why = match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "is not signed by a CA that it trusts".to_owned()
        }
        AlertDescription::CertificateExpired => own
            .and_then(|own| own.check(SystemTime::now()).err())
            .unwrap_or_else(|| "has expired or is not valid yet by its clock".to_owned()),
        AlertDescription::CertificateRevoked => "has been revoked".to_owned(),
        AlertDescription::UnsupportedCertificate => "lacks the extended key usage for this side".to_owned(),
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            "has a wrong host name, subject or CA".to_owned()
        }
        _ => return format!("the handshake ({alert:?})"),
    };
    format!("this side's certificate, which {why}")
}

/// Continues a sentence about a certificate that failed verification.
pub(crate) fn fault(error: &rustls::Error) -> String {
    let rustls::Error::InvalidCertificate(error) = error else { return format!("is not valid: {error}") };
    let date = |time: &UnixTime| {
        humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs()))
    };
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a trusted CA; check ca.crt, and that any intermediates follow the certificate".to_owned()
        }
        CertificateError::Revoked => "has been revoked; issue a new one".to_owned(),
        CertificateError::ExpiredContext { not_after, .. } => format!("expired at {}; renew it", date(not_after)),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid until {}; check the clocks", date(not_before))
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is not valid for the host name {}, only for [{}]; use one of these, or add the name to the certificate",
            expected.to_str(),
            presented.join(", ")
        ),
        CertificateError::InvalidPurposeContext { required, .. } => {
            format!("lacks the extended key usage for {required}")
        }
        CertificateError::Other(why) => format!("is not valid: {why}"),
        _ => format!("is not valid: {error}"),
    }
}
