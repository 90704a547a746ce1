use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Property, Tick};
use crate::history::EventKind;

/// Each element of the adapter's queue has one position, in the real-time order of the pushes, and is popped at most once.
/// A push that definitely failed has none.
#[derive(Default)]
pub struct Queue {
    positions: BTreeMap<u64, Option<u64>>,
    elements: BTreeMap<u64, u64>,
    /// When the push of each position was acknowledged.
    acknowledged: BTreeMap<u64, Duration>,
    popped: BTreeSet<u64>,
}

impl Queue {
    /// Whether this agrees with all earlier results.
    fn place(&mut self, element: u64, position: Option<u64>) -> bool {
        *self.positions.entry(element).or_insert(position) == position
            && position.is_none_or(|position| *self.elements.entry(position).or_insert(element) == element)
    }
}

impl Property for Queue {
    fn name(&self) -> &'static str {
        "the adapter's commands apply once"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            let agrees = match event.kind {
                EventKind::Pushed { element, position: None } => self.place(element, None),
                EventKind::Pushed { element, position: Some(position) } => {
                    self.acknowledged.insert(position, event.ended);
                    self.place(element, Some(position))
                        && self.acknowledged.range(position..).all(|(_, at)| *at >= event.began)
                }
                EventKind::Popped { position, element } => {
                    self.popped.insert(position) && element.is_some_and(|element| self.place(element, Some(position)))
                }
                _ => true,
            };
            if !agrees {
                return Err(format!("this contradicts an earlier result: {event}"));
            }
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        if self.popped.is_empty() { Err("no element was popped".to_owned()) } else { Ok(()) }
    }
}
