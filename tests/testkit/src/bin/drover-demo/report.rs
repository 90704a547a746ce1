use std::fmt;
use std::time::Duration;

use drover_testkit::ledger::Audit;
use drover_testkit::load::LoadReport;
use drover_types::{GroupId, NodeId};

use crate::growth::Growth;
use crate::histogram;
use crate::moving::MoveOutcome;

/// The results of the demo.
pub struct Report {
    /// Records in the data set.
    pub records: usize,
    /// Throughput and latency of the load.
    pub load: LoadReport,
    /// Counts of acknowledged, refused and unknown writes.
    pub tally: (usize, usize, usize),
    /// The group whose leader was killed, and that leader.
    pub killed: (GroupId, NodeId),
    /// How long the group acknowledged no writes.
    pub outage: Option<Duration>,
    /// The node that served the verification scan, and the scan's duration.
    pub read: (NodeId, Duration),
    /// The ledger audit after the load.
    pub audit: Audit,
    /// The results of the move.
    pub moved: MoveOutcome,
    /// What the fourth node took over.
    pub growth: Growth,
    /// The ledger audit after the move and the join.
    pub audit_after_move: Audit,
    /// For each group: whether the digests of all replicas are equal, and over how many rows.
    pub digests: Vec<(GroupId, bool, u64)>,
}

impl Report {
    /// Whether every check passed.
    pub fn passed(&self) -> bool {
        let (acknowledged, refused, unknown) = self.tally;
        // The client retries, so killing a leader must not fail any write.
        let all_written = acknowledged == self.records && refused == 0 && unknown == 0;
        let loaded = all_written && self.audit.is_clean() && self.outage.is_some();
        let moved = self.moved.seen.errors == 0
            && self.moved.seen.flaws.is_empty()
            && self.moved.flaws.is_empty()
            && self.audit_after_move.is_clean();
        loaded && moved && self.digests.iter().all(|(_, equal, _)| *equal)
    }
}

fn ms(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1000.0)
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

impl Report {
    fn write_move(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MoveOutcome { moved, page_bytes, killed, killed_after_bytes, seen, flaws } = &self.moved;
        let bytes = moved.bytes.max(*page_bytes);
        writeln!(
            f,
            "range moved    {} from group {} to group {} in {:.1} s, {:.1} MB/s",
            megabytes(bytes),
            moved.source,
            moved.target,
            moved.took.as_secs_f64(),
            bytes as f64 / 1e6 / moved.took.as_secs_f64(),
        )?;
        let after = megabytes(*killed_after_bytes);
        writeln!(f, "leader killed  node {killed} (driving the move) after {after} were copied")?;
        let writes = seen.writes.moving.len();
        let reads = seen.reads.moving.len();
        writeln!(f, "during move    8 clients: {writes} writes, {reads} reads, {} errors", seen.errors)?;
        if let Some(error) = &seen.first_error {
            writeln!(f, "first error    {error}")?;
        }
        let longest = |pause: Option<u64>| pause.map_or("unknown".to_owned(), |us| ms(Duration::from_micros(us)));
        let write = seen.writes.pause_us(0);
        let read = seen.reads.pause_us(0);
        writeln!(f, "max latency    write {}, read {}", longest(write), longest(read))?;
        for line in histogram::lines(&seen.writes, &seen.reads) {
            writeln!(f, "{line}")?;
        }
        let missing = flaws.missing + seen.flaws.missing;
        let wrong = flaws.wrong + seen.flaws.wrong;
        writeln!(
            f,
            "verified       {} client writes to the moved range: {missing} missing, {wrong} wrong",
            seen.acknowledged
        )?;
        for flaw in seen.flaws.described.iter().chain(&flaws.described) {
            writeln!(f, "               {flaw}")?;
        }
        writeln!(f, "{}", self.growth)?;
        writeln!(f, "verified       records through node {}: {}", self.growth.node, self.audit_after_move)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (acknowledged, refused, unknown) = self.tally;
        let (group, node) = self.killed;
        let latency = |percentile| ms(self.load.latency(percentile));
        writeln!(f, "loaded         {} records, {refused} refused, {unknown} with unknown outcome", acknowledged)?;
        writeln!(
            f,
            "throughput     {:.0} writes/s over {:.1} s",
            self.load.per_second(),
            self.load.took.as_secs_f64()
        )?;
        writeln!(f, "latency        p50 {}  p99 {}  p99.9 {}", latency(50.0), latency(99.0), latency(99.9))?;
        let outage = self.outage.map_or("no write was acknowledged after the kill".to_owned(), |outage| {
            format!("writes to the group paused for {}", ms(outage))
        });
        writeln!(f, "leader killed  node {node} (leader of group {group}): {outage}")?;
        writeln!(
            f,
            "verified       records through node {} in {:.1} s: {}",
            self.read.0,
            self.read.1.as_secs_f64(),
            self.audit
        )?;
        self.write_move(f)?;
        for (group, equal, rows) in &self.digests {
            let verdict = if *equal { "replicas identical" } else { "REPLICAS DIFFER" };
            writeln!(f, "group {group}        {verdict}, {rows} rows")?;
        }
        write!(f, "result         {}", if self.passed() { "PASSED: no data lost or corrupted" } else { "FAILED" })
    }
}
