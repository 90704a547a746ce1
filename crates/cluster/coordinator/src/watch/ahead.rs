//! The pages that leaders have read ahead, and sent with their hints.
//!
//! Each is the response to a read that this node could have sent, and the events of a resolved interval never change.
//! A page therefore answers any read that starts within it and has the same span, options and map version.

use std::collections::VecDeque;

use drover_types::Timestamp;
use drover_types::watch::{Position, SpanPage, SpanRead};

/// A page has at most 64 KiB of events.
const MAX_PAGES: usize = 256;

/// Oldest first, with the tick of each one's arrival.
#[derive(Default)]
pub(super) struct PagesAhead(VecDeque<(u64, SpanRead, SpanPage)>);

impl PagesAhead {
    pub(super) fn insert(&mut self, tick: u64, read: SpanRead, page: SpanPage) {
        if self.0.len() == MAX_PAGES {
            self.0.pop_front();
        }
        self.0.push_back((tick, read, page));
    }

    pub(super) fn forget_before(&mut self, tick: u64) {
        self.0.retain(|(arrived, ..)| *arrived >= tick);
    }

    pub(super) fn get(&self, read: &SpanRead) -> Option<SpanPage> {
        let (.., page) = self.0.iter().rev().find(|(_, ran, page)| {
            (ran.topic, ran.observed, ran.previous) == (read.topic, read.observed, read.previous)
                && ran.interval == read.interval
                && (&ran.from..&page.next).contains(&&read.from)
        })?;
        let end = Some(Position::after(read.through).min(page.next.clone())).filter(|end| *end > read.from)?;
        // Newer versions arrive with the next poll.
        let mut events = Vec::new();
        let mut bytes = 0;
        let newest = Timestamp::ZERO;
        for event in page.events.iter().filter(|event| (&read.from..&end).contains(&&event.position)) {
            bytes += event.bytes();
            if bytes > read.max_bytes {
                return Some(SpanPage { events, next: event.position.clone(), next_bytes: event.bytes(), newest });
            }
            events.push(event.clone());
        }
        Some(SpanPage { events, next: end, next_bytes: 0, newest })
    }
}

#[cfg(test)]
mod tests {
    use drover_types::watch::{Event, Topic};
    use drover_types::{CatalogVersion, Interval};

    use super::*;

    #[test]
    fn a_page_answers_only_the_part_of_a_read_that_it_covers() {
        let ts = Timestamp::from_raw;
        let observed = CatalogVersion(1);
        let mut pages = PagesAhead::default();
        let read = |after, through| {
            let interval = Interval::all();
            let from = Position::after(ts(after));
            let through = ts(through);
            SpanRead { interval, observed, topic: Topic(1), from, through, previous: false, max_bytes: 200 }
        };
        let event = |at| Event { position: Position { ts: ts(at), key: "k".into() }, version: None, previous: None };
        let events = [3, 5, 7].map(event).into();
        let next = Position::after(ts(7));
        pages.insert(0, read(2, 9), SpanPage { events, next, next_bytes: 0, newest: ts(9) });
        let get = |read: SpanRead| pages.get(&read).map(|page| (page.events, page.next.resolved().raw()));
        assert_eq!(get(read(2, 9)), Some((vec![event(3), event(5)], 6)));
        assert_eq!(get(read(3, 5)), Some((vec![event(5)], 5)));
        assert_eq!(get(read(5, 9)), Some((vec![event(7)], 7)));
        assert_eq!([read(1, 9), read(7, 9), read(4, 4)].map(get), [None, None, None]);
        assert_eq!(get(SpanRead { observed: CatalogVersion(2), ..read(2, 9) }), None);
        assert_eq!(get(SpanRead { interval: Interval::point("k"), ..read(2, 9) }), None);
        assert_eq!(get(SpanRead { previous: true, ..read(2, 9) }), None);
    }
}
