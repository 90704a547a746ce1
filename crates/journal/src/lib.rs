//! Replicated collections on an object store.
