//! etcd's v3 messages, and the rows in which Drover stores etcd's data.
//!
//! The etcd port, import, restore and the tests share this crate, so it knows nothing of a node. [`pb`] has the
//! messages, [`Method`] pairs them with gRPC paths, [`Client`] sends them, and [`row`] has the stored formats.

mod client;
mod method;
pub mod row;

pub use client::Client;
pub use method::Method;

/// The encoded `FileDescriptorSet` of [`pb`].
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The generated messages.
pub mod pb {
    use crate::pb as etcdserverpb;

    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));

    /// The messages of the Lock service.
    pub mod lock {
        include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
    }

    /// The messages of the Election service.
    pub mod election {
        include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
    }
}
