//! One value for each case of `golden.txt`.

mod activity;
mod adoption;
mod atomic;
mod auth;
mod balance;
mod cluster;
mod compat;
mod diagnostics;
mod distribution;
mod group;
mod history;
mod init;
mod internal;
mod jobs;
mod key_roles;
mod keyspace_service;
mod kv;
mod merge;
mod moving;
mod objects;
mod topology;
mod txn;
mod watch;

use std::fmt::Debug;

use prost::Message;

/// Decodes bytes and panics on a mismatch.
type Check = Box<dyn Fn(&[u8])>;

/// A message's encoding and its decoding check.
pub struct Case {
    /// The case name, as `Message/variant`.
    pub name: &'static str,
    /// The bytes that this build encodes.
    pub bytes: Vec<u8>,
    /// Panics unless the given bytes decode to the expected value.
    pub read: Check,
}

/// Every case.
pub fn all() -> Vec<Case> {
    let files = [
        activity::cases(),
        adoption::cases(),
        atomic::cases(),
        auth::cases(),
        balance::cases(),
        keyspace_service::cases(),
        kv::cases(),
        history::cases(),
        init::cases(),
        internal::cases(),
        group::cases(),
        moving::cases(),
        objects::cases(),
        diagnostics::cases(),
        distribution::cases(),
        jobs::cases(),
        key_roles::cases(),
        merge::cases(),
        topology::cases(),
        cluster::cases(),
        compat::cases(),
        txn::cases(),
        watch::cases(),
    ];
    files.into_iter().flatten().collect()
}

fn case<M: Message + Default + PartialEq + Debug + 'static>(name: &'static str, message: M) -> Case {
    let bytes = message.encode_to_vec();
    Case { name, bytes, read: Box::new(move |bytes| assert_eq!(M::decode(bytes).as_ref(), Ok(&message), "{name}")) }
}
