//! The messages that hand-written codecs encode, each with the value that its line in `golden.txt` stands for.

mod adoption;
mod atomic;
mod group;
mod history;
mod ingestion;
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
        adoption::cases(),
        atomic::cases(),
        group::cases(),
        history::cases(),
        ingestion::cases(),
        txn::cases(),
        watch::cases(),
    ];
    files.into_iter().flatten().collect()
}

fn case<M: Message + Default + PartialEq + Debug + 'static>(name: &'static str, message: M) -> Case {
    let bytes = message.encode_to_vec();
    Case { name, bytes, read: Box::new(move |bytes| assert_eq!(M::decode(bytes).as_ref(), Ok(&message), "{name}")) }
}
