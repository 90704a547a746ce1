//! Each change of keyspaces or routes, in the middle of each kind of long work. The work is whole or fails.

use drover_client::{End, NodeId, Reason, ScanLimits, WatchQuery};
use futures::StreamExt;

use super::*;
use crate::recovery::{apply_and_start, layout, plan};

const ADOPT: &str = "keyspace adopt app --wait --max-pause 60s";
const REFUSE: &str = "keyspace legacy app refuse";
const FORWARD: &str = "keyspace legacy app forward";
const DROP: &str = "keyspace drop app --yes";
/// Route 2 has the keyspace's own rows.
const MOVE: &str = "route split 2 k2 --keyspace app --to-group 2 --wait --max-pause 60s";
const MERGE: &str = "route merge 1 2 --max-pause 60s";

struct Change {
    before: &'static [&'static str],
    command: &'static str,
    /// Whether `default` has the keys under the prefix, before and after.
    forwards: [bool; 2],
}

const CHANGES: [Change; 6] = [
    Change { before: &[ADOPT], command: REFUSE, forwards: [true, false] },
    Change { before: &[], command: ADOPT, forwards: [true, true] },
    Change { before: &[ADOPT, REFUSE], command: FORWARD, forwards: [false, true] },
    Change { before: &[ADOPT, REFUSE], command: DROP, forwards: [false, false] },
    Change { before: &[ADOPT], command: MOVE, forwards: [true, true] },
    Change { before: &[ADOPT], command: MERGE, forwards: [true, true] },
];

const KEY_BYTES: usize = 1_024;
const OUTSIDE: [&[u8]; 6] = [b"a", b"app.\xff", b"app/", b"app0", b"app0\0", b"z"];
/// The longest ones are too long for `default`.
const INSIDE: [&[u8]; 5] = [b"\0", &[0; KEY_BYTES], b"k1", b"k2", &[0xff; KEY_BYTES]];
const RANGES: [(&str, &str); 7] =
    [("", "zz"), ("", "app/"), ("", "app/\0"), ("", "app/\0\0"), ("", "app0"), ("app/", "zz"), ("app/\0", "app1")];
const RESTORE: &str = "restore REPO/chain --keyspace app --prefix k --to-prefix r";

/// Scans of one row per page, in both directions.
fn scans() -> impl Iterator<Item = ScanQuery> {
    RANGES.into_iter().flat_map(|(start, end)| {
        let range = Interval::new(start, End::Key(end.into())).unwrap();
        let page = ScanLimits { rows: 1, bytes: 0 };
        [false, true].map(|reverse| ScanQuery { reverse, page, ..ScanQuery::new(range.clone()) })
    })
}

fn expected_keys(scan: &ScanQuery, forwards: bool) -> Vec<Bytes> {
    let inside = INSIDE.iter().filter(|_| forwards).map(|key| [b"app/", *key].concat().into());
    let mut keys: Vec<_> = inside.chain(OUTSIDE.map(Bytes::from)).filter(|key| scan.interval.contains(key)).collect();
    keys.sort_by(|a, b| if scan.reverse { b.cmp(a) } else { a.cmp(b) });
    keys
}

impl Site {
    /// Starts a backup or a restore, and kills it before its first row. Returns the id of a backup.
    pub(super) async fn interrupt(&self, line: &str, repository: &str) -> String {
        let mut child = self.command(&format!("{line} --max-rate 1")).kill_on_drop(true).spawn().unwrap();
        let has_begun = async || {
            let listed = self.command(&format!("backup list {repository}")).output().await.unwrap();
            let listed = String::from_utf8(listed.stdout).unwrap();
            let job = listed.lines().find(|line| line.contains("unfinished"));
            job.and_then(|job| Some(job.split_whitespace().next()?.to_owned())).ok_or(listed.clone())
        };
        let id = eventually(line, has_begun).await;
        child.kill().await.unwrap();
        id
    }

    async fn succeeds(&self, line: &str) -> Result<(), String> {
        let output = self.command(line).output().await.unwrap();
        output.status.success().then_some(()).ok_or_else(|| String::from_utf8(output.stderr).unwrap())
    }

    async fn wait_for_schedule(&self) {
        let now = self.client.now().await.unwrap();
        let has_passed = async || {
            let output = self.command("backup show REPO/schedule --json").output().await.unwrap();
            let shown: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            shown["at"].as_str().filter(|at| at.parse::<Timestamp>().unwrap() > now).map(drop).ok_or(shown.clone())
        };
        eventually("a scheduled backup", has_passed).await;
    }

    /// What a new cluster holds after it has restored `repository`.
    async fn restored(&self, repository: &str) -> Vec<String> {
        let now = self.client.now().await.unwrap();
        let target = Site { repository: self.repository.clone(), ..Site::start(one_node()).await };
        target.wait_past(now).await;
        target.run(&[&format!("restore {repository}")]).await;
        target.keyspaces().await
    }
}

