//! Tracks which crash points and injected bugs are armed.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, OnceLock, PoisonError};

use super::{CRASH_AT, CRASH_FILE, CrashPoint, HOLD, INJECT, InjectedBug, KEEP};

/// The active configuration lines and their remaining skip counts. Removing a line and adding it again resets its
/// count.
#[derive(Debug, Default)]
struct Armed(BTreeMap<String, Line>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Line {
    /// Abort the process at the point after passing it `left` more times.
    Crash { point: CrashPoint, left: u64 },
    /// Pause every caller that reaches the point.
    Hold(CrashPoint),
    /// Keep paused callers waiting, but let new ones pass.
    Keep(CrashPoint),
    /// Enable this bug.
    InjectedBug(InjectedBug),
}

static ARMED: Mutex<Armed> = Mutex::new(Armed(BTreeMap::new()));

fn sources() -> &'static (Option<String>, Option<std::ffi::OsString>) {
    static SOURCES: OnceLock<(Option<String>, Option<std::ffi::OsString>)> = OnceLock::new();
    SOURCES.get_or_init(|| (std::env::var(CRASH_AT).ok(), std::env::var_os(CRASH_FILE)))
}

pub fn is_possible() -> bool {
    let (at, file) = sources();
    at.is_some() || file.is_some()
}

pub fn is_due(point: CrashPoint) -> bool {
    is_possible() && with_current_lines(|armed| armed.hit(point))
}

pub fn is_held(point: CrashPoint) -> bool {
    is_possible() && with_current_lines(|armed| armed.0.values().any(|line| *line == Line::Hold(point)))
}

pub fn is_kept(point: CrashPoint) -> bool {
    let keeps = |line: &Line| [Line::Hold(point), Line::Keep(point)].contains(line);
    is_possible() && with_current_lines(|armed| armed.0.values().any(keeps))
}

pub fn is_injected(bug: InjectedBug) -> bool {
    is_possible() && with_current_lines(|armed| armed.0.values().any(|line| *line == Line::InjectedBug(bug)))
}

fn with_current_lines<T>(f: impl FnOnce(&mut Armed) -> T) -> T {
    let (at, file) = sources();
    let mut armed = ARMED.lock().unwrap_or_else(PoisonError::into_inner);
    // Tests replace the file atomically, and delete it to disarm its points.
    let text = file.as_ref().and_then(|path| std::fs::read_to_string(Path::new(path)).ok()).unwrap_or_default();
    armed.reload(at.iter().map(String::as_str).chain(text.lines()));
    f(&mut armed)
}

impl Armed {
    /// Replaces the active lines, keeping the skip counts of unchanged lines.
    fn reload<'t>(&mut self, lines: impl Iterator<Item = &'t str>) {
        let mut before = std::mem::take(&mut self.0);
        self.0 = lines
            .map(|line| {
                let known = before.remove(line);
                (line.to_owned(), known.unwrap_or_else(|| parse(line)))
            })
            .collect();
    }

    /// Counts one hit of a point and returns whether the process must abort.
    fn hit(&mut self, here: CrashPoint) -> bool {
        let line = self.0.values_mut().find(|line| matches!(line, Line::Crash { point, .. } if *point == here));
        match line {
            Some(Line::Crash { left: 0, .. }) => true,
            Some(Line::Crash { left, .. }) => {
                *left -= 1;
                false
            }
            Some(Line::Hold(_) | Line::Keep(_) | Line::InjectedBug(_)) | None => false,
        }
    }
}

/// # Panics
/// If the line is not `POINT`, `POINT:COUNT`, `hold POINT`, `keep POINT` or `inject BUG`.
fn parse(line: &str) -> Line {
    let point = |name: &str| name.parse().unwrap_or_else(|why| panic!("{line}: {why}"));
    if let Some(name) = line.strip_prefix(HOLD) {
        return Line::Hold(point(name));
    }
    if let Some(name) = line.strip_prefix(KEEP) {
        return Line::Keep(point(name));
    }
    if let Some(name) = line.strip_prefix(INJECT) {
        let bug = InjectedBug::ALL.iter().find(|bug| bug.name() == name);
        return Line::InjectedBug(*bug.unwrap_or_else(|| panic!("{line}: unknown injected bug")));
    }
    let (name, passes) = line.split_once(':').unwrap_or((line, "0"));
    let left = passes.parse().unwrap_or_else(|_| panic!("{line}: {passes} is not a number"));
    Line::Crash { point: point(name), left }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Place;

    const PREPARED: CrashPoint = CrashPoint::At(Place::TxnPrepared);
    const REFRESHED: CrashPoint = CrashPoint::At(Place::TxnRefreshed);

    #[test]
    fn crash_point_skips_the_configured_number_of_hits() {
        let mut armed = Armed::default();
        let passes = [true, false].map(|_| {
            armed.reload(["txn.prepared:1", "txn.refreshed:9"].into_iter());
            armed.hit(PREPARED)
        });
        assert_eq!(passes, [false, true]);
        assert!(!armed.hit(REFRESHED) && !armed.hit(CrashPoint::At(Place::TxnTimestamped)));
        // Removing a line and adding it again resets its count.
        armed.reload(std::iter::empty());
        assert!(!armed.hit(PREPARED));
        armed.reload(["txn.prepared:1"].into_iter());
        assert!(!armed.hit(PREPARED));
        armed.reload(["txn.prepared"].into_iter());
        assert!(armed.hit(PREPARED));
    }

    #[test]
    fn held_point_does_not_abort() {
        let mut armed = Armed::default();
        armed.reload(["hold txn.prepared"].into_iter());
        assert_eq!(armed.0.values().next(), Some(&Line::Hold(PREPARED)));
        assert!(!armed.hit(PREPARED));
    }
}
