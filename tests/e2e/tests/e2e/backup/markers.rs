//! Who sees the markers of a revert, and which release can continue whose revert.

use drover_client::ChangesQuery;

use super::*;
use crate::compat::released_binary;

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

    async fn run_released(&self, action: &str, suffix: &str) {
        let mut command = Command::new(released_binary());
        command.args(self.line(action, suffix).split(' '));
        let output = command.env("DROVER_ENDPOINTS", self.site.cluster.endpoints().join(",")).output().await.unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
    }

    async fn values(&self) -> Vec<Bytes> {
        let rows = self.site.rows(None).await.into_iter();
        rows.filter(|row| row.0.starts_with(self.prefix.as_bytes())).map(|row| row.1).collect()
    }

    /// The keys of the changes since the mistake. With one row to a page, a hidden marker leaves its page empty.
    async fn changes(&self) -> Vec<Bytes> {
        let query = ChangesQuery::new(Interval::prefix(self.prefix), self.id, self.site.client.now().await.unwrap());
        let mut pages = self.site.client.changes(query.page(1, 0));
        let mut keys = Vec::new();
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
async fn each_release_resumes_and_undoes_a_revert_that_the_other_began() {
    let site = Site::start(one_node()).await;
    for (prefix, released_begins) in [("a", true), ("b", false)] {
        let mistake = Mistake::make(&site, prefix).await;
        let run = async |is_released: bool, action: &str, suffix: &str| match is_released {
            true => mistake.run_released(action, suffix).await,
            false => mistake.run(action, suffix).await,
        };
        run(released_begins, "resume", "1").await;
        run(!released_begins, "resume", "").await;
        assert_eq!(mistake.values().await, ["old"; 3]);
        run(!released_begins, "undo", "").await;
        assert_eq!(mistake.values().await, ["bad"; 3]);
    }
}
