//! Decides whether versions travel in table files or in the log. Does no I/O.

/// A copy that is limited to fewer chunks per second would leave many small files.
const MIN_CHUNKS_PER_SECOND: u64 = 4;
/// After a failure, this many chunks go through the log, which needs no direct connection to the target's replicas.
const CHUNKS_AFTER_FAILURE: u64 = 4;

/// How the next round copies versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Carrier {
    Tables,
    /// The choice is due again once the import has `until` bytes.
    Log {
        until: Option<u64>,
    },
}

/// The inputs of the choice. Sizes are in row bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CarrierChoice {
    pub chunk_bytes: u64,
    pub max_bytes_per_second: Option<u64>,
    /// The range's estimated size, which omits unflushed rows.
    pub estimated: u64,
    pub imported: u64,
    /// Whether the last round used tables and failed.
    pub has_failed: bool,
}

impl CarrierChoice {
    pub(crate) fn carrier(self) -> Carrier {
        let is_slow = self.max_bytes_per_second.is_some_and(|rate| rate < MIN_CHUNKS_PER_SECOND * self.chunk_bytes);
        if is_slow {
            Carrier::Log { until: None }
        } else if self.has_failed {
            Carrier::Log { until: Some(self.imported + CHUNKS_AFTER_FAILURE * self.chunk_bytes) }
        } else if self.estimated.max(self.imported) < self.chunk_bytes {
            Carrier::Log { until: Some(self.chunk_bytes) }
        } else {
            Carrier::Tables
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_and_fast_copy_uses_tables() {
        let usual = CarrierChoice {
            chunk_bytes: 10,
            max_bytes_per_second: Some(40),
            estimated: 10,
            imported: 3,
            has_failed: false,
        };
        let log = |until| Carrier::Log { until };
        for (choice, expect) in [
            (usual, Carrier::Tables),
            (CarrierChoice { max_bytes_per_second: None, ..usual }, Carrier::Tables),
            (CarrierChoice { max_bytes_per_second: Some(39), ..usual }, log(None)),
            (CarrierChoice { estimated: 9, ..usual }, log(Some(10))),
            (CarrierChoice { estimated: 0, imported: 10, ..usual }, Carrier::Tables),
            (CarrierChoice { has_failed: true, ..usual }, log(Some(43))),
        ] {
            assert_eq!(choice.carrier(), expect, "{choice:?}");
        }
    }
}
