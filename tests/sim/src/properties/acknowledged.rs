use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Property, Tick};
use crate::history::{Event, EventKind, Outcome};

/// A read returns a number that was written, and that is no lower than any acknowledged or read before it began. This
/// holds because each key has one writer, which writes increasing numbers and stops after an unknown outcome.
#[derive(Default)]
pub struct Acknowledged {
    keys: BTreeMap<String, Key>,
    read: u64,
}

#[derive(Default)]
struct Key {
    /// Numbers that may have been written.
    possible: BTreeSet<u64>,
    /// The time at which each number was known to be written. Both ascend.
    known: Vec<(Duration, u64)>,
}

impl Key {
    fn confirm(&mut self, since: Duration, number: u64) {
        if self.known.last().is_none_or(|(_, highest)| *highest < number) {
            self.known.push((since, number));
        }
    }

    fn at_least(&self, began: Duration) -> u64 {
        let before = self.known.partition_point(|(since, _)| *since < began);
        before.checked_sub(1).map_or(0, |last| self.known[last].1)
    }
}

impl Acknowledged {
    fn check_event(&mut self, event: &Event) -> Result<(), String> {
        match &event.kind {
            EventKind::WriteStarted { key, number } => {
                self.keys.entry(key.clone()).or_default().possible.insert(*number);
            }
            EventKind::WriteFinished { key: name, number, outcome } => {
                let key = self.keys.entry(name.clone()).or_default();
                match outcome {
                    Outcome::Done(_) => key.confirm(event.ended, *number),
                    // The key has no later write yet, so a read of this one is the last to be confirmed.
                    Outcome::Never(_) if key.known.last().is_some_and(|(_, read)| read == number) => {
                        return Err(format!("{number} was read from {name}, but its write definitely failed: {event}"));
                    }
                    Outcome::Never(_) => drop(key.possible.remove(number)),
                    Outcome::Unknown(_) => {}
                }
            }
            EventKind::Read { key: name, number } => {
                self.read += 1;
                let key = self.keys.entry(name.clone()).or_default();
                let at_least = key.at_least(event.began);
                if *number < at_least {
                    return Err(format!("{name} was at {at_least} before a read that found {number}: {event}"));
                }
                if *number > 0 && !key.possible.contains(number) {
                    return Err(format!("{number} was never written to {name}, or was refused: {event}"));
                }
                key.confirm(event.ended, *number);
            }
            _ => {}
        }
        Ok(())
    }
}

impl Property for Acknowledged {
    fn name(&self) -> &'static str {
        "acknowledged writes are read"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        tick.events.iter().try_for_each(|event| self.check_event(event))
    }

    fn check_final(&self) -> Result<(), String> {
        let written = self.keys.values().filter(|key| !key.known.is_empty()).count();
        if written == 0 || self.read == 0 { Err("no write or no read succeeded".to_owned()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use drover_client::Timestamp;

    use super::*;

    fn event(began: u64, ended: u64, kind: EventKind) -> Event {
        let began = Duration::from_millis(began);
        let ended = Duration::from_millis(ended);
        Event { client: "c".to_owned(), began, ended, kind }
    }

    fn writes(at: u64, number: u64) -> Event {
        event(at, at, EventKind::WriteStarted { key: "k".to_owned(), number })
    }

    fn wrote(at: u64, number: u64, outcome: Outcome) -> Event {
        event(at, at, EventKind::WriteFinished { key: "k".to_owned(), number, outcome })
    }

    fn read(began: u64, ended: u64, number: u64) -> Event {
        event(began, ended, EventKind::Read { key: "k".to_owned(), number })
    }

    #[test]
    fn a_read_sees_earlier_acknowledged_and_observed_writes() {
        let done = || Outcome::Done(Timestamp::from_raw(1));
        let never = || Outcome::Never(String::new());
        let unknown = || Outcome::Unknown(String::new());
        let table: [(&str, Vec<Event>, bool); 10] = [
            ("acknowledged", vec![writes(1, 1), wrote(2, 1, done()), read(3, 4, 1)], true),
            ("lost", vec![writes(1, 1), wrote(2, 1, done()), read(3, 4, 0)], false),
            ("concurrent", vec![writes(1, 1), wrote(3, 1, done()), read(2, 4, 0)], true),
            ("unknown", vec![writes(1, 1), wrote(2, 1, unknown()), read(3, 4, 0), read(5, 6, 1)], true),
            ("goes backwards", vec![writes(1, 1), wrote(2, 1, unknown()), read(3, 4, 1), read(5, 6, 0)], false),
            ("refused", vec![writes(1, 1), wrote(2, 1, never()), read(3, 4, 1)], false),
            ("read, then refused", vec![writes(1, 1), read(2, 3, 1), wrote(4, 1, never())], false),
            ("refused unread", vec![writes(1, 1), wrote(2, 1, done()), writes(3, 2), wrote(4, 2, never())], true),
            ("write in flight", vec![writes(1, 1), read(2, 3, 1)], true),
            ("never written", vec![read(2, 3, 1)], false),
        ];
        for (case, events, holds) in table {
            let tick = Tick { changed: &[], events: &events };
            assert_eq!(Acknowledged::default().check_tick(&tick).is_ok(), holds, "{case}");
        }
    }
}
