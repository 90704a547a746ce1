//! Certificates and tokens.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use drover_tls::{Certificates, Dialer, Files};
use drover_types::{Error, Reason};

use crate::ClientBuilder;
use crate::token::Bearer;

/// The credentials of a [`ClientBuilder`], which are read and checked when it connects.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    ca: Option<PathBuf>,
    pair: Option<(PathBuf, PathBuf)>,
    token: Option<Token>,
}

#[derive(Clone)]
enum Token {
    Text(String),
    File(PathBuf),
}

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
        self.credentials.ca = Some(files.ca);
        self.credentials.pair = files.pair;
        self
    }

    /// Uses TLS, and trusts only the CAs in this PEM file. Their revocation lists apply if they are beside it, as
    /// `ca.crl` for `ca.crt`. The client reloads its files when they change. Default: plaintext.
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
        self.credentials.token = Some(Token::Text(token.into()));
        self
    }

    /// Like [`token`](Self::token), with the token in a file. The client reads it again every second, and when a node
    /// refuses the token. It keeps the last token unless the file holds another one of the same user.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.token = Some(Token::File(path.into()));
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

    pub(crate) fn bearer(&self) -> Result<Option<Arc<Bearer>>, Error> {
        let bearer = self.token.as_ref().map(|token| match token {
            Token::Text(token) => Bearer::new(token, None).map_err(invalid),
            Token::File(path) => {
                Bearer::from_file(path).map_err(|why| invalid(format!("cannot use the token file: {why}")))
            }
        });
        bearer.transpose()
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
