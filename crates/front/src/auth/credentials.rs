//! What a caller presents, in any protocol.

use std::net::SocketAddr;

use drover_catalog::access::ROOT;
use drover_kv::node::Error;
use drover_tls::Subject;

use super::policy::Principal;
use super::token;

/// The facts about a connection, and the token that the caller sent over it.
#[derive(Clone, Copy)]
pub struct Credentials<'a> {
    pub(crate) remote: Option<SocketAddr>,
    pub(super) is_tls: bool,
    subject: Option<&'a Subject>,
    token: Option<Token<'a>>,
}

#[derive(Clone, Copy)]
enum Token<'a> {
    Text(&'a [u8]),
    Header(&'a [u8]),
}

impl<'a> Credentials<'a> {
    /// A connection without TLS. A node that enforces authentication refuses it, even with a token.
    pub fn plaintext(remote: Option<SocketAddr>) -> Self {
        Self { remote, is_tls: false, subject: None, token: None }
    }

    /// A TLS connection. `subject` must come from a certificate that the handshake verified.
    pub fn tls(remote: Option<SocketAddr>, subject: Option<&'a Subject>) -> Self {
        Self { remote, is_tls: true, subject, token: None }
    }

    /// Adds the text of a token.
    #[must_use]
    pub fn with_token(self, text: &'a [u8]) -> Self {
        Self { token: Some(Token::Text(text)), ..self }
    }

    /// Adds the value of an `authorization` header, if the request has one.
    #[must_use]
    pub fn with_authorization(self, header: Option<&'a [u8]>) -> Self {
        Self { token: header.map(Token::Header).or(self.token), ..self }
    }

    /// The principal that the credentials name. A malformed token names none even beside a good certificate, which
    /// might have more rights than the caller intends.
    pub(super) fn claimed(self) -> Option<Principal> {
        match (self.token, self.subject) {
            (Some(Token::Text(text)), _) => token::parse(text).map(Principal::Token),
            (Some(Token::Header(value)), _) => token::parse_header(value).map(Principal::Token),
            (None, Some(Subject::Node)) => Some(Principal::Node),
            (None, Some(Subject::User(name))) if name == ROOT => Some(Principal::Root),
            (None, Some(Subject::User(name))) => Some(Principal::Certificate(name.clone())),
            (None, _) => None,
        }
    }

    /// The name in the credentials, which this does not verify.
    pub(crate) fn claimed_name(self) -> Option<String> {
        self.claimed().map(|principal| principal.name().to_owned())
    }

    /// Like [`Credentials::claimed`], for a node that enforces.
    pub(super) fn required(self) -> Result<Principal, Error> {
        self.claimed().filter(|_| self.is_tls).ok_or_else(|| {
            Error::unauthenticated(match self.token {
                _ if !self.is_tls => "this node requires TLS; nothing was changed; connect with TLS",
                Some(_) => {
                    "the token is malformed; nothing was changed; use the whole output of `drover token create` (in a \
                     header, after `Bearer `)"
                }
                None => {
                    "this node requires a client certificate or a token; nothing was changed; send `authorization: \
                     Bearer TOKEN`, or give the CLI --user or --token-file"
                }
            })
        })
    }
}
