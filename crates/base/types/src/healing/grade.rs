//! Classifies an I/O failure by how strongly it indicates a damaged file.

use std::io::{self, ErrorKind};

/// The system's messages for a lack of descriptors, memory or space. RocksDB and raft-engine return no error numbers.
const SHORTAGES: [&str; 4] =
    ["Too many open files", "Cannot allocate memory", "No space left on device", "Disk quota exceeded"];
/// A corruption report with one of these phrases is not proof. Both libraries may also report corruption when a system
/// call fails or a file is missing.
const NOT_WRONG_BYTES: [&str; 4] = ["IO error", "(os error ", "No such file", "is missing"];

/// The strength of the evidence, from weakest to strongest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Grade {
    /// The process lacked descriptors, memory or space. That says nothing about its files, however long it lasts.
    #[default]
    Shortage,
    /// A call failed, or a file is absent. Every error that is not known to be something else has this grade.
    Suspicion,
    /// The disk returned wrong bytes, or a file that the process holds open has been deleted.
    Proof,
}

impl Grade {
    /// Grades an error. Checks of a file's content report wrong bytes as [`ErrorKind::InvalidData`].
    pub fn of(error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::OutOfMemory => Self::Shortage,
            kind => Self::of_message(&error.to_string(), kind == ErrorKind::InvalidData),
        }
    }

    /// Grades a storage library's error message. `claims_corruption` says whether the library reported it as
    /// corruption.
    pub fn of_message(message: &str, claims_corruption: bool) -> Self {
        let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));
        if mentions(&SHORTAGES) {
            Self::Shortage
        } else if claims_corruption && !mentions(&NOT_WRONG_BYTES) {
            Self::Proof
        } else {
            Self::Suspicion
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_error_of_the_system_is_proof() {
        // ENOMEM, ENFILE, EMFILE, ENOSPC and EDQUOT.
        let shortages = [12, 23, 24, 28, 122];
        for number in 1..=133 {
            let error = io::Error::from_raw_os_error(number);
            let expected = if shortages.contains(&number) { Grade::Shortage } else { Grade::Suspicion };
            assert_eq!(Grade::of(&error), expected, "{error}");
            assert_eq!(Grade::of_message(&format!("Corruption: {error}"), true), expected, "{error}");
        }
    }

    #[test]
    fn only_wrong_bytes_are_proof() {
        for (message, grade) in [
            ("Corruption: block checksum mismatch in 000007.sst offset 0", Grade::Proof),
            ("Corruption: IO error: While pread offset 0 len 53: 000007.sst: Stale file handle", Grade::Suspicion),
            ("0000000000000002.raftlog: the file is missing", Grade::Suspicion),
        ] {
            assert_eq!(Grade::of(&io::Error::new(ErrorKind::InvalidData, message)), grade, "{message}");
        }
        assert_eq!(Grade::of(&io::Error::other("something new")), Grade::Suspicion);
    }
}
