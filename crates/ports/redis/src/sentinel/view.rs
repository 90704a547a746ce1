//! Decides which node is reported as the master. Does no I/O, and counts time in rounds, which a pause of the process
//! does not advance.

use std::cmp::Reverse;

use drover_types::NodeId;
use prost::{Enumeration, Message};

/// The master is replaced after this many rounds in a row of being down, or of being degraded. The latter is longer
/// than an election.
const DOWN_ROUNDS: u32 = 4;
const DEGRADED_ROUNDS: u32 = 20;
/// The master is also replaced once another node has led a much busier range for this many rounds, but not within
/// `COOLDOWN_ROUNDS` of the last switch.
const BUSIER_ROUNDS: u32 = 120;
const COOLDOWN_ROUNDS: u32 = 1200;
/// A lighter load is not worth a switch.
const MIN_LOAD: u64 = 10;

/// A choice of the master. Nodes adopt the greatest that they see, by epoch and then by node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct Choice {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub node: u64,
    #[prost(string, tag = "3")]
    pub address: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
pub(crate) enum Health {
    Down = 0,
    /// It serves, but is unready or is being drained.
    Degraded = 1,
    Ready = 2,
}

/// What a node tells the others.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Report {
    #[prost(message, optional, tag = "1")]
    pub choice: Option<Choice>,
    #[prost(enumeration = "Health", tag = "2")]
    pub health: i32,
    /// One more than the load of the busiest range that it leads, or zero if it leads none.
    #[prost(uint64, tag = "3")]
    pub load: u64,
    /// Whether the chosen node was up in its last round.
    #[prost(bool, tag = "4")]
    pub reaches_choice: bool,
    #[prost(bool, tag = "5")]
    pub is_used: bool,
}

/// A node that advertises the port.
#[derive(Clone)]
pub(super) struct Member {
    pub id: NodeId,
    pub address: String,
    pub report: Report,
}

impl Member {
    pub fn is_up(&self) -> bool {
        self.report.health() > Health::Down
    }
}

/// Why another node would be better than the chosen one.
#[derive(Clone, Copy, PartialEq)]
enum SwitchReason {
    Down,
    Degraded,
    LessBusy,
}

#[derive(Default)]
pub(super) struct View {
    pub own: Report,
    /// All members, including this node, as of the last round.
    pub members: Vec<Member>,
    /// The current reason to switch, and for how many rounds in a row it has held.
    switch_reason: Option<(SwitchReason, u32)>,
    cooldown: u32,
}

impl View {
    pub fn merge(&mut self, report: &Report) {
        self.own.is_used |= report.is_used;
        self.adopt(report.choice.as_ref());
    }

    pub fn adopt(&mut self, choice: Option<&Choice>) {
        if choice > self.own.choice.as_ref() {
            self.cooldown = if self.own.is_used && self.own.choice.is_some() { COOLDOWN_ROUNDS } else { 0 };
            self.own.choice = choice.cloned();
            self.switch_reason = None;
        }
    }

    /// Records the reports of one round.
    pub fn observe(&mut self, members: Vec<Member>) {
        members.iter().for_each(|member| self.merge(&member.report));
        self.members = members;
        self.cooldown = self.cooldown.saturating_sub(1);
        self.own.reaches_choice = self.chosen().is_some();
        let rounds = |switch_reason| {
            self.switch_reason
                .filter(|(last, _)| *last == switch_reason)
                .map_or(1, |(_, rounds)| rounds.saturating_add(1))
        };
        self.switch_reason = self.find_switch_reason().map(|switch_reason| (switch_reason, rounds(switch_reason)));
    }

    /// The new master that the node `me` should propose now, if any. While the master is up, only the master itself
    /// proposes a successor.
    pub fn proposal(&self, me: NodeId) -> Option<Choice> {
        let Some(choice) = &self.own.choice else { return self.successor() };
        let is_due = match self.switch_reason? {
            (SwitchReason::Down, rounds) => {
                rounds >= DOWN_ROUNDS && !self.members.iter().any(|other| other.is_up() && other.report.reaches_choice)
            }
            _ if choice.node != me.0 => false,
            _ if !self.own.is_used => true,
            (SwitchReason::Degraded, rounds) => rounds >= DEGRADED_ROUNDS,
            (SwitchReason::LessBusy, rounds) => rounds >= BUSIER_ROUNDS && self.cooldown == 0,
        };
        self.successor().filter(|_| is_due)
    }

    /// The next choice, if another node is up.
    pub fn successor(&self) -> Option<Choice> {
        let epoch = self.own.choice.as_ref().map_or(0, |choice| choice.epoch) + 1;
        self.best_other().map(|best| Choice { epoch, node: best.id.0, address: best.address.clone() })
    }

