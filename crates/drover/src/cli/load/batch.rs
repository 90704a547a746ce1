//! Divides rows into batches that can be written in any order. Does no I/O.

use std::collections::BTreeMap;

use drover_client::Route;
use drover_records::{Put, chunks};

/// Takes rows with distinct keys. A batch stays within one group, where it commits as one log entry without locks.
pub fn plan(puts: Vec<Put>, routes: &[Route]) -> Vec<Vec<Put>> {
    let mut groups = BTreeMap::<_, Vec<Put>>::new();
    for put in puts {
        let route = routes[..routes.partition_point(|route| route.start <= put.key)].last();
        groups.entry(route.map(|route| route.group_id)).or_default().push(put);
    }
    groups.into_values().flat_map(|puts| chunks(puts, Put::bytes)).collect()
}

#[cfg(test)]
mod tests {
    use drover_records::{Format, Item, Layout, Reader, last_rows};

    use super::*;

    #[test]
    fn a_batch_has_the_last_rows_of_one_group() {
        let items = Reader::new(&b"z,1\na,2\nm,3\na,4\n"[..], &Layout::new(Format::Csv)).unwrap();
        let rows = items.filter_map(|item| if let Ok(Item::Row(row)) = item { Some(row) } else { None });
        let route = |(start, group_id): (&'static str, _)| Route { start: start.into(), group_id, ..Route::default() };
        let batches = plan(last_rows(rows.collect()), &[("", 2), ("m", 3), ("x", 2)].map(route));
        let lines: Vec<Vec<_>> =
            batches.iter().map(|batch| batch.iter().map(|put| (put.line, put.rows)).collect()).collect();
        assert_eq!(lines, [vec![(4, 2), (1, 1)], vec![(3, 1)]]);
    }
}
