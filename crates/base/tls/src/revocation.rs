//! What identifies a revoked certificate.

use std::fmt;
use std::str::FromStr;

use x509_parser::num_bigint::BigUint;

/// A certificate that is refused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revocation {
    /// The distinguished name of its CA.
    pub issuer: String,
    /// Its serial number.
    pub serial: Serial,
}

/// A [`crate::Certificate::serial`]. Its text is hexadecimal, as OpenSSL prints it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(pub Vec<u8>);

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02X}"))
    }
}

impl FromStr for Serial {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = BigUint::parse_bytes(text.replace(':', "").as_bytes(), 16);
        number.map(|number| Self(number.to_bytes_be())).ok_or("write a serial number in hexadecimal")
    }
}
