//! Makes the planner join groups and gather routes, which hold the data of the workloads `set` and `bank`.

use anyhow::{Context, Result, bail};
use drover_client::{End, GroupId, Interval, MoveRequest, MoveWhat, Route, RouteId};
use futures::future::join_all;
use tokio::time::sleep;

use super::{ACTOR, LONGEST_PAUSE, Loops, POLL_INTERVAL, STAGE_TIMEOUT, Work, policy};
use crate::cluster::Cluster;

/// Keys just below and above the accounts, which are on two routes.
const TIED: [&str; 2] = ["bank.tie", "bank0tie"];
/// A key of a route between two initial bounds. No merge moves it, so only a join empties its group.
const UNTIED: &str = "set/k";
/// The clients that write [`TIED`]. They outlast the workloads, so a run in overtime still gathers.
const WRITERS: usize = 2;

impl Loops<'_> {
    pub(super) async fn gather_ranges(&self) {
        let client = &self.nemesis.client;
        loop {
            self.stage("split", Work::Split, policy::set(client, policy::SPLIT_BY_SIZE)).await;
            let occupy = async {
                let is_new = |group, _| !Cluster::groups().contains(&group);
                let placed = self.place(UNTIED, is_new).await;
                policy::set(client, policy::MERGE).await.and(placed)
            };
            self.stage("join", Work::Join, occupy).await;
            let part = self.place(TIED[1], |group, first| group != first);
            tokio::select! {
                () = self.stage("gather", Work::Gather, part) => {}
                _ = join_all((0..WRITERS).map(|writer| self.tie(writer))) => {}
            }
        }
    }

    async fn tie(&self, writer: usize) {
        loop {
            let txn = self.nemesis.client.begin();
            for key in TIED {
                txn.put(format!("{key}{writer}"), "tied");
            }
            // The other faults fail some commits. No checker reads these keys.
            let pause = if txn.commit().await.is_ok() { POLL_INTERVAL / 10 } else { POLL_INTERVAL };
            sleep(pause).await;
        }
    }

    /// Moves the route of `key` until `is_wanted` accepts its group. That also gets the group of the first tied key.
    async fn place(&self, key: &str, is_wanted: impl Fn(GroupId, GroupId) -> bool) -> Result<()> {
        let client = &self.nemesis.client;
        let attempt = || async {
            let map = client.routes().await?;
            let route = route_of(&map.routes, key)?;
            let first = GroupId(route_of(&map.routes, TIED[0])?.group_id);
            if is_wanted(GroupId(route.group_id), first) {
                return Ok(());
            }
            let open = self.groups().await?.into_iter().filter(|group| !group.creating && !group.retiring);
            let mut targets = open.map(|group| GroupId(group.group_id)).filter(|group| *group != GroupId::DEFAULT);
            let request = MoveRequest {
                expected: map.version,
                route: RouteId(route.route_id),
                what: MoveWhat::Range(Interval::new(
                    route.start.clone(),
                    route.end.clone().map_or(End::Unbounded, End::Key),
                )?),
                target: targets.find(|group| is_wanted(*group, first)).context("no group can take it")?,
                max_pause: Some(LONGEST_PAUSE),
                max_bytes_per_second: None,
            };
            bail!("started {:?}", client.start_move(&request, ACTOR).await?)
        };
        self.nemesis.until(STAGE_TIMEOUT, "the route was not moved", attempt).await
    }
}

fn route_of<'a>(routes: &'a [Route], key: &str) -> Result<&'a Route> {
    routes.iter().rfind(|route| route.start.as_ref() <= key.as_bytes()).context("there are no routes")
}
