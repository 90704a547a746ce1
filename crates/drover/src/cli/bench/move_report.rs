use std::time::{Duration, SystemTime, UNIX_EPOCH};

use drover_bench::{Anomalies, ClientStats, Latencies, Moved, quantile};
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use super::moves::MEGABYTE;
use crate::cli::Output;
use crate::cli::output::or_mark;

/// Size and duration of the initial load.
#[derive(Debug, Clone, Copy)]
pub struct Loaded {
    /// Bytes of values.
    pub bytes: u64,
    pub took: Duration,
}

/// The results of `drover bench move`.
#[derive(Debug)]
pub struct MoveReport {
    pub loaded: Loaded,
    /// When the idle period after the load ended.
    pub idle_until: SystemTime,
    /// Length of the baseline measurement, in seconds.
    pub baseline_s: u64,
    pub moves: Vec<Moved>,
    /// Per move, the longest write and the longest read that overlap the time the range was fenced, in microseconds.
    pub cutovers: Vec<[Option<u64>; 2]>,
    pub seen: ClientStats,
    /// Missing or wrong rows in the final read-back.
    pub flaws: Anomalies,
    /// How many rows were read back.
    pub rows: u64,
}

fn megabytes_per_second(bytes: u64, took: Duration) -> f64 {
    bytes as f64 / MEGABYTE as f64 / took.as_secs_f64()
}

pub fn ms(us: u64) -> String {
    format!("{:.2}", us as f64 / 1_000.0)
}

impl MoveReport {
    /// Whether no client saw an error and no acknowledged write is missing.
    pub fn is_good(&self) -> bool {
        self.seen.errors == 0 && self.seen.flaws.is_empty() && self.flaws.is_empty()
    }

