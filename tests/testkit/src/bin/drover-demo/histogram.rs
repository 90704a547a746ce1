use drover_bench::Latencies;

/// Upper bounds of the buckets, in milliseconds.
const BOUNDS_MS: [u64; 10] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000];

/// Formats the latencies of requests that overlap a move: one line per non-empty bucket, with write and read counts.
pub fn lines(writes: &Latencies, reads: &Latencies) -> Vec<String> {
    let line = |took: &str, writes: &str, reads: &str| format!("{took:>14}{writes:>12}{reads:>12}");
    let mut lines = vec![line("latency", "writes", "reads")];
    let mut add = |took: String, [writes, reads]: [u64; 2]| {
        if writes + reads > 0 {
            lines.push(line(&took, &writes.to_string(), &reads.to_string()));
        }
    };
    let mut from = 0;
    let mut counted = [0; 2];
    for below in BOUNDS_MS {
        // Subtract cumulative counts, so that a histogram cell that straddles a bound is not counted twice.
        let all = [writes, reads].map(|latencies| latencies.moving.count_between(0, below * 1_000 - 1));
        add(format!("{from} - {below} ms"), [all[0] - counted[0], all[1] - counted[1]]);
        from = below;
        counted = all;
    }
    let all = [writes, reads].map(|latencies| latencies.moving.len());
    add(format!(">= {from} ms"), [all[0] - counted[0], all[1] - counted[1]]);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_is_counted_once_and_empty_buckets_are_omitted() {
        let mut writes = Latencies::default();
        let mut reads = Latencies::default();
        for (us, count) in [(10, 5), (999, 1), (1_000, 2), (3_000_000, 1)] {
            writes.moving.record_n(us, count).unwrap();
        }
        reads.moving.record_n(60_000, 4).unwrap();
        // This shares a histogram cell with 50 ms.
        reads.moving.record(49_999).unwrap();
        let lines = lines(&writes, &reads);
        let words: Vec<Vec<&str>> = lines[1..].iter().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(
            words,
            [
                vec!["0", "-", "1", "ms", "6", "0"],
                vec!["1", "-", "2", "ms", "2", "0"],
                vec!["20", "-", "50", "ms", "0", "1"],
                vec!["50", "-", "100", "ms", "0", "4"],
                vec![">=", "1000", "ms", "1", "0"],
            ]
        );
    }
}