impl Change {
    async fn check(&self) {
        let mut site = self.start().await;
        let line = "backup schedule REPO/schedule --every 1s --full-every 2s";
        let mut schedule = site.command(line).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
        site.wait_for_schedule().await;
        site.run(&["backup create REPO/chain"]).await;
        let old = site.keyspaces().await;
        let backup = site.interrupt("backup create REPO/half", "REPO/half").await;
        site.interrupt(RESTORE, "REPO/chain").await;

        self.run_during_scans_and_watches(&site).await;

        let restored = site.succeeds(&format!("{RESTORE} --resume")).await;
        assert_eq!(restored.is_ok(), self.command != DROP, "{restored:?}");
        if restored.is_ok() {
            site.run(&["get r1 --keyspace app", "get r2 --keyspace app"]).await;
        }
        match site.succeeds(&format!("backup create REPO/half --resume {backup}")).await {
            Ok(()) => assert_eq!(site.restored("REPO/half").await, old),
            Err(error) => assert!(self.changes_default() || self.command == DROP, "{error}"),
        }
        let new = site.keyspaces().await;
        match site.succeeds("backup create REPO/chain --incremental").await {
            Ok(()) => assert_eq!(site.restored("REPO/chain").await, new),
            Err(error) => assert!(self.changes_default() && error.contains("full backup"), "{error}"),
        }
        site.wait_for_schedule().await;
        schedule.kill().await.unwrap();
        assert_eq!(site.restored("REPO/schedule").await, new);

        for group in site.cluster.groups() {
            site.cluster.wait_caught_up(group, TIMEOUT).await.unwrap();
        }
        site.cluster.kill_all().unwrap();
        apply_and_start(&site.cluster, &plan(&site.cluster, &[1]).await).await;
        site.client = site.cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
        assert_eq!(site.keyspaces().await, new);
    }

    fn changes_default(&self) -> bool {
        self.forwards[0] != self.forwards[1]
    }

    async fn start(&self) -> Site {
        let site = Site::start(layout([&[1, 2, 3]; 3]).set("limits.key_bytes", KEY_BYTES as i64)).await;
        site.run(&["keyspace create app --from-prefix app/"]).await;
        let app = site.client.keyspace("app").await.unwrap();
        for (client, key) in OUTSIDE.map(|key| (&site.client, key)).into_iter().chain(INSIDE.map(|key| (&app, key))) {
            client.put(key, "v".repeat(200)).await.unwrap();
        }
        site.run(self.before).await;
        site
    }

    async fn run_during_scans_and_watches(&self, site: &Site) {
        let keys = |scan| site.client.scan(scan).into_stream().map_ok(|row| row.key).boxed();
        let mut open = Vec::new();
        for scan in scans() {
            let mut rest = keys(scan.clone());
            open.push((scan, rest.try_next().await.unwrap().unwrap(), rest));
        }
        let app = site.client.keyspace("app").await.unwrap();
        let mut watches = Vec::new();
        for (client, key, ends) in [(&site.client, "app/", self.changes_default()), (&app, "\0", self.command == DROP)]
        {
            watches.push((client.watch(WatchQuery::new(Interval::all())).await.unwrap(), client, key, ends));
        }

        site.run(&[self.command]).await;
        if self.command == DROP {
            let is_gone = async || site.client.keyspace_status("app", false).await.err().ok_or("not yet");
            eventually("the drop", is_gone).await;
        }

        for (scan, first, rest) in open {
            match rest.try_collect().await {
                Ok(rest) => {
                    assert_eq!([vec![first], rest].concat(), expected_keys(&scan, self.forwards[0]), "{scan:?}")
                }
                Err(error) => assert!(self.changes_default() && error.reason == Reason::SnapshotTooOld, "{error}"),
            }
            assert_eq!(keys(scan.clone()).try_collect().await, Ok(expected_keys(&scan, self.forwards[1])), "{scan:?}");
        }
        for (mut watch, client, key, ends) in watches {
            if !ends {
                client.put(key, "new").await.unwrap();
            }
            let next = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().map_err(|error| error.reason);
            let expected = if ends { Err(Reason::FailedPrecondition) } else { Ok(vec![Bytes::from(key)]) };
            assert_eq!(next.map(|batch| batch.events.into_iter().map(|event| event.key).collect()), expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn work_is_whole_or_fails_when_a_prefix_is_refused() {
    CHANGES[0].check().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn work_is_whole_or_fails_during_every_other_change() {
    for change in &CHANGES[1..] {
        eprintln!("checking `drover {}`", change.command);
        change.check().await;
    }
}