    /// Describes each problem for the user.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        let errors = self.seen.errors;
        let first = self.seen.first_error.as_ref().map(|first| format!("{errors} requests failed; the first: {first}"));
        let met = self.seen.flaws.described.iter().map(|flaw| format!("a reader found that {flaw}"));
        first.into_iter().chain(met).chain(self.flaws.described.iter().cloned())
    }

    /// Bytes that a move copied. Progress reports may lag, but without a link every row was copied at least once.
    fn copied(&self, moved: &Moved) -> u64 {
        if moved.linked { moved.bytes } else { moved.bytes.max(self.loaded.bytes) }
    }

    /// Counts each value once, as the load rate does. A linked move has no rate.
    fn copy_rate(&self, moved: &Moved) -> Option<f64> {
        (!moved.linked).then(|| megabytes_per_second(self.loaded.bytes, moved.backfill))
    }

    /// The median copy rate of the moves that copied the range.
    fn median_copy_rate(&self) -> Option<f64> {
        let mut rates: Vec<f64> = self.moves.iter().filter_map(|moved| self.copy_rate(moved)).collect();
        rates.sort_unstable_by(f64::total_cmp);
        rates.get(rates.len().saturating_sub(1) / 2).copied()
    }

    fn load_rate(&self) -> f64 {
        megabytes_per_second(self.loaded.bytes, self.loaded.took)
    }

    fn took_ms(&self) -> Vec<u64> {
        let mut took: Vec<u64> = self.moves.iter().map(|moved| millis(moved.took)).collect();
        took.sort_unstable();
        took
    }

    fn kinds(&self) -> [(&'static str, &Latencies); 2] {
        [("write", &self.seen.writes), ("read", &self.seen.reads)]
    }

    /// Each move's longest write (`kind` 0) or read (1) while the range was fenced, in ascending order.
    fn cutovers_us(&self, kind: usize) -> Vec<u64> {
        let mut longest: Vec<u64> = self.cutovers.iter().filter_map(|cutover| cutover[kind]).collect();
        longest.sort_unstable();
        longest
    }

    /// Requests per second before the moves and during them.
    fn per_second(&self, latencies: &Latencies) -> [f64; 2] {
        let moving: f64 = self.moves.iter().map(|moved| moved.took.as_secs_f64()).sum();
        let rate = |count: u64, seconds: f64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
        [rate(latencies.baseline.len(), self.baseline_s as f64), rate(latencies.moving.len(), moving)]
    }

    pub fn print(&self, as_json: bool, params: &Value, output: &mut Output) -> std::io::Result<()> {
        if as_json { output.json(&self.json(params)) } else { self.table(output) }
    }

    fn table(&self, output: &mut Output) -> std::io::Result<()> {
        let mb = |bytes: u64| format!("{:.1}", bytes as f64 / MEGABYTE as f64);
        let size = mb(self.loaded.bytes);
        let took = self.loaded.took.as_secs_f64();
        let rate = self.load_rate();
        output.line(&format!("loaded {size} MB in {took:.1} s, {rate:.1} MB a second"))?;
        output.line("")?;
        let shown = |us: Option<u64>| or_mark("-", us.map(ms));
        let moves = self.moves.iter().enumerate().map(|(n, moved)| {
            vec![
                (n + 1).to_string(),
                moved.source.to_string(),
                moved.target.to_string(),
                millis(moved.took).to_string(),
                mb(self.copied(moved)),
                self.copy_rate(moved).map_or_else(|| "linked".to_owned(), |rate| format!("{rate:.1}")),
                shown(self.seen.writes.pause_us(n)),
                shown(self.cutovers[n][0]),
                shown(self.seen.reads.pause_us(n)),
                shown(self.cutovers[n][1]),
            ]
        });
        let head = [
            "move",
            "from",
            "to",
            "took ms",
            "copied MB",
            "MB a second",
            "longest write ms",
            "while closed",
            "longest read ms",
            "while closed",
        ];
        output.table(&head, moves.collect())?;
        output.line("")?;
        self.table_of_pauses(output)?;
        output.line("")?;
        self.table_of_latencies(output)?;
        output.line("")?;
        if let Some(rate) = self.median_copy_rate() {
            let ratio = rate / self.load_rate();
            output.line(&format!("copied {rate:.1} MB a second, {ratio:.2} times the load rate"))?;
        }
        output.line(&format!(
            "{} acknowledged writes, {} rows read back: {} missing, {} wrong; {} errors",
            self.seen.acknowledged,
            self.rows,
            self.flaws.missing + self.seen.flaws.missing,
            self.flaws.wrong + self.seen.flaws.wrong,
            self.seen.errors
        ))
    }

    fn table_of_pauses(&self, output: &mut Output) -> std::io::Result<()> {
        let row = |kind: &str, when: &str, longest: &[u64]| {
            let at = |share| or_mark("-", quantile(longest, share).map(ms));
            vec![kind.to_owned(), when.to_owned(), longest.len().to_string(), at(0.5), at(0.99), at(1.0)]
        };
        let rows = self.kinds().into_iter().enumerate().flat_map(|(n, (kind, latencies))| {
            [row(kind, "whole move", &latencies.pauses_us()), row(kind, "while closed", &self.cutovers_us(n))]
        });
        output.table(&["longest", "of the", "moves", "p50 ms", "p99 ms", "max ms"], rows.collect())
    }

    fn table_of_latencies(&self, output: &mut Output) -> std::io::Result<()> {
        let line = |kind: &str, when: &str, latencies: &Histogram<u64>, per_second: f64| {
            let at = |quantile| ms(latencies.value_at_quantile(quantile));
            let count = latencies.len().to_string();
            let per_second = format!("{per_second:.0}");
            vec![kind.to_owned(), when.to_owned(), count, per_second, at(0.5), at(0.99), at(0.999), at(1.0)]
        };
        let rows = self.kinds().into_iter().flat_map(|(kind, latencies)| {
            let [before, during] = self.per_second(latencies);
            [line(kind, "before", &latencies.baseline, before), line(kind, "during", &latencies.moving, during)]
        });
        let head = ["request", "when", "count", "per second", "p50 ms", "p99 ms", "p99.9 ms", "max ms"];
        output.table(&head, rows.collect())
    }

    /// The report as a flat object. Only the per-move results are nested.
    fn json(&self, params: &Value) -> Value {
        let mut object = params.as_object().cloned().unwrap_or_default();
        let mut add = |name: &str, value: Value| object.insert(name.to_owned(), value);
        let each: Vec<Value> = self.moves.iter().enumerate().map(|(n, moved)| self.json_move(n, moved)).collect();
        add("each", each.into());
        add("rows", self.rows.into());
        add("load_bytes", self.loaded.bytes.into());
        add("load_ms", millis(self.loaded.took).into());
        add("load_mb_per_second", self.load_rate().into());
        add("idle_until_unix_ms", millis(self.idle_until.duration_since(UNIX_EPOCH).unwrap_or_default()).into());
        add("copy_mb_per_second", self.median_copy_rate().into());
        add("copy_to_load", self.median_copy_rate().map(|rate| rate / self.load_rate()).into());
        let took = self.took_ms();
        add("moves", took.len().into());
        add("total_p50_ms", quantile(&took, 0.5).into());
        add("total_max_ms", quantile(&took, 1.0).into());
        for (n, (kind, latencies)) in self.kinds().into_iter().enumerate() {
            for (what, longest) in [("pause", latencies.pauses_us()), ("handover", self.cutovers_us(n))] {
                for (name, share) in [("p50", 0.5), ("p99", 0.99), ("max", 1.0)] {
                    add(&format!("{kind}_{what}_{name}_us"), quantile(&longest, share).into());
                }
            }
            let per_second = self.per_second(latencies);
            let phases = [("before", &latencies.baseline), ("during", &latencies.moving)];
            for ((when, latencies), per_second) in phases.into_iter().zip(per_second) {
                add(&format!("{kind}_{when}_count"), latencies.len().into());
                add(&format!("{kind}_{when}_per_second"), per_second.into());
                for (name, quantile) in [("p50", 0.5), ("p99", 0.99), ("p999", 0.999), ("max", 1.0)] {
                    add(&format!("{kind}_{when}_{name}_us"), latencies.value_at_quantile(quantile).into());
                }
            }
            let p99 = |latencies: &Histogram<u64>| latencies.value_at_quantile(0.99) as f64;
            let ratio = (!latencies.baseline.is_empty()).then(|| p99(&latencies.moving) / p99(&latencies.baseline));
            add(&format!("{kind}_p99_during_to_before"), ratio.into());
        }
        add("acknowledged", self.seen.acknowledged.into());
        add("missing", (self.flaws.missing + self.seen.flaws.missing).into());
        add("wrong", (self.flaws.wrong + self.seen.flaws.wrong).into());
        add("errors", self.seen.errors.into());
        add("first_error", self.seen.first_error.clone().into());
        Value::Object(object)
    }

    fn json_move(&self, n: usize, moved: &Moved) -> Value {
        let began = moved.began.duration_since(UNIX_EPOCH).unwrap_or_default();
        json!({
            "job": moved.job.0,
            "source": moved.source.0,
            "target": moved.target.0,
            "began_unix_ms": millis(began),
            "took_ms": millis(moved.took),
            "backfill_ms": millis(moved.backfill),
            "bytes_copied": self.copied(moved),
            "linked": moved.linked,
            "fences": moved.fences,
            "write_longest_us": self.seen.writes.pause_us(n),
            "write_handover_us": self.cutovers[n][0],
            "read_longest_us": self.seen.reads.pause_us(n),
            "read_handover_us": self.cutovers[n][1],
        })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use drover_client::{GroupId, JobId};

    use super::*;
    use crate::cli::output::tests::printed;

    fn report() -> MoveReport {
        let moved = |n, bytes, ms| Moved {
            job: JobId(n),
            source: GroupId(2),
            target: GroupId(3),
            began: SystemTime::UNIX_EPOCH,
            took: Duration::from_millis(ms + 50),
            backfill: Duration::from_millis(ms),
            bytes,
            linked: false,
            fences: 1,
            closed: Vec::new(),
        };
        MoveReport {
            loaded: Loaded { bytes: 10 * MEGABYTE, took: Duration::from_millis(200) },
            idle_until: UNIX_EPOCH,
            baseline_s: 10,
            // The first move's last bytes were never reported.
            moves: vec![moved(1, 9 * MEGABYTE, 400), moved(2, 12 * MEGABYTE, 100), moved(3, 12 * MEGABYTE, 200)],
            cutovers: vec![[Some(9_000), None], [Some(3_000), None], [None, None]],
            seen: ClientStats { acknowledged: 7, ..ClientStats::default() },
            flaws: Anomalies::default(),
            rows: 100,
        }
    }

    #[test]
    fn copy_rate_is_the_median_and_counts_each_row_once() {
        let report = report();
        assert_eq!(report.median_copy_rate(), Some(50.0));
        assert_eq!(report.copy_rate(&report.moves[0]), Some(25.0));
        let json = report.json(&json!({ "megabytes": 10 }));
        assert_eq!((&json["megabytes"], &json["copy_to_load"]), (&10.into(), &json!(1.0)));
        assert_eq!((&json["each"][0]["bytes_copied"], &json["total_p50_ms"]), (&10_000_000.into(), &250.into()));
        assert_eq!((&json["write_pause_p99_us"], &json["write_p99_during_to_before"]), (&Value::Null, &Value::Null));
        assert_eq!((&json["write_handover_p50_us"], &json["write_handover_max_us"]), (&3_000.into(), &9_000.into()));
        assert_eq!(
            (&json["each"][0]["write_handover_us"], &json["read_handover_max_us"]),
            (&9_000.into(), &Value::Null)
        );
    }

    #[test]
    fn a_linked_move_has_no_copy_rate() {
        let mut report = report();
        report.moves[1] = Moved { linked: true, bytes: 300, ..report.moves[1].clone() };
        assert_eq!(report.median_copy_rate(), Some(25.0));
        let json = report.json(&Value::Null);
        assert_eq!((&json["each"][1]["linked"], &json["each"][1]["bytes_copied"]), (&true.into(), &300.into()));

        report.moves.iter_mut().for_each(|moved| moved.linked = true);
        assert_eq!(report.json(&Value::Null)["copy_mb_per_second"], Value::Null);
        let text = printed(|output| report.print(false, &Value::Null, output));
        assert!(text.contains("linked") && !text.contains("times the load rate"), "{text}");
    }

    #[test]
    fn an_error_or_missing_write_fails_the_benchmark() {
        let good = report();
        assert!(good.is_good() && good.problems().next().is_none());
        let mut failed = report();
        failed.seen.errors = 2;
        failed.seen.first_error = Some("a write: too late".to_owned());
        assert!(!failed.is_good());
        assert_eq!(failed.problems().collect::<Vec<_>>(), ["2 requests failed; the first: a write: too late"]);
        let mut lost = report();
        lost.flaws = Anomalies { missing: 1, wrong: 0, described: vec!["k has no value".to_owned()] };
        assert!(!lost.is_good());
        let mut stale = report();
        stale.seen.flaws = lost.flaws.clone();
        assert!(!stale.is_good());
        assert_eq!(stale.problems().collect::<Vec<_>>(), ["a reader found that k has no value"]);
    }

    #[test]
    fn tables_show_dashes_for_missing_measurements() {
        let text = printed(|output| report().print(false, &Value::Null, output));
        assert!(text.starts_with("loaded 10.0 MB in 0.2 s, 50.0 MB a second\n"), "{text}");
        assert!(
            text.contains(
                "1     2     3   450      10.0       25.0         -                 9.00          -                -"
            ),
            "{text}"
        );
        assert!(text.contains("copied 50.0 MB a second, 1.00 times the load rate"), "{text}");
        assert!(text.ends_with("7 acknowledged writes, 100 rows read back: 0 missing, 0 wrong; 0 errors\n"), "{text}");
    }
}