    fn find_switch_reason(&self) -> Option<SwitchReason> {
        let Some(Member { report: chosen, .. }) = self.chosen() else { return Some(SwitchReason::Down) };
        let best = &self.best_other()?.report;
        // Until a client has asked for the master, a switch costs nothing. Prefer even an idle leader then to a node
        // that leads no range.
        let margin = if chosen.load == 0 && !self.own.is_used { 0 } else { MIN_LOAD };
        match best.health > chosen.health {
            true => Some(SwitchReason::Degraded),
            false => (best.health == chosen.health && best.load > chosen.load.saturating_mul(2).max(margin))
                .then_some(SwitchReason::LessBusy),
        }
    }

    fn chosen(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.is_up() && self.is_chosen(member))
    }

    fn best_other(&self) -> Option<&Member> {
        let others = self.members.iter().filter(|member| member.is_up() && !self.is_chosen(member));
        others.max_by_key(|member| (member.report.health, member.report.load, Reverse(member.id)))
    }

    fn is_chosen(&self, member: &Member) -> bool {
        self.own.choice.as_ref().is_some_and(|choice| choice.node == member.id.0 && choice.address == member.address)
    }
}

#[cfg(test)]
mod tests {
    use super::Health::{Degraded, Down, Ready};
    use super::*;

    fn members(states: [(Health, u64); 3]) -> Vec<Member> {
        let report = |(health, load): (Health, u64)| Report { health: health.into(), load, ..Report::default() };
        (1..)
            .zip(states)
            .map(|(id, state)| Member { id: NodeId(id), address: String::new(), report: report(state) })
            .collect()
    }

    fn naming_node_1(is_used: bool) -> View {
        let mut view = View::default();
        view.merge(&Report {
            choice: Some(Choice { epoch: 1, node: 1, address: String::new() }),
            is_used,
            ..Report::default()
        });
        view
    }

    /// The round in which the node `me` switches, and the node that it names.
    fn next_switch(view: &mut View, me: u64, members: &[Member]) -> Option<(u32, u64)> {
        (1..2 * COOLDOWN_ROUNDS).find_map(|round| {
            view.observe(members.to_vec());
            let choice = view.proposal(NodeId(me))?;
            view.adopt(Some(&choice));
            Some((round, choice.node))
        })
    }

    #[test]
    fn only_a_lasting_reason_changes_the_choice() {
        for (is_used, me, states, expected) in [
            (true, 2, [(Down, 0), (Ready, 0), (Ready, 1)], Some((DOWN_ROUNDS, 3))),
            (true, 2, [(Down, 0), (Degraded, 0), (Down, 9)], Some((DOWN_ROUNDS, 2))),
            (true, 1, [(Degraded, 0), (Ready, 0), (Degraded, 99)], Some((DEGRADED_ROUNDS, 2))),
            (true, 1, [(Degraded, 0); 3], None),
            (true, 1, [(Ready, 40), (Ready, 99), (Ready, 0)], Some((BUSIER_ROUNDS, 2))),
            (true, 3, [(Ready, 40), (Ready, 99), (Ready, 0)], None),
            (true, 1, [(Ready, 50), (Ready, 99), (Degraded, 999)], None),
            (true, 1, [(Ready, 0), (Ready, 1), (Ready, 0)], None),
            (false, 1, [(Ready, 0), (Ready, 1), (Ready, 0)], Some((1, 2))),
        ] {
            assert_eq!(next_switch(&mut naming_node_1(is_used), me, &members(states)), expected, "{states:?}");
        }
    }

    #[test]
    fn one_broken_link_changes_nothing_and_load_waits_for_the_cooldown() {
        let mut view = naming_node_1(true);
        let mut cut = members([(Down, 0), (Ready, 0), (Ready, 0)]);
        cut[2].report.reaches_choice = true;
        assert_eq!(next_switch(&mut view, 2, &cut), None);
        cut[2].report.reaches_choice = false;
        assert_eq!(next_switch(&mut view, 2, &cut), Some((1, 2)));
        assert_eq!(
            next_switch(&mut view, 2, &members([(Ready, 99), (Ready, 0), (Ready, 0)])),
            Some((COOLDOWN_ROUNDS, 1))
        );
    }

    #[test]
    fn a_report_has_these_bytes() {
        let choice = Some(Choice { epoch: 7, node: 3, address: "a".into() });
        let report = Report { choice, health: Ready.into(), load: 5, reaches_choice: true, is_used: true };
        assert_eq!(report.encode_to_vec(), b"\x0a\x07\x08\x07\x10\x03\x1a\x01a\x10\x02\x18\x05\x20\x01\x28\x01");
    }
}
