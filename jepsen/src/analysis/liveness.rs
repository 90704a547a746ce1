//! Checks that a connected, healthy majority serves reads and writes while a fault lasts.
//!
//! Requests can succeed just after a fault starts, until a lease expires or a queue fills. Only samples that start
//! after the recovery time count, and several must succeed in a row. The upper limit is generous, because the machine
//! may be busy; the simulation checks the exact recovery times.

use drover_checkers::history::Event;
use serde::{Deserialize, Serialize};

/// The field of a nemesis event that holds an [`Episode`].
pub const EPISODE: &str = "episode";
/// How long a fault is held at most, in milliseconds.
pub const EPISODE_LIMIT_MS: u64 = 40_000;
/// The number of consecutive samples that must succeed.
const STREAK: usize = 3;

/// The observations made during one fault. Times are in milliseconds since it was injected.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Episode {
    /// Describes the fault.
    pub fault: String,
    /// The time that the cluster is given to recover.
    pub recovery_ms: u64,
    /// One series for each pair of a majority node and a data group.
    pub series: Vec<Series>,
}

/// The samples of one group, taken through one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Series {
    /// The node that received the requests.
    pub node: u64,
    /// The group that owns the key.
    pub group: u64,
    /// The samples, oldest first.
    pub samples: Vec<Sample>,
}

/// A write followed by a read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Sample {
    /// When the write started.
    pub began_ms: u64,
    /// Why either request failed.
    pub error: Option<String>,
}

impl Series {
    /// Whether the series ends in a streak of successes, all of which started after the recovery time.
    pub fn has_recovered(&self, recovery_ms: u64) -> bool {
        let counts =
            |sample: &Sample| sample.error.is_none() && (recovery_ms..EPISODE_LIMIT_MS).contains(&sample.began_ms);
        self.samples.last_chunk::<STREAK>().is_some_and(|last| last.iter().all(counts))
    }
}

impl Episode {
    fn problems(&self) -> Vec<String> {
        if self.series.is_empty() {
            return vec![format!("liveness: nothing was sampled during {}", self.fault)];
        }
        let describe = |Series { node, group, samples }: &Series| {
            let why = samples.iter().rev().find_map(|sample| sample.error.as_deref()).unwrap_or("too few samples");
            format!("liveness: group {group} did not serve through node {node} during {}: {why}", self.fault)
        };
        self.series.iter().filter(|series| !series.has_recovered(self.recovery_ms)).map(describe).collect()
    }
}

/// Reports the groups that did not recover during a fault.
pub(super) fn not_live(history: &[Event]) -> impl Iterator<Item = String> {
    let episodes = history.iter().filter_map(|event| event.value["what"].get(EPISODE));
    episodes.flat_map(|episode| match Episode::deserialize(episode) {
        Ok(episode) => episode.problems(),
        Err(error) => vec![format!("liveness: the history has a malformed episode: {error}")],
    })
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Recorder;
    use serde_json::json;

    use super::*;
    use crate::analysis::analyze;
    use crate::run::{Facts, Test};

    /// Builds a series with one sample every five seconds: `+` succeeds and `-` fails.
    fn series(group: u64, outcomes: &str) -> Series {
        let sample = |(n, outcome)| Sample { began_ms: n * 5_000, error: (outcome == '-').then(|| "TIMEOUT".into()) };
        Series { node: 1, group, samples: (0_u64..).zip(outcomes.chars()).map(sample).collect() }
    }

    #[test]
    fn only_steady_service_during_the_fault_is_a_recovery() {
        let table = [
            ("uninterrupted", "++++", true),
            ("recovers", "+----+++", true),
            ("before the fault takes effect", "+++", false),
            ("relapses", "-+++-", false),
            ("flaps", "++-++-++", false),
            ("too late", "------+++", false),
            ("no samples", "", false),
        ];
        for (case, outcomes, expect) in table {
            assert_eq!(series(2, outcomes).has_recovered(5_000), expect, "{case}");
        }
    }

    #[test]
    fn one_unavailable_group_fails_the_run() {
        let problems = |series| {
            let recorder = Recorder::new();
            let episode = Episode { fault: "a stall".into(), recovery_ms: 0, series };
            recorder.nemesis("start-stalled-disk", json!({"outcome": "installed", "what": {EPISODE: episode}}));
            analyze(&Test::default(), &Facts::default(), &recorder.history()).unwrap().problems
        };
        assert_eq!(problems(vec![series(2, "+++"), series(3, "-+++")]), [""; 0]);
        assert_eq!(
            problems(vec![series(2, "+++"), series(3, "+---")]),
            ["liveness: group 3 did not serve through node 1 during a stall: TIMEOUT"]
        );
        assert_eq!(problems(vec![]), ["liveness: nothing was sampled during a stall"]);
    }
}
