use std::fmt;
use std::str::FromStr;

use drover_types::{Error, HistoryId, Reason, Timestamp};

/// Where a watch can [resume](super::WatchQuery::resume): a resolved timestamp, and the history that issued it.
///
/// Save its text, `TIMESTAMP@HISTORY`, which the CLI and the Python client share. A timestamp alone is not enough,
/// because a cluster cannot recognize one that its predecessor issued after the takeover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchPosition {
    pub(super) resolved_ts: Timestamp,
    pub(super) history: HistoryId,
}

impl WatchPosition {
    /// The timestamp after which a watch resumes.
    pub fn resolved_ts(self) -> Timestamp {
        self.resolved_ts
    }

    /// The position of the same history at `limit`, if that is earlier.
    #[must_use]
    pub fn at_most(self, limit: Timestamp) -> Self {
        Self { resolved_ts: self.resolved_ts.min(limit), ..self }
    }

    /// Refuses the position unless it is of the history `own`.
    pub(super) fn check(self, own: HistoryId) -> Result<(), Error> {
        if self.history == own {
            return Ok(());
        }
        let message = format!(
            "the position {self} is of another history than this cluster's, {own}, which may lack changes that were \
             seen there; nothing was sent; scan again, and watch after the scan"
        );
        Err(Error::definite(Reason::SnapshotTooOld, message))
    }
}

impl fmt::Display for WatchPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.resolved_ts, self.history)
    }
}

impl FromStr for WatchPosition {
    type Err = Error;

    /// Accepts only what [`fmt::Display`] writes.
    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = |(resolved_ts, history): (&str, &str)| {
            Some(Self { resolved_ts: resolved_ts.parse().ok()?, history: history.parse().ok()? })
        };
        let position = text.split_once('@').and_then(parse);
        position.filter(|it| it.resolved_ts != Timestamp::ZERO && it.to_string() == text).ok_or_else(|| {
            let message = format!("{text:?} is not the position of a watch, which is TIMESTAMP@HISTORY; pass it whole");
            Error::definite(Reason::InvalidArgument, message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = "5.1@abababababababababababababababab";

    #[test]
    fn a_position_keeps_its_text_and_belongs_to_one_history() {
        let position =
            WatchPosition { resolved_ts: Timestamp::from_raw((5 << 16) + 1), history: HistoryId([0xab; 16]) };
        assert_eq!(position.to_string(), GOLDEN);
        assert_eq!(GOLDEN.parse::<WatchPosition>().unwrap(), position);
        position.check(HistoryId([0xab; 16])).unwrap();
        assert_eq!(position.check(HistoryId([1; 16])).unwrap_err().reason, Reason::SnapshotTooOld);
    }

    #[test]
    fn a_position_that_is_cut_or_has_no_timestamp_is_refused() {
        let cut = (0..GOLDEN.len()).map(|length| GOLDEN[..length].to_owned());
        for text in cut.chain(["0.0", "5", ""].map(|timestamp| GOLDEN.replace("5.1", timestamp))) {
            assert_eq!(text.parse::<WatchPosition>().unwrap_err().reason, Reason::InvalidArgument, "{text}");
        }
    }
}
