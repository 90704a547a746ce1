//! Divides rows into batches that can be written in any order. Does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_client::{Route, Timestamp};
use drover_records::{Row, chunks};

/// The last row of a key.
#[derive(Debug)]
pub struct Put {
    pub line: u64,
    pub key: Bytes,
    pub value: Bytes,
    pub expire_at: Option<Timestamp>,
    /// The rows of the file that it stands for: itself and those that it replaces.
    pub rows: u64,
}

/// Keeps the last row of each key. A batch stays within one group, where it commits as one log entry without locks.
pub fn plan(mut rows: Vec<Row>, routes: &[Route]) -> Vec<Vec<Put>> {
    // The sort is stable, so the rows of a key stay in file order.
    rows.sort_by(|one, other| one.key.cmp(&other.key));
    let mut groups = BTreeMap::<_, Vec<Put>>::new();
    for Row { line, key, value, expire_at, .. } in rows {
        let route = routes[..routes.partition_point(|route| route.start <= key)].last();
        let puts = groups.entry(route.map(|route| route.group_id)).or_default();
        let replaced = puts.pop_if(|put| put.key == key).map_or(0, |put| put.rows);
        puts.push(Put { line, key, value, expire_at, rows: replaced + 1 });
    }
    groups.into_values().flat_map(|puts| chunks(puts, |put| put.key.len() + put.value.len())).collect()
}

#[cfg(test)]
mod tests {
    use drover_records::{Format, Item, Layout, Reader};

    use super::*;

    #[test]
    fn a_batch_has_the_last_rows_of_one_group() {
        let items = Reader::new(&b"z,1\na,2\nm,3\na,4\n"[..], &Layout::new(Format::Csv)).unwrap();
        let rows = items.filter_map(|item| if let Ok(Item::Row(row)) = item { Some(row) } else { None });
        let route = |(start, group_id): (&'static str, _)| Route { start: start.into(), group_id, ..Route::default() };
        let batches = plan(rows.collect(), &[("", 2), ("m", 3), ("x", 2)].map(route));
        let lines: Vec<Vec<_>> =
            batches.iter().map(|batch| batch.iter().map(|put| (put.line, put.rows)).collect()).collect();
        assert_eq!(lines, [vec![(4, 2), (1, 1)], vec![(3, 1)]]);
    }
}
