//! Who sees the markers of a revert, and which release can continue whose revert.

use drover_client::ChangesQuery;
use drover_keys::NodeId;

use super::*;
use crate::compat::released_binary;
use crate::upgrade::{OWN_VERSION, cluster_version, replace};

/// Three keys that were overwritten, and the id of their revert.
struct Mistake<'a> {
    site: &'a Site,
    prefix: &'static str,
    to: Timestamp,
    id: Timestamp,
}

impl<'a> Mistake<'a> {
    async fn make(site: &'a Site, prefix: &'static str) -> Self {
        let write = async |value: &'static str| {
            for number in 1..=3 {
                site.client.put(format!("{prefix}{number}"), value).await.unwrap();
            }
            site.client.now().await.unwrap()
        };
        Self { site, prefix, to: write("old").await, id: write("bad").await }
    }

    /// `action` is `resume` or `undo`, and `suffix` narrows the range.
    fn line(&self, action: &str, suffix: &str) -> String {
        let Self { prefix, to, id, .. } = self;
        format!("revert --yes --prefix {prefix}{suffix} --to {to} --until {id} --{action} {id}")
    }

    async fn run(&self, action: &str, suffix: &str) {
        self.site.expect(&self.line(action, suffix), 0, "").await;
    }

    async fn run_released(&self, action: &str, suffix: &str) -> Result<(), String> {
        let mut command = Command::new(released_binary());
        command.args(self.line(action, suffix).split(' '));
        let output = command.env("DROVER_ENDPOINTS", self.site.cluster.endpoints().join(",")).output().await.unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
    }

    async fn values(&self) -> Vec<Bytes> {
        let rows = self.site.rows(None).await.into_iter();
        rows.filter(|row| row.0.starts_with(self.prefix.as_bytes())).map(|row| row.1).collect()
    }

    /// The keys of the changes since the mistake. With one row to a page, a hidden marker leaves its page empty.
    async fn changes(&self) -> Vec<Bytes> {
        let query = ChangesQuery::new(Interval::prefix(self.prefix), self.id, self.site.client.now().await.unwrap());
        let (mut pages, mut keys) = (self.site.client.changes(query.page(1, 0)), Vec::new());
        while let Some(page) = pages.next_page().await.unwrap() {
            keys.extend(page.changes.into_iter().map(|change| change.key));
        }
        keys
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_changes_of_a_revert_are_only_its_writes() {
    let site = Site::start(one_node()).await;
    let mistake = Mistake::make(&site, "k").await;
    mistake.run("resume", "").await;
    assert_eq!(mistake.changes().await, ["k1", "k2", "k3"]);
    mistake.run("undo", "").await;
    assert_eq!(mistake.values().await, ["bad"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn both_releases_undo_a_revert_of_release_0_5_which_is_refused_a_newer_one() {
    let site = Site::start(one_node()).await;
    for (prefix, released_undoes) in [("a", true), ("b", false)] {
        let mistake = Mistake::make(&site, prefix).await;
        mistake.run_released("resume", "1").await.unwrap();
        mistake.run("resume", "").await;
        assert_eq!(mistake.values().await, ["old"; 3]);
        match released_undoes {
            true => mistake.run_released("undo", "").await.unwrap(),
            false => mistake.run("undo", "").await,
        }
        assert_eq!(mistake.values().await, ["bad"; 3]);
    }

    let mistake = Mistake::make(&site, "c").await;
    mistake.run("resume", "1").await;
    for action in ["resume", "undo"] {
        let error = mistake.run_released(action, "").await.unwrap_err();
        assert!(error.contains("with drover 0.6"), "{error}");
    }
    assert_eq!(mistake.values().await, ["old", "bad", "bad"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn release_0_5_undoes_any_revert_from_before_the_cluster_version_rose() {
    let cluster = one_node().prepare().unwrap();
    cluster.node(NodeId(1)).set_binary(Some(released_binary()));
    cluster.start_all(TIMEOUT).await.unwrap();
    let site = Site::of(cluster).await;
    cluster_version(&site.client, "0.5").await;
    site.run(&["compat freeze"]).await;
    let mistake = Mistake::make(&site, "k").await;
    mistake.run("resume", "1").await;
    replace(&site.cluster, NodeId(1), &None).await;
    mistake.run("resume", "2").await;
    site.run(&["compat unfreeze"]).await;
    cluster_version(&site.client, OWN_VERSION).await;
    mistake.run("resume", "").await;
    assert_eq!(mistake.values().await, ["old"; 3]);
    mistake.run_released("undo", "").await.unwrap();
    assert_eq!(mistake.values().await, ["bad"; 3]);
}
