//! Where the changes of a range are stored.

use drover_types::{Error, Interval, KeyMapping, Timestamp};

use super::{Layout, Span};

/// The versions of a range of route keys that were committed in `(after, through]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Window {
    /// The route keys.
    pub stored: Interval,
    /// The exclusive lower bound.
    pub after: Timestamp,
    /// The inclusive upper bound.
    pub through: Timestamp,
    /// Gives the user keys.
    pub mapping: KeyMapping,
}

impl Layout<'_> {
    /// The windows that hold each change of `interval` in `(after, through]` exactly once. Send the version of
    /// this layout's map.
    ///
    /// # Errors
    /// As [`Layout::spans`]; `ROUTE_FENCED` during a pause; `SNAPSHOT_TOO_OLD` if an adoption did not copy the
    /// history from `after` on.
    pub fn windows(&self, interval: &Interval, after: Timestamp, through: Timestamp) -> Result<Vec<Window>, Error> {
        self.check_history(interval, after)?;
        let mut windows = Vec::new();
        for span in self.spans(interval)? {
            windows.extend(span.windows(after, through)?);
        }
        Ok(windows)
    }
}

impl Span<'_> {
    /// One window, or two during a copy: the fallback up to the switch, and the primary above it.
    pub(crate) fn windows(&self, after: Timestamp, through: Timestamp) -> Result<Vec<Window>, Error> {
        self.location.check_snapshot(after)?;
        let window = |mapping: KeyMapping, after, through| Window {
            stored: mapping.route_interval(&self.keys),
            after,
            through,
            mapping,
        };
        let primary = self.location.mapping.clone();
        Ok(match self.location.fallback().zip(self.location.switch_ts()) {
            Some((fallback, switch_ts)) if through <= switch_ts => vec![window(fallback, after, through)],
            Some((fallback, switch_ts)) if after < switch_ts => {
                vec![window(fallback, after, switch_ts), window(primary, switch_ts, through)]
            }
            Some(_) | None => vec![window(primary, after, through)],
        })
    }
}
