//! `drover etcd export` into a real etcd.

use std::process::Stdio;

use bytes::Bytes;
use drover_etcdtypes::{Client, pb};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Port, TIMEOUT};
use drover_testkit::etcd::ReferenceEtcd;
use drover_testkit::wait::wait_until;
use drover_tls::Dialer;
use rustix::process::Signal;
use tokio::process::{Child, Command};

use super::import::{assert_ends, signal};
use super::restore::{all, assert_continues_after, attached_keys, delete, grant, put_leased, revision};
use super::{Etcd, dial, put, range};
use crate::cli::Cli;
use crate::port::with_all_ports;
use crate::upgrade::mixed::{self, NEW, OLD};

pub struct Target<'a> {
    drover: &'a Etcd,
    pub reference: ReferenceEtcd,
    pub client: Client,
}

impl<'a> Target<'a> {
    async fn start(drover: &'a Etcd, urls: &[&str], flags: &str) -> Self {
        let flags = format!("--unsafe-no-fsync --heartbeat-interval 10 --election-timeout 100 {flags}");
        let reference = ReferenceEtcd::start_also_at(urls, &Vec::from_iter(flags.split_whitespace())).await.unwrap();
        Self { drover, client: dial(&Dialer::default(), &reference.address()), reference }
    }

    /// Follows the manual: restores a new etcd with the options that the export names when it refuses that one.
    pub async fn prepare(drover: &'a Etcd, urls: &[&str], flags: &str) -> Self {
        let new = Self::start(drover, &[], "").await;
        let dir = drover.cluster.dir().display();
        let refusal = new.assert_export("", 4, "has not compacted").await;
        let restore = refusal.split('`').nth(1).unwrap().strip_prefix("etcdutl ").unwrap();
        new.etcdctl(&format!("snapshot save {dir}/empty.db")).await;
        new.etcdctl(&format!("{restore} {dir}/empty.db --data-dir {dir}/restored")).await;
        Self::start(drover, urls, &format!("--data-dir {dir}/restored {flags}")).await
    }

    async fn etcdctl(&self, line: &str) {
        etcdctl(&self.reference.address(), line).await;
    }

    fn line(&self, quiet: &str) -> String {
        let url = self.reference.address();
        let from = self.drover.address(1);
        format!("etcd export {url} --from {from} --timeout 60s --quiet-for {quiet}")
    }

    /// Returns all that it printed.
    pub async fn assert_export(&self, flags: &str, code: i32, part: &str) -> String {
        let result = Cli::of(&self.drover.cluster).run(&format!("{} {flags}", self.line("1ms"))).await;
        let printed = result.out + &result.err;
        assert!(result.code == code && printed.contains(part), "{flags}: {} {printed}", result.code);
        printed
    }

    /// Empties etcd as the errors advise, starts an export, and returns once that has copied the key `first`.
    async fn start_export(&self, quiet: &str) -> Child {
        self.etcdctl("del  --from-key").await;
        let mut command = Cli::of(&self.drover.cluster).command(&self.line(quiet));
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let copied = async || self.client.call(range("first")).await.unwrap().kvs.pop().ok_or("none");
        wait_until("the first key", 5 * TIMEOUT, copied).await.unwrap();
        child
    }

    async fn assert_exported(&self) {
        let source = self.drover.client(1);
        assert!(by_creation(&self.client).await == by_creation(&source).await, "the keys differ");
        assert_continues_after(&self.client, revision(&source).await).await;
    }
}

