//! Buffered writes with nested savepoints.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Row, payload_bytes};

/// `None` is a deleted or absent row.
pub(super) type Rows = BTreeMap<Bytes, Option<Row>>;

#[derive(Default)]
pub(super) struct Writes {
    rows: Rows,
    payload_bytes: usize,
    /// An undo log for each open savepoint: what `rows` had for each key before its first change. It is `None` if
    /// `rows` was empty at the savepoint, because a rollback then just clears it.
    undo: Vec<Option<BTreeMap<Bytes, Option<Option<Row>>>>>,
}

impl Writes {
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    pub fn write(&mut self, key: Bytes, row: Option<Row>) {
        let before = self.replace(&key, Some(row));
        if let Some(Some(undo)) = self.undo.last_mut() {
            undo.entry(key).or_insert(before);
        }
    }

    /// Opens a savepoint and returns its depth.
    pub fn begin(&mut self) -> usize {
        self.undo.push((!self.rows.is_empty()).then(BTreeMap::new));
        self.undo.len() - 1
    }

    /// The keys written since the savepoint at `depth`.
    pub fn since(&self, depth: usize) -> impl Iterator<Item = &Bytes> {
        let (all, frames) =
            if self.undo[depth].is_none() { (Some(&self.rows), &[][..]) } else { (None, &self.undo[depth..]) };
        all.into_iter().flat_map(BTreeMap::keys).chain(frames.iter().flatten().flat_map(BTreeMap::keys))
    }

    /// What was buffered for a key before the running job, which has written it. `None` if nothing was.
    pub fn before_job(&self, key: &Bytes) -> Option<Option<&Row>> {
        self.undo.first()?.as_ref()?;
        self.undo.iter().flatten().find_map(|frame| frame.get(key))?.as_ref().map(Option::as_ref)
    }

    pub fn release(&mut self, depth: usize) {
        let ended = self.undo.split_off(depth);
        if let Some(Some(outer)) = self.undo.last_mut() {
            for (key, before) in ended.into_iter().flatten().flatten() {
                outer.entry(key).or_insert(before);
            }
        }
    }

    pub fn rollback(&mut self, depth: usize) {
        let ended = self.undo.split_off(depth);
        if ended[0].is_none() {
            return drop(self.take());
        }
        for (key, before) in ended.into_iter().rev().flatten().flatten() {
            self.replace(&key, before);
        }
    }

    pub fn take(&mut self) -> Rows {
        self.payload_bytes = 0;
        std::mem::take(&mut self.rows)
    }

    fn replace(&mut self, key: &Bytes, entry: Option<Option<Row>>) -> Option<Option<Row>> {
        let bytes = |entry: &Option<Option<Row>>| entry.as_ref().map_or(0, |row| payload_bytes(key, row.as_ref()));
        self.payload_bytes += bytes(&entry);
        let before = match entry {
            Some(row) => self.rows.insert(key.clone(), row),
            None => self.rows.remove(key),
        };
        self.payload_bytes -= bytes(&before);
        before
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_rollback_restores_the_state_at_its_savepoint(events in prop::collection::vec((0..6, 0..3u8, 0..4usize), 0..40)) {
            let mut writes = Writes::default();
            let mut copies = Vec::new();
            for (event, key, number) in events {
                match event {
                    0 | 1 => copies.insert(writes.begin(), (writes.rows.clone(), writes.payload_bytes)),
                    2 if number < copies.len() => {
                        writes.release(number);
                        copies.truncate(number);
                    }
                    3 if number < copies.len() => {
                        writes.rollback(number);
                        prop_assert_eq!(&(writes.rows.clone(), writes.payload_bytes), &copies.split_off(number)[0]);
                    }
                    _ => {
                        let row = Row::written(vec![0; number].into(), None, None);
                        writes.write(vec![key].into(), (number > 0).then_some(row));
                    }
                }
            }
        }
    }
}
