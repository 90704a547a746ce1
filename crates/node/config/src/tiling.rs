//! Checks that a set of intervals covers every key exactly once.

use drover_types::{End, Interval, escape};

/// Returns all gaps and overlaps, in key order, each with the input position of the interval to blame. The input may be
/// in any order. The caller must refuse an empty one.
pub fn check(intervals: &[&Interval]) -> Vec<(usize, String)> {
    let mut sorted: Vec<(usize, &Interval)> = intervals.iter().copied().enumerate().collect();
    sorted.sort_by(|(_, a), (_, b)| a.start().cmp(b.start()));
    let mut errors = Vec::new();
    // The interval with the highest end so far.
    let Some((&(mut highest), rest)) = sorted.split_first() else { return errors };
    if !highest.1.start().is_empty() {
        let start = escape(highest.1.start());
        let why =
            format!("no route covers the keys below '{start}', where the lowest one starts; its start must be ''");
        errors.push((highest.0, why));
    }
    for &(index, upper) in rest {
        match highest.1.end() {
            End::Key(end) if end < upper.start() => {
                let from = escape(end);
                let to = escape(upper.start());
                errors
                    .push((index, format!("no route covers the keys from '{from}' to '{to}', where this one starts")));
            }
            End::Key(end) if end == upper.start() => {}
            End::Key(_) | End::Unbounded => errors.push((index, format!("{upper} overlaps {}", highest.1))),
        }
        if upper.end() > highest.1.end() {
            highest = (index, upper);
        }
    }
    if let End::Key(end) = highest.1.end() {
        let end = escape(end);
        let why = format!("no route covers the keys from '{end}' on, where the highest one ends; it must have no end");
        errors.push((highest.0, why));
    }
    errors
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn interval(start: &[u8], end: Option<&[u8]>) -> Interval {
        Interval::new(start.to_vec(), end.map_or(End::Unbounded, |e| End::Key(e.to_vec().into()))).unwrap()
    }

    fn verdict(intervals: &[Interval]) -> Vec<(usize, String)> {
        check(&intervals.iter().collect::<Vec<_>>())
    }

    #[test]
    fn each_error_names_the_offending_interval() {
        let low = interval(b"", Some(b"b"));
        let mid = interval(b"b", Some(b"c"));
        let high = interval(b"c", None);
        let tiled = [high.clone(), low.clone(), mid.clone()];
        let expect = |intervals: &[Interval], expected: &[(usize, &str)]| {
            let found = verdict(intervals);
            let is_alike = found.iter().zip(expected).all(|(a, b)| a.0 == b.0 && a.1.contains(b.1));
            assert!(is_alike && found.len() == expected.len(), "{found:?}");
        };
        expect(&tiled, &[]);
        expect(&[high.clone(), mid.clone()], &[(1, "below 'b'")]);
        expect(&[high.clone(), low.clone()], &[(0, "from 'b' to 'c'")]);
        expect(&[low.clone(), mid.clone()], &[(1, "from 'c' on")]);
        // The end of a nested interval does not start a gap.
        let within = [interval(b"b", Some(b"x")), interval(b"d", Some(b"e")), interval(b"y", Some(b"z"))];
        expect(&within, &[(0, "below 'b'"), (1, "[d, e) overlaps [b, x)"), (2, "from 'x' to 'y'"), (2, "from 'z' on")]);
        for double in [mid.clone(), interval(b"a", Some(b"aa")), Interval::all(), interval(b"d", None)] {
            let mut intervals = tiled.to_vec();
            intervals.push(double.clone());
            assert!(verdict(&intervals)[0].1.contains("overlaps"), "{double}");
        }
    }

    proptest! {
        #[test]
        fn accepts_exactly_what_covers_every_key_once(bounds in proptest::collection::vec((0u8..5, 1u8..7), 0..5)) {
            // 6 stands for "no end"; an end must be above its start.
            let intervals: Vec<Interval> = bounds
                .iter()
                .filter(|(start, end)| start < end)
                .map(|&(start, end)| {
                    let start: &[u8] = if start == 0 { &[] } else { &[start] };
                    interval(start, (end < 6).then_some(&[end][..]))
                })
                .collect();
            let keys = (0u8..8).flat_map(|k| [vec![k], vec![k, 0]]).chain([vec![]]);
            let once = keys.into_iter().all(|key| intervals.iter().filter(|i| i.contains(&key)).count() == 1);
            prop_assert_eq!(!intervals.is_empty() && verdict(&intervals).is_empty(), once);
        }
    }
}
