//! The certificate and key that one side presents.

use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::error::fault;
use crate::pem::Pem;
use crate::trust::{Side, Trust};
use crate::{Certificate, FileError, Validity};

/// A certificate chain with its matching key.
#[derive(Debug)]
pub(crate) struct Identity {
    pub chain: Vec<Certificate>,
    pub key: Arc<CertifiedKey>,
}

impl Identity {
    /// Parses the pair of a node or a user.
    pub fn parse(pair: &(Pem, Pem), trust: &Trust) -> Result<Self, FileError> {
        let parsed = Self::parse_any_subject(pair, trust)?;
        parsed.chain[0].subject.as_ref().map_err(|why| pair.0.error(format!("is not valid: {why}")))?;
        Ok(parsed)
    }

    pub fn parse_any_subject((certificate, key): &(Pem, Pem), trust: &Trust) -> Result<Self, FileError> {
        let chain = certificate.certificates()?;
        if !chain[0].is_v3 {
            return Err(certificate.error("is not an X.509 version 3 certificate; sign it with extendedKeyUsage"));
        }
        if chain[0].is_ca {
            return Err(
                certificate.error("starts with a CA; put the certificate first, with basicConstraints=CA:FALSE")
            );
        }
        let signer = trust.provider.key_provider.load_private_key(key.key()?).map_err(|_| {
            key.error("has an unsupported key; use ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits")
        })?;
        let certified = CertifiedKey::new(chain.iter().map(|one| one.der.clone()).collect(), signer);
        match certified.keys_match() {
            Ok(()) => Ok(Self { chain, key: Arc::new(certified) }),
            Err(rustls::Error::InconsistentKeys(_)) => Err(key.error("does not match its certificate")),
            Err(error) => Err(certificate.error(fault(&error))),
        }
    }

    /// Checks that others with the same CAs accept this on each of the `sides`.
    pub fn check(&self, sides: &[Side], trust: &Trust, now: UnixTime) -> Result<(), String> {
        let verify = |side| trust.verify(side, &self.key.cert[0], &self.key.cert[1..], now);
        sides.iter().copied().try_for_each(verify).map_err(|error| fault(&error))
    }

    pub fn validity(&self) -> Validity {
        first_to_expire(&self.chain)
    }

    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.key).into())
    }
}

pub(crate) fn first_to_expire(certificates: &[Certificate]) -> Validity {
    certificates.iter().map(|one| one.validity).min_by_key(|one| one.not_after).expect("a file has a certificate")
}
