use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use drover_types::{GroupId, NodeId};

use super::{Property, Tick};
use crate::history::EventKind;
use crate::node::DATA_GROUPS;
use crate::scenario::Episode;

/// From the guaranteed recovery time until the fault ends, every group serves every sampled write and read through
/// every node of a connected, healthy majority.
pub struct Liveness {
    period: Range<Duration>,
    /// The nodes and groups that have no successful sample in the period yet.
    unserved: BTreeSet<(NodeId, GroupId)>,
}

impl Liveness {
    pub fn new(episode: &Episode) -> Self {
        let groups = |node: NodeId| (2..2 + DATA_GROUPS).map(move |group| (node, GroupId(group)));
        Self { period: episode.must_serve(), unserved: episode.majority().iter().copied().flat_map(groups).collect() }
    }
}

impl Property for Liveness {
    fn name(&self) -> &'static str {
        "a healthy majority serves"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            if let EventKind::Sampled { node, group, error } = &event.kind
                && self.period.contains(&event.began)
                && self.period.contains(&event.ended)
            {
                if error.is_some() {
                    return Err(format!("a request failed after recovery was due at {:?}: {event}", self.period.start));
                }
                self.unserved.remove(&(*node, *group));
            }
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        match self.unserved.first() {
            Some((node, group)) => {
                Err(format!("group {group} served nothing through node {node} in {:?}", self.period))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Event;

    #[test]
    fn every_group_must_serve_between_recovery_and_healing() {
        let sample = |group, began, ok: bool| Event {
            client: "c".to_owned(),
            began: Duration::from_secs(began),
            ended: Duration::from_secs(began + 2),
            kind: EventKind::Sampled { node: NodeId(1), group: GroupId(group), error: (!ok).then(String::new) },
        };
        let table = [
            ("recovers", vec![sample(3, 9, false), sample(3, 11, true)], true),
            ("recovers late", vec![sample(3, 10, false), sample(3, 12, true)], false),
            ("relapses", vec![sample(3, 10, true), sample(3, 12, false)], false),
            ("serves only at first", vec![sample(3, 5, true)], false),
            ("waits for healing", vec![sample(3, 19, true)], false),
            ("only the other group serves", vec![], false),
        ];
        for (case, mut events, holds) in table {
            events.push(sample(2, 15, true));
            let mut liveness = Liveness {
                period: Duration::from_secs(10)..Duration::from_secs(20),
                unserved: [2, 3].map(|group| (NodeId(1), GroupId(group))).into(),
            };
            let verdict = liveness.check_tick(&Tick { changed: &[], events: &events }).and(liveness.check_final());
            assert_eq!(verdict.is_ok(), holds, "{case}");
        }
    }
}
