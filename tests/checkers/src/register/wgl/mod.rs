//! Wing and Gong's linearizability search with Lowe's memoization, as in Porcupine. It tries every order that respects
//! real time, and never revisits a pair of (linearized operations, register state).
//!
//! Refused operations had no effect and are filtered out first. An operation with an unknown outcome has a call but no
//! return, so it may be placed anywhere after its call or omitted. The search succeeds when only such operations
//! remain.

use std::collections::HashSet;
use std::time::Instant;

use super::bits::Bits;
use super::model::Register;
use super::operation::{Action, Completion, Operation};
use super::verdict::{Verdict, Violation};

/// How many operations of the longest order a violation shows.
const SHOWN: usize = 12;
/// Search steps between deadline checks.
const STEPS_PER_CLOCK: u64 = 1024;

/// Checks the operations on one key.
pub fn check(key: &str, operations: &[Operation], deadline: Instant) -> Verdict {
    let relevant: Vec<&Operation> = operations.iter().filter(|operation| matters(operation)).collect();
    match Search::new(&relevant).run(deadline) {
        SearchResult::Order => Verdict::Correct,
        SearchResult::OutOfTime => Verdict::Unknown { key: key.to_owned() },
        SearchResult::None { linearized, stuck } => {
            let linearized: Vec<Operation> =
                linearized.iter().rev().take(SHOWN).rev().map(|&op| relevant[op].clone()).collect();
            let mut stuck: Vec<Operation> = stuck.iter().map(|&op| relevant[op].clone()).collect();
            // List unknown outcomes last: there may be many, and they are optional.
            stuck.sort_by_key(|operation| operation.completion() == Completion::Unknown);
            Verdict::Violation(Box::new(Violation {
                key: key.to_owned(),
                message: "the history is not linearizable".to_owned(),
                overlapping: overlapping(operations, &linearized, &stuck),
                linearized,
                stuck,
            }))
        }
    }
}

/// Returns the operations in flight between the first call of `linearized` and the last return of `stuck`.
fn overlapping(operations: &[Operation], linearized: &[Operation], stuck: &[Operation]) -> Vec<Operation> {
    let shown = || linearized.iter().chain(stuck);
    let from = shown().map(|operation| operation.called).min().unwrap_or_default();
    let until = shown().filter_map(|operation| operation.returned).max().unwrap_or(u64::MAX);
    let overlaps = |operation: &&Operation| {
        operation.called <= until && operation.returned.is_none_or(|returned| returned >= from)
    };
    operations.iter().filter(overlaps).cloned().collect()
}

/// Whether the operation can have observed or changed the register.
fn matters(operation: &Operation) -> bool {
    match (operation.action, operation.completion()) {
        (_, Completion::Refused) | (Action::Read, Completion::Unknown) => false,
        (_, Completion::Answered(_) | Completion::Unknown) => true,
    }
}

enum SearchResult {
    Order,
    OutOfTime,
    /// No valid order exists. Holds the longest order, and the operations pending at its end.
    None {
        linearized: Vec<usize>,
        stuck: Vec<usize>,
    },
}

/// A call or a return, in a doubly linked list ordered by time.
struct Event {
    operation: usize,
    /// For a call, the index of its return event, if any.
    returns: Option<usize>,
    is_call: bool,
    before: usize,
    after: usize,
}

/// Index of the sentinel that marks both ends of the list.
const HEAD: usize = 0;

struct Search<'a> {
    operations: &'a [&'a Operation],
    events: Vec<Event>,
    done: Bits,
    register: Register,
    /// The linearized calls, each with the register state before it.
    taken: Vec<(usize, Register)>,
    seen: HashSet<(Bits, Register)>,
    longest: Vec<usize>,
    stuck: Vec<usize>,
}

