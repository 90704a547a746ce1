//! The HTTP port that DynamoDB and SQS share (`docs/using/aws.md`).
//!
//! # Model
//!
//! A request is a `POST` of one JSON object, and its `X-Amz-Target` header names an [`Api`] and an operation. Each API
//! stores its data in its own keyspace. One [`Service`] runs it for each *attachment*: the time for which that keyspace
//! stays attached to the protocol. `query` translates SQS's forms and XML, so a service sees only JSON.
//!
//! ```text
//! server ── connection ── head ── authenticate ── json ── Service::call ── response
//!                         (pure)                  (pure)                   (pure)
//! ```
//!
//! # Invariants
//!
//! - The AWS session token is a Drover token. A request that names a Drover access key instead needs a valid
//!   [`signature`].
//! - The body is parsed only after authentication. Only a signed body is read before that, within the bounds of
//!   `unverified`.
//! - The body is charged to the memory budget before it is read, and its JSON tree before it is built.
//! - An error has a status or a type that SDKs retry only if the request had no effect.
//! - No web page can use the port.
//!
//! This crate runs no operation, and knows no row layout.

mod body;
pub mod client;
mod connection;
pub mod dynamodb;
pub mod dynamotypes;
mod echo;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod head;
mod hosted;
mod json;
mod kombu;
mod limiter;
mod params;
mod query;
mod repeat;
mod response;
mod server;
mod service;
pub mod signature;
pub mod sqs;
mod tree;
mod unverified;

pub use echo::Echo;
pub use error::{Error, Result, is_temporary};
pub use params::Params;
pub use server::Server;
pub use service::{Api, Call, Dialect, Reply, Service};
