//! Verifies certificates: webpki checks the chain, and this module the subject and the revocations.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};

use crate::pem::Pem;
use crate::revocations::Revocations;
use crate::{Certificate, FileError, Subject};

/// The role of a certificate's owner in a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
}

/// A bundle of trusted CAs, and the certificates that they have revoked.
#[derive(Debug, Clone)]
pub(crate) struct Trust {
    pub authorities: Vec<Certificate>,
    pub revocations: Revocations,
    pub provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    webpki: Arc<dyn ClientCertVerifier>,
}

impl Trust {
    pub fn parse(pem: &Pem) -> Result<Self, FileError> {
        let authorities = pem.certificates()?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            // webpki would let the owner of any listed certificate sign a node's.
            if !authority.is_ca {
                return Err(pem.error("has a certificate that is not a CA; remove it"));
            }
            roots.add(authority.der.clone()).map_err(|error| pem.error(format!("has an unusable CA: {error}")))?;
        }
        let roots = Arc::new(roots);
        #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs no further build tools")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let webpki = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider)).build();
        let webpki = webpki.expect("there is a CA, and webpki gets no revocation list");
        Ok(Self { authorities, revocations: Revocations::default(), provider, roots, webpki })
    }

    /// The name of a trusted CA above the issuer of `chain[0]`.
    pub fn ca_above_issuer(&self, chain: &[Certificate]) -> Option<String> {
        let known = || chain[1..].iter().chain(&self.authorities);
        let parent = |name: &&String| {
            known().find(|ca| ca.distinguished_name == **name && ca.issuer != **name).map(|ca| &ca.issuer)
        };
        // CAs may have signed each other.
        let mut above = std::iter::successors(Some(&chain[0].issuer), parent).skip(1).take(known().count());
        above.find(|name| self.authorities.iter().any(|ca| ca.distinguished_name == **name)).cloned()
    }

    /// Checks everything but the host name.
    pub fn verify(
        &self,
        side: Side,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        match side {
            Side::Client => self.webpki.verify_client_cert(leaf, intermediates, now).map(drop)?,
            Side::Server => {
                let algorithms = self.provider.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(
                    &leaf.try_into()?,
                    &self.roots,
                    intermediates,
                    now,
                    algorithms,
                )?;
            }
        }
        if !self.revocations.all.is_empty() {
            for der in intermediates.iter().map(|der| &**der).chain([&**leaf]) {
                if self.revocations.contains(&Certificate::parse(der).map_err(invalid)?) {
                    return Err(CertificateError::Revoked.into());
                }
            }
        }
        match (side, Certificate::parse(leaf).and_then(|leaf| leaf.subject).map_err(invalid)?) {
            (Side::Server, Subject::User(name)) => Err(invalid(format!("its common name is {name:?}, not \"node\""))),
            _ => Ok(()),
        }
    }
}

fn invalid(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(std::io::Error::other(why)))).into()
}

/// The methods that both verifier traits have. They prove that the other side holds the key.
macro_rules! verify_signatures {
    ($($method:ident),+) => {
        $(fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.webpki.$method(message, certificate, signature)
        })+

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.webpki.supported_verify_schemes()
        }
    };
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(Side::Server, leaf, intermediates, now)?;
        verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}

/// Verifies the client of one handshake.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trust: Arc<Trust>,
    webpki: Arc<dyn ClientCertVerifier>,
    /// The subject of a refused certificate, which rustls's error does not carry.
    pub refused: OnceLock<Subject>,
}

impl ClientVerifier {
    pub fn new(trust: &Arc<Trust>) -> Arc<Self> {
        Arc::new(Self { trust: Arc::clone(trust), webpki: Arc::clone(&trust.webpki), refused: OnceLock::new() })
    }
}

impl ClientCertVerifier for ClientVerifier {
    /// Probes and the holders of tokens have no certificate.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.trust.verify(Side::Client, leaf, intermediates, now);
        if verified.is_err()
            && let Ok(subject) = Certificate::parse(leaf).and_then(|leaf| leaf.subject)
        {
            self.refused.get_or_init(|| subject);
        }
        verified.map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}
