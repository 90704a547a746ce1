//! What a caller presents, in any protocol.

use std::net::SocketAddr;

use drover_catalog::access::ROOT;
use drover_tls::Subject;
use drover_types::Error;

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

    /// Whether the caller sent a certificate, or anything that is meant as a Drover token. Another scheme than `Bearer`
    /// belongs to a proxy.
    pub fn are_presented(self) -> bool {
        let is_bearer = |value: &[u8]| value.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer"));
        self.subject.is_some()
            || match self.token {
                Some(Token::Text(text)) => token::is_intended(text),
                Some(Token::Header(value)) => is_bearer(value) || token::is_intended(value),
                None => false,
            }
    }

    /// Like [`Credentials::claimed`], but says why the credentials name no principal.
    pub(super) fn required(self, needs_tls: bool) -> Result<Principal, Error> {
        let lacks_tls = needs_tls && !self.is_tls;
        self.claimed().filter(|_| !lacks_tls).ok_or_else(|| {
            Error::unauthenticated(match self.token {
                _ if lacks_tls => "this node requires TLS; nothing was changed; connect with TLS",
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