impl<'a> Search<'a> {
    fn new(operations: &'a [&'a Operation]) -> Self {
        Self {
            operations,
            events: link(operations),
            done: Bits::new(operations.len()),
            register: Register::EMPTY,
            taken: Vec::new(),
            seen: HashSet::new(),
            longest: Vec::new(),
            stuck: Vec::new(),
        }
    }

    fn run(mut self, deadline: Instant) -> SearchResult {
        let mut at = self.events[HEAD].after;
        let mut steps = 0u64;
        while at != HEAD {
            steps += 1;
            if steps.is_multiple_of(STEPS_PER_CLOCK) && Instant::now() >= deadline {
                return SearchResult::OutOfTime;
            }
            if self.events[at].is_call {
                at = if self.take(at) { self.events[HEAD].after } else { self.events[at].after };
                continue;
            }
            // This operation returned without being linearized, so backtrack.
            self.record_longest(at);
            match self.backtrack() {
                Some(call) => at = self.events[call].after,
                None => return SearchResult::None { linearized: self.longest, stuck: self.stuck },
            }
        }
        SearchResult::Order
    }

    /// Appends the operation to the order, if it is valid there and leads to an unvisited state.
    fn take(&mut self, call: usize) -> bool {
        let number = self.events[call].operation;
        let operation = self.operations[number];
        let Some(register) = self.register.step(operation.action, &operation.completion()) else { return false };
        self.done.insert(number);
        if !self.seen.insert((self.done.clone(), register)) {
            self.done.remove(number);
            return false;
        }
        self.taken.push((call, self.register));
        self.register = register;
        self.unlink(call);
        if let Some(returns) = self.events[call].returns {
            self.unlink(returns);
        }
        true
    }

    /// Removes the last operation from the order and returns its call, or `None` if the order is empty.
    fn backtrack(&mut self) -> Option<usize> {
        let (call, register) = self.taken.pop()?;
        self.register = register;
        self.done.remove(self.events[call].operation);
        if let Some(returns) = self.events[call].returns {
            self.relink(returns);
        }
        self.relink(call);
        Some(call)
    }

    fn record_longest(&mut self, returned: usize) {
        if self.taken.len() < self.longest.len() || (!self.stuck.is_empty() && self.taken.len() == self.longest.len()) {
            return;
        }
        self.longest = self.taken.iter().map(|(call, _)| self.events[*call].operation).collect();
        self.stuck.clear();
        let mut at = self.events[HEAD].after;
        while at != returned {
            self.stuck.push(self.events[at].operation);
            at = self.events[at].after;
        }
    }

    fn unlink(&mut self, at: usize) {
        let before = self.events[at].before;
        let after = self.events[at].after;
        self.events[before].after = after;
        self.events[after].before = before;
    }

    fn relink(&mut self, at: usize) {
        let before = self.events[at].before;
        let after = self.events[at].after;
        self.events[before].after = at;
        self.events[after].before = at;
    }
}

/// Builds the event list, with the sentinel first.
fn link(operations: &[&Operation]) -> Vec<Event> {
    let mut order: Vec<(u64, usize, bool)> = Vec::with_capacity(operations.len() * 2);
    for (number, operation) in operations.iter().enumerate() {
        order.push((operation.called, number, true));
        if let (Some(returned), Completion::Answered(_)) = (operation.returned, operation.completion()) {
            order.push((returned, number, false));
        }
    }
    order.sort_unstable_by_key(|&(time, number, is_call)| (time, !is_call, number));
    let mut events = vec![Event { operation: usize::MAX, returns: None, is_call: false, before: HEAD, after: HEAD }];
    let mut calls = vec![HEAD; operations.len()];
    for (_, number, is_call) in order {
        let at = events.len();
        if is_call {
            calls[number] = at;
        } else {
            events[calls[number]].returns = Some(at);
        }
        events[at - 1].after = at;
        events.push(Event { operation: number, returns: None, is_call, before: at - 1, after: HEAD });
    }
    events[HEAD].before = events.len() - 1;
    events
}

#[cfg(test)]
mod tests;
