//! What both the CLI and the HTTP API report about a cluster: its [`health`], its [`audit`] log, shared [`json`] shapes,
//! and the form of [`hidden`] keys.
//!
//! # Model
//!
//! The input is the responses of the management RPCs. The CLI fetches them over gRPC and the admin port in process, and
//! both pass them here, so the two cannot disagree.
//!
//! # Invariants
//!
//! - Every function is pure. The crate knows nothing of the server or the client.
//! - Serialized names, types and nulls are a released interface.

pub mod audit;
pub mod health;
pub mod hidden;
pub mod json;
