//! The meaning of the `[tls]` section.

use std::net::SocketAddr;

use super::value::{Kind, SettingValue};
use crate::Config;

/// How far a node with certificates has moved from plaintext to TLS. Neighbouring stages work together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TlsStage {
    /// Accepts both, and dials plaintext.
    Accept,
    /// Accepts both, and dials TLS.
    Dial,
    /// Requires TLS and authentication.
    Require,
}

impl TlsStage {
    /// The value of the setting.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accept => "accept",
            Self::Dial => "dial",
            Self::Require => "require",
        }
    }
}

impl SettingValue for TlsStage {
    const KIND: Kind = Kind::Choice(&["accept", "dial", "require"]);

    fn from_text(text: &str) -> Result<Self, String> {
        let found = [Self::Accept, Self::Dial, Self::Require].into_iter().find(|stage| stage.as_str() == text);
        found.ok_or_else(|| format!("{text:?} is not a stage: write accept, dial or require"))
    }
}

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[serde(rename = "1.2")]
    V1_2,
    /// TLS 1.3.
    #[serde(rename = "1.3")]
    V1_3,
}

impl SettingValue for TlsVersion {
    const KIND: Kind = Kind::Choice(&["1.2", "1.3"]);

    fn from_text(text: &str) -> Result<Self, String> {
        match text {
            "1.2" => Ok(Self::V1_2),
            "1.3" => Ok(Self::V1_3),
            _ => Err(format!("{text:?} is not a supported version of TLS: write 1.2 or 1.3")),
        }
    }
}

impl Config {
    /// The stage, if the node has certificates.
    pub fn tls_stage(&self) -> Option<TlsStage> {
        self.tls.certs_dir.as_ref().map(|_| self.tls.stage.unwrap_or(TlsStage::Require))
    }

    /// Whether every caller must authenticate.
    pub fn enforces_authentication(&self) -> bool {
        self.tls_stage() == Some(TlsStage::Require)
    }

    /// Whether other hosts can connect to any port.
    pub fn is_exposed(&self) -> bool {
        self.exposed_listener().is_some()
    }

    /// The setting and the address of the first port that other hosts can connect to.
    pub fn exposed_listener(&self) -> Option<(&'static str, SocketAddr)> {
        self.listeners().into_iter().find(|(_, listen)| !listen.ip().to_canonical().is_loopback())
    }
}
