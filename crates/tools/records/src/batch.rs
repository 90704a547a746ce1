//! Cuts rows into batches that each fit one request.

/// Maximum keys in a batch.
const BATCH_KEYS: usize = 512;
/// Maximum size of a batch's keys and values, unless it has only one key.
const BATCH_BYTES: usize = 256 << 10;

/// Cuts `items` into batches within the limits.
pub fn chunks<T>(items: Vec<T>, size: impl Fn(&T) -> usize) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut batch = vec![items.next()?];
        let mut bytes = size(&batch[0]);
        while let Some(item) = items.next_if(|item| batch.len() < BATCH_KEYS && bytes + size(item) <= BATCH_BYTES) {
            bytes += size(&item);
            batch.push(item);
        }
        Some(batch)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_and_a_large_row_is_alone() {
        let sizes = [vec![1; BATCH_KEYS + 2], vec![BATCH_BYTES + 1, 1]].concat();
        assert_eq!(chunks(sizes, |size| *size).map(|batch| batch.len()).collect::<Vec<_>>(), [BATCH_KEYS, 2, 1, 1]);
    }
}