/// Two spaces in `line` enclose an empty argument.
async fn etcdctl(address: &str, line: &str) {
    let mut etcdctl = Command::from(crate::programs::program("etcdctl"));
    etcdctl.args(["--command-timeout=60s", "--endpoints", address]).args(line.split(' '));
    let output = etcdctl.kill_on_drop(true).output().await.unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

async fn by_creation(client: &Client) -> Vec<(Bytes, Bytes, i64)> {
    let mut kvs = all(client).await;
    kvs.sort_by_key(|kv| kv.create_revision);
    kvs.into_iter().map(|kv| (kv.key, kv.value, kv.lease)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_keeps_leases_and_the_order_of_creation_and_continues_above_drovers_revisions() {
    let drover = Etcd::single().await;
    let source = drover.client(1);
    let target = Target::prepare(&drover, &[], "").await;
    for id in 1..=3 {
        grant(&source, id, 3_600 * id).await;
    }
    // The holder of this lock has the highest key, and the latest change.
    for (key, lease) in [("lock/2", 2), ("\0", 0), ("lock/1", 1), ("lock/2", 2)] {
        put_leased(&source, key, lease).await;
    }
    for n in 0..20 {
        source.call(put(format!("k{n}"), "v".repeat(10_000 * n))).await.unwrap();
    }
    source.call(put("huge", vec![0; 1_600_000])).await.unwrap();
    target.assert_export("", 4, "nothing was changed: etcd refuses the key huge").await;
    delete(&source, "huge").await;
    target.assert_export("", 0, "verified 23 keys and 3 leases").await;
    target.assert_export("", 4, "is not empty").await;
    target.assert_exported().await;
    for id in 1..=3 {
        assert_eq!(attached_keys(&target.client, id).await, attached_keys(&source, id).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_fails_for_a_write_to_either_side_but_not_for_a_lease_that_ends() {
    let drover = Etcd::single().await;
    let source = drover.client(1);
    let target = Target::prepare(&drover, &[], "").await;
    grant(&source, 1, 3_600).await;
    for key in ["first", "second"] {
        put_leased(&source, key, 1).await;
    }
    for (address, line, why) in [
        (drover.address(1), "put first again", "which changed the key first"),
        (drover.address(1), "del second", "which changed the key second"),
        (drover.address(1), "lease grant 3600", "which changed the lease"),
        (target.reference.address(), "put first other", "the key first differs"),
        (target.reference.address(), "put own v", "the number of keys differs"),
    ] {
        let export = target.start_export("4s").await;
        signal(&export, Signal::STOP);
        etcdctl(&address, line).await;
        signal(&export, Signal::CONT);
        assert_ends(export, 1, why).await;
    }
    let export = target.start_export("1h").await;
    signal(&export, Signal::INT);
    assert_ends(export, 3, "start no client on etcd").await;
    target.assert_export("", 4, "is not empty").await;

    // The export outlasts both TTLs, and a client renews only one of them.
    for (key, lease) in [("expires", 2), ("renewed", 3)] {
        grant(&source, lease, 6).await;
        put_leased(&source, key, lease).await;
    }
    let address = drover.address(1);
    tokio::select! {
        () = async { assert_ends(target.start_export("15s").await, 0, "").await } => {}
        () = etcdctl(&address, "lease keep-alive 3") => panic!("the lease ended"),
    }
    assert_eq!(attached_keys(&target.client, 2).await, None);
    assert_eq!(attached_keys(&target.client, 3).await, Some((6, vec!["renewed".into()])));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_authenticates_to_both_sides_and_refuses_a_user_who_cannot_read_all_keys() {
    let drover = Etcd::start(Cluster::builder().nodes(1).with_tls()).await;
    let port = Port::take().unwrap();
    let dir = drover.cluster.certs_dir().unwrap().display();
    let url = format!("https://{}", port.address());
    let tls = format!("--cert-file {dir}/node.crt --key-file {dir}/node.key --trusted-ca-file {dir}/ca.crt");
    let target = Target::prepare(&drover, &[&url], &format!("{tls} --client-cert-auth --bcrypt-cost 4")).await;
    let cli = Cli::of(&drover.cluster);
    grant(&drover.client(1), 1, 3_600).await;
    for (user, prefix) in [("some", "s"), ("all", "")] {
        put_leased(&drover.client(1), user, 1).await;
        cli.text(&format!("role create {user} --keyspace etcd --read={prefix}")).await;
        cli.text(&format!("user create {user} --role {user}")).await;
        std::fs::write(format!("{dir}/{user}"), cli.run(&format!("token create {user}")).await.out).unwrap();
    }
    std::fs::write(format!("{dir}/password"), "secret\n").unwrap();
    target.etcdctl("user add root:secret").await;
    target.etcdctl("auth enable").await;

    let login = format!("--etcd-user root --etcd-password-file {dir}/password --token-file {dir}");
    target.assert_export("", 4, "--etcd-* options").await;
    target.assert_export(&format!("{login}/some"), 4, "permission denied").await;
    target.assert_export(&format!("{login}/all"), 0, "verified 2 keys and 1 leases").await;
    target.etcdctl("del  --from-key --user root:secret").await;
    let files =
        format!("--etcd-cacert {dir}/ca.crt --etcd-cert {dir}/client.root.crt --etcd-key {dir}/client.root.key");
    let from = drover.address(1);
    let line = |url: &str| format!("etcd export {url} --from {from} {files} --timeout 60s --quiet-for 1ms");
    let wrong = cli.run(&line(&from)).await;
    assert!(wrong.code == 4 && wrong.err.contains("the URL must not"), "{}", wrong.err);
    assert_eq!(cli.json(&line(&url)).await["keys"], 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_copies_20_000_keys_and_values_of_200_kb_during_moves() {
    let drover = Etcd::single().await;
    let source = drover.client(1);
    let target = Target::prepare(&drover, &[], "").await;
    put_leased(&source, "first", 0).await;
    for lease in 1..=200 {
        grant(&source, lease, 3_600).await;
        let success = (0..100).map(|n| {
            let value = format!("{lease:4}").repeat(if n == 99 { 50_000 } else { 50 });
            let put = pb::PutRequest { lease, ..put(format!("k{n}/{lease}"), value) };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        });
        source.call(pb::TxnRequest { success: success.collect(), ..Default::default() }).await.unwrap();
    }
    let export = target.start_export("1ms").await;
    let churn = drover.churn().await.start(&["k1", "k5"]);
    churn.wait_moves(2).await;
    churn.finish().await;
    assert_ends(export, 0, "").await;
    target.assert_exported().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_reads_from_the_last_release_and_notices_a_write_whichever_release_leads() {
    let drover = Etcd::of(mixed::start(with_all_ports(Cluster::builder()).data_groups(1)).await.0);
    let source = drover.client(OLD.0);
    let target = Target::prepare(&drover, &[], "").await;
    grant(&source, 1, 3_600).await;
    put_leased(&source, "first", 1).await;
    target.assert_export("", 0, "verified 1 key").await;
    target.assert_exported().await;
    assert_eq!(attached_keys(&target.client, 1).await, attached_keys(&source, 1).await);
    for leader in [OLD, NEW] {
        drover.cluster.lead_all(leader).await.unwrap();
        let export = target.start_export("4s").await;
        signal(&export, Signal::STOP);
        source.call(put("late", "")).await.unwrap();
        signal(&export, Signal::CONT);
        assert_ends(export, 1, "which changed the key late").await;
    }
}
