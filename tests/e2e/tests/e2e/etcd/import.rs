//! `drover etcd import` from a real etcd.

use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use drover_ca::{Authority, Existing, Holder, valid_for};
use drover_etcdtypes::{Client, pb};
use drover_testkit::cluster::{Port, TIMEOUT};
use drover_testkit::etcd::ReferenceEtcd;
use drover_testkit::terminal::Terminal;
use drover_tls::Dialer;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::restore::{all, assert_continues_after, attached_keys, delete, grant, put_leased, revision};
use super::{Etcd, dial, put, range};
use crate::cli::Cli;

struct Setup {
    reference: ReferenceEtcd,
    source: Client,
    drover: Etcd,
    cli: Cli,
}

impl Setup {
    async fn start(urls: &[&str], flags: &[&str]) -> Self {
        let flags = [flags, &["--unsafe-no-fsync"]].concat();
        let (reference, drover) = tokio::join!(ReferenceEtcd::start_also_at(urls, &flags), Etcd::single());
        let reference = reference.unwrap();
        Self {
            source: dial(&Dialer::default(), &reference.address()),
            reference,
            cli: Cli::of(&drover.cluster),
            drover,
        }
    }

    fn line(&self, flags: &str) -> String {
        format!("etcd import {} --timeout 60s {flags}", self.reference.address())
    }

    /// Starts an import that waits for [`Setup::confirm`], and returns after its copy.
    async fn follow(&self, quiet: &str) -> Child {
        let flags = format!("--quiet-for {quiet} --cut-over-when {}/stopped", self.drover.cluster.dir().display());
        let mut command = self.cli.command(&self.line(&flags));
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(child.stdout.as_mut().unwrap()).lines().next_line().await.unwrap();
        assert!(line.is_some_and(|line| line.starts_with("following")), "{:?}", child.wait_with_output().await);
        child
    }

    fn confirm(&self) {
        std::fs::write(self.drover.cluster.dir().join("stopped"), "").unwrap();
    }

    /// Writes to etcd for as long as `work` runs.
    async fn under_writes<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        for n in 0u32.. {
            put_leased(&self.source, format!("k{}", n * 7 % 150), 0).await;
            delete(&self.source, format!("k{}", n * 11 % 150)).await;
            if let Ok(done) = tokio::time::timeout(Duration::from_millis(10), &mut work).await {
                return done;
            }
        }
        unreachable!("the work ends first")
    }

    async fn assert_fails(&self, line: &str, code: i32, why: &str) {
        let result = self.cli.run(line).await;
        assert!(result.code == code && result.err.contains(why), "{line}: {} {}", result.code, result.err);
    }

    async fn assert_imported(&self) {
        self.drover.wait_serving().await;
        assert!(all(&self.drover.client(1)).await == all(&self.source).await, "the keys differ");
        assert_continues_after(&self.drover.client(1), revision(&self.source).await).await;
    }
}

pub fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_raw(child.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
}

