//! Hides a large type from the compiler's proofs of `Send` and `Sync`.
//!
//! rustc walks all nested fields for these, and does so again for each async trait that a holder of the coordinator
//! implements. A trait object ends the walk before it reaches the types of openraft, RocksDB and tonic.

use std::borrow::Borrow;
use std::ops::Deref;

pub(crate) struct Opaque<T>(Box<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    pub fn new(value: T) -> Self {
        Self(Box::new(value))
    }
}

impl<T: Default + Send + Sync + 'static> Default for Opaque<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
