//! Certificates and tokens.

use std::fmt;
use std::path::PathBuf;

use drover_kv::{Error, Reason};
use drover_tls::{Certificates, Dialer, Files};
use tonic::metadata::AsciiMetadataValue;

use crate::ClientBuilder;

/// The credentials of a [`ClientBuilder`], which are read and checked when it connects.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    ca: Option<PathBuf>,
    pair: Option<(PathBuf, PathBuf)>,
    token: Option<Token>,
}

#[derive(Clone)]
struct Token(String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

impl ClientBuilder {
    /// Uses TLS, and authenticates as `user` with `ca.crt`, `client.USER.crt` and `client.USER.key` from `dir`.
    #[must_use]
    pub fn certs_dir(mut self, dir: impl Into<PathBuf>, user: &str) -> Self {
        let files = Files::in_dir(&dir.into(), Some(user));
        (self.credentials.ca, self.credentials.pair) = (Some(files.ca), files.pair);
        self
    }

    /// Uses TLS, and trusts only the CAs in this PEM file. The client reloads its files when they change. Default:
    /// plaintext.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.ca = Some(path.into());
        self
    }

    /// Authenticates with a certificate, followed by any intermediates, and its key. Both are PEM files. Needs
    /// [`ca_file`](Self::ca_file).
    #[must_use]
    pub fn certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.credentials.pair = Some((certificate.into(), key.into()));
        self
    }

    /// Authenticates with a bearer token. Without [`ca_file`](Self::ca_file), the client then connects only to loopback
    /// addresses.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.credentials.token = Some(Token(token.into()));
        self
    }
}

impl Credentials {
    pub(crate) fn dialer(&self) -> Result<Dialer, Error> {
        match (self.ca.clone(), self.pair.clone()) {
            (Some(ca), pair) => Certificates::for_client(Files::new(ca, pair)).map(Dialer::new).map_err(invalid),
            (None, Some(_)) => Err(invalid("a client certificate needs a CA file to verify the nodes with")),
            (None, None) => Ok(Dialer::default()),
        }
    }

    /// The `authorization` metadata.
    pub(crate) fn authorization(&self) -> Result<Option<AsciiMetadataValue>, Error> {
        let Some(token) = self.token.as_ref().map(|token| token.0.trim()) else { return Ok(None) };
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid("the token must be one word of printable ASCII"));
        }
        let mut value: AsciiMetadataValue = format!("Bearer {token}").parse().map_err(invalid)?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

fn invalid(why: impl fmt::Display) -> Error {
    Error::definite(Reason::InvalidArgument, format!("{why}; nothing was sent"))
}

#[cfg(test)]
mod tests {
    use tonic::service::Interceptor;

    use crate::Client;

    #[tokio::test]
    async fn a_token_is_hidden_and_stays_on_loopback_without_tls() {
        let builder = |address| Client::builder().endpoints([address]).token("secret\n");
        for address in ["127.0.0.1:1", "[::1]:1", "localhost:1"] {
            let (_, mut caller) = builder(address).seeds().unwrap();
            let request = caller.call(tonic::Request::new(())).unwrap();
            assert_eq!(request.metadata().get("authorization").unwrap(), "Bearer secret");
            assert!(!format!("{:?} {caller:?} {request:?}", builder(address)).contains("secret"));
        }
        // `seeds` does not connect.
        for address in ["192.0.2.1:1", "localhost.invalid:1", "localhost:1@db.invalid:1"] {
            assert!(builder(address).seeds().unwrap_err().message.contains("plaintext"), "{address}");
        }
        for token in ["", "a secret", "secret\u{e9}"] {
            let message = builder("localhost:1").token(token).seeds().unwrap_err().message;
            assert!(message.contains("one word") && !message.contains("secret"), "{message}");
        }
    }
}
