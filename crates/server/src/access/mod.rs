//! Who may call which method of Drover's own API.
//!
//! # Model
//!
//! `rules` gives each gRPC method the privileges that it needs, and each HTTP route uses the rule of a method. A port
//! authenticates a call and applies the rule before it reads the body. The session checks the keys later.
//!
//! # Invariants
//!
//! - A method without a rule is refused, and a test compares the rules with the protocol's methods.
//! - Only health checks are admitted without a session.

mod method;
mod rules;

use drover_front::Credentials;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderValue};
pub use method::{ActorStamp, Admitted, admit, check_open, client_services, command_name, operation_of, shape_of};

use crate::tls::ConnectionInfo;

/// The credentials of an HTTP or gRPC request.
pub fn credentials<'a>(info: &'a ConnectionInfo, headers: &'a HeaderMap) -> Credentials<'a> {
    info.credentials().with_authorization(headers.get(AUTHORIZATION).map(HeaderValue::as_bytes))
}
