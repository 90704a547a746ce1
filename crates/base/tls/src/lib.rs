//! TLS for nodes and clients.
//!
//! # Model
//!
//! [`Files`] names a bundle of CAs, and optionally a certificate with its key. [`Certificates`] holds the last usable
//! version of each and polls for changes. A [`Dialer`] and [`Certificates::accept`] open a [`Stream`] with the current
//! ones. The common name of a certificate is its [`Subject`]: a node or a user. A node also has the [`ClusterKey`],
//! and may present a [second certificate](Files::public), which identifies nobody.
//!
//! # Invariants
//!
//! - Only a node certificate passes as a server, whatever names and key usages a user's certificate has.
//! - Every connection verifies the whole chain. Sessions are never resumed.
//! - A stream fails once the other side's certificate has expired, lost its CA, or is in a [`RevocationList`].
//! - No change to the files takes back a revocation while the process runs. The server keeps them across restarts.
//! - A dial succeeds only after the node has accepted the certificate, so a refusal proves that nothing was sent.
//! - A dial tries every address of a name, so a dead or silent one only delays it.
//! - No message contains any part of a key file. There is no process-wide state.
//!
//! The `drover-ca` crate issues certificates, and the server decides what a subject may do.

mod accept;
mod certificate;
mod certificates;
mod cluster_key;
mod dial;
mod error;
mod files;
mod identity;
pub mod pem;
mod public;
mod race;
mod revocation;
mod revocation_list;
mod revocations;
mod stream;
mod throttle;
mod trust;

pub use certificate::{Certificate, Subject, Validity};
pub use certificates::{Certificates, Summary};
pub use cluster_key::ClusterKey;
pub use dial::Dialer;
pub use error::{FileError, HandshakeError};
pub use files::Files;
pub use race::race;
pub use revocation::{Revocation, Serial};
pub use revocation_list::RevocationList;
pub use stream::{Protocol, Stream};
pub use throttle::Throttle;
