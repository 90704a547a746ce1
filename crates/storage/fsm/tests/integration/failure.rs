//! Which failures stop a replica.

use std::io;

use drover_fsm::{ApplyError, Severity};
use drover_mvcc::StoreError;
use drover_types::healing::Grade;

use crate::support::*;

/// Its path must not make it look like a full disk.
fn bad_block() -> StoreError {
    StoreError::Corruption { message: "checksum mismatch in /no space left on the device/7.sst".to_owned() }
}

fn no_descriptors() -> StoreError {
    StoreError::Io { message: "IO error: While open a file for random read: 7.sst: Too many open files".to_owned() }
}

#[test]
fn only_wrong_bytes_are_proof_of_damage() {
    let full = || StoreError::NoSpace { message: String::new() };
    for (error, severity) in [
        (io::Error::other(bad_block()), Severity::Files(Grade::Proof)),
        (ApplyError::Store(bad_block()).into(), Severity::Files(Grade::Proof)),
        (io::Error::new(io::ErrorKind::NotFound, "ACTIVE is missing"), Severity::Files(Grade::Suspicion)),
        (io::Error::new(io::ErrorKind::InvalidData, "ACTIVE is damaged"), Severity::Files(Grade::Proof)),
        (io::Error::other(StoreError::Engine { message: "unknown".to_owned() }), Severity::Files(Grade::Suspicion)),
        (io::Error::other(no_descriptors()), Severity::Files(Grade::Shortage)),
        (io::Error::other(full()), Severity::NoSpace),
        (ApplyError::Store(full()).into(), Severity::NoSpace),
        (io::ErrorKind::StorageFull.into(), Severity::NoSpace),
        (ApplyError::UnknownEntry { index: 1 }.into(), Severity::Fatal),
    ] {
        assert_eq!(Severity::of(&error), severity, "{error}");
    }
}

#[tokio::test]
async fn a_fatal_failure_counts_even_after_damage() {
    let machine = Machine::new().await;
    let failure = machine.handle.failure();
    let fatal = machine.handle.fatal_failure();
    machine.handle.report_read_error(&no_descriptors().into());
    assert_eq!(machine.handle.failure_grade(), Grade::Shortage);
    machine.handle.report_read_error(&bad_block().into());
    assert_eq!(machine.handle.failure_grade(), Grade::Proof);
    assert!(failure.borrow().is_some() && fatal.borrow().is_none());
    machine.handle.report_read_error(&ApplyError::Corrupt { what: "lock", why: String::new() }.into());
    machine.handle.report_read_error(&bad_block().into());
    assert!(fatal.borrow().as_ref().unwrap().1.starts_with("stored lock cannot be read"));
}
