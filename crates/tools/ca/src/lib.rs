//! Issues and revokes the certificates of `drover cert`. It is apart from `drover-tls` so that clients do not
//! depend on it.
//!
//! Keys are ECDSA P-256 in PKCS#8. `ca.crt` is a bundle, in which the CA that matches the key signs. Each file is
//! written atomically, and replaced only on request.

mod authority;
mod holder;
mod revoke;
mod write;

pub use authority::{Authority, valid_for};
pub use holder::Holder;
pub use write::Existing;