pub async fn assert_ends(child: Child, code: i32, why: &str) {
    let output = child.wait_with_output().await.unwrap();
    assert!(output.status.code() == Some(code) && String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_follows_writes_and_a_compaction_and_keeps_revisions_and_leases() {
    let setup = Setup::start(&[], &[]).await;
    let source = &setup.source;
    let drover = setup.drover.client(1);
    for id in [1, -2] {
        grant(source, id, 3_600).await;
    }
    for key in (0..150).map(|n| format!("k{n}")).chain(["\0", "\0\0i", "moved", "stale"].map(String::from)) {
        put_leased(source, key, 1).await;
    }
    // The first run has opened no watch yet, so it misses these changes.
    let mut first = setup.follow("1ms").await;
    signal(&first, Signal::STOP);
    delete(source, "stale").await;
    put_leased(source, "new", 0).await;
    source.call(pb::CompactionRequest { revision: revision(source).await, physical: true }).await.unwrap();
    signal(&first, Signal::CONT);
    let warning = BufReader::new(first.stderr.as_mut().unwrap()).lines().next_line().await.unwrap().unwrap();
    assert!(warning.contains("compacted"), "{warning}");

    let second = setup.under_writes(setup.follow("1ms")).await;
    setup.under_writes(assert_ends(first, 4, "a later import has taken over")).await;
    drover.call(range("new")).await.unwrap_err();
    put_leased(source, "moved", -2).await;
    setup.confirm();
    assert_ends(second, 0, "").await;
    setup.assert_imported().await;
    for id in [1, -2] {
        assert_eq!(attached_keys(&drover, id).await, attached_keys(source, id).await);
    }
    setup.assert_fails(&setup.line("--cut-over"), 4, "has a complete import").await;
    drover.call(pb::LeaseRevokeRequest { id: -2 }).await.unwrap();
    assert_eq!(drover.call(range("moved")).await.unwrap().count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_stops_says_why_and_stays_closed_until_a_rerun_completes_it() {
    let setup = Setup::start(&[], &[]).await;
    let source = &setup.source;
    let now = setup.line("--cut-over --quiet-for 1ms");
    setup.assert_fails(&setup.line(""), 2, "--cut-over-when").await;
    setup.assert_fails(&format!("{now} --keyspace default"), 4, "does not serve etcd").await;
    setup.drover.client(1).call(put("own", "v")).await.unwrap();
    setup.assert_fails(&now, 4, "is not empty").await;
    delete(&setup.drover.client(1), "own").await;
    // The row that records a compaction is no data.
    let revision = super::restore::revision(&setup.drover.client(1)).await;
    setup.drover.client(1).call(pb::CompactionRequest { revision, physical: false }).await.unwrap();

    for key in ["a".to_owned(), "long".repeat(2_000), "z".to_owned()] {
        put_leased(source, key, 0).await;
    }
    setup.assert_fails(&now, 4, "(8000 bytes)").await;
    delete(source, "long".repeat(2_000)).await;
    let interrupted = setup.follow("1ms").await;
    signal(&interrupted, Signal::INT);
    assert_ends(interrupted, 3, "repeat the command").await;
    setup.assert_fails("keyspace attach etcd", 4, "has not finished").await;
    setup.under_writes(setup.assert_fails(&setup.line("--cut-over --quiet-for 1h"), 1, "still has a writer")).await;

    let disturbed = setup.follow("1ms").await;
    setup.drover.native().await.put("z", "native").await.unwrap();
    setup.confirm();
    assert_ends(disturbed, 1, "the key z differs").await;
    setup.drover.client(1).call(range("a")).await.unwrap_err();

    delete(source, "a").await;
    let mut terminal = Terminal::start(setup.cli.command(&setup.line("--quiet-for 1ms")).into_std()).unwrap();
    terminal.wait_for("type yes", TIMEOUT).unwrap();
    terminal.press("yes\n").unwrap();
    terminal.wait_for("imported and verified", TIMEOUT).unwrap();
    assert!(terminal.end().unwrap().0.success());
    setup.assert_imported().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_authenticates_with_a_certificate_or_a_password() {
    let dir = tempfile::tempdir().unwrap();
    let port = Port::take().unwrap();
    let authority = Authority::new(dir.path(), None);
    let validity = valid_for(Duration::from_secs(86_400));
    authority.create(validity).unwrap();
    for holder in [Holder::node(&["127.0.0.1"]), Holder::user("root")] {
        authority.issue(&holder.unwrap(), validity, Existing::Refuse).unwrap();
    }
    std::fs::write(dir.path().join("password"), "secret\n").unwrap();
    let dir = dir.path().display();
    let url = format!("https://{}", port.address());
    let flags = format!(
        "--cert-file {dir}/node.crt --key-file {dir}/node.key --trusted-ca-file {dir}/ca.crt --client-cert-auth \
         --bcrypt-cost 4"
    );
    let setup = Setup::start(&[&url], &flags.split(' ').collect::<Vec<_>>()).await;
    grant(&setup.source, 1, 3_600).await;
    put_leased(&setup.source, "k", 1).await;
    for line in ["user add root:secret", "auth enable"] {
        let mut etcdctl = Command::from(crate::programs::program("etcdctl"));
        etcdctl.args(["--command-timeout=60s", "--endpoints", &setup.reference.address()]).args(line.split(' '));
        assert!(etcdctl.output().await.unwrap().status.success(), "{line}");
    }

    let tls = format!("etcd import {url} --timeout 60s --cut-over --quiet-for 1ms --etcd-cacert {dir}/ca.crt");
    let login = setup.line(&format!("--cut-over --quiet-for 1ms --etcd-password-file {dir}/password --etcd-user"));
    setup.assert_fails(&tls, 4, "nothing was changed").await;
    setup.assert_fails(&tls.replace("ca.crt", "client.root.crt"), 4, "invalid peer certificate").await;
    setup.assert_fails(&format!("{login} other"), 4, "authentication failed").await;
    let certificate = format!("{tls} --etcd-cert {dir}/client.root.crt --etcd-key {dir}/client.root.key");
    for line in [certificate, format!("{login} root --keyspace second")] {
        let imported = setup.cli.json(&line).await;
        assert_eq!(["keys", "leases", "revision"].map(|name| imported[name].clone()), [1, 1, 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_import_copes_with_large_values_moves_and_leases_that_expire_during_the_cut_over() {
    let setup = Setup::start(&[], &[]).await;
    let source = &setup.source;
    let large = Bytes::from(vec![7; 1 << 20]);
    // The pages have grown on the small keys when they reach the large ones.
    for n in 0..240 {
        put_leased(source, format!("a{n}"), 0).await;
    }
    for n in 0..80 {
        source.call(put(format!("large{n}"), large.clone())).await.unwrap();
    }
    let import = setup.follow("15s").await;
    // One revision that takes several fragments.
    for n in 0..1_200 {
        put_leased(source, format!("long{n:04000}"), 0).await;
    }
    source.call(pb::DeleteRangeRequest { key: "large2".into(), range_end: "m".into(), prev_kv: false }).await.unwrap();
    let churn = setup.drover.churn().await.start(&["k1", "k5"]);
    setup.under_writes(churn.wait_moves(2)).await;
    grant(source, 1, 7).await;
    put_leased(source, "expires", 1).await;
    setup.confirm();
    assert_ends(import, 0, "").await;
    churn.finish().await;
    setup.assert_imported().await;
    assert_eq!(attached_keys(&setup.drover.client(1), 1).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_from_the_clusters_own_port_is_refused_and_leaves_it_open() {
    let drover = Etcd::single().await;
    let result =
        Cli::of(&drover.cluster).run(&format!("etcd import {} --timeout 60s --cut-over", drover.address(1))).await;
    assert!(result.code != 0 && result.err.contains("own etcd port"), "{}", result.err);
    drover.client(1).call(put("a", "v")).await.unwrap();
}
