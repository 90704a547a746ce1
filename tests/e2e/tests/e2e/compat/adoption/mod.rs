//! A generated client that knows nothing of keyspaces keeps working while its prefix is adopted.

mod application;

use std::cell::Cell;
use std::time::Duration;

use application::Application;
use drover_client::{AdoptOptions, Interval, KeyspaceOptions, KeyspaceState};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Split, TIMEOUT};
use drover_testkit::wait::eventually;
use tokio::sync::watch;

use crate::upgrade::{OWN_VERSION, cluster_version};

/// Each state, with the maximum pause and rate that keep the adoption in it.
const STAGES: [(KeyspaceState, Option<(u64, u64)>); 4] = [
    (KeyspaceState::Alias, None),
    (KeyspaceState::Switching, Some((1, 1))),
    (KeyspaceState::Copying, Some((60_000, 1))),
    (KeyspaceState::Complete, Some((60_000, 0))),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_client_reads_and_writes_its_prefix_throughout_an_adoption() {
    adopt_under_a_generated_client(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_generated_client_uses_three_nodes_in_turn_throughout_an_adoption() {
    adopt_under_a_generated_client(3).await;
}

async fn adopt_under_a_generated_client(nodes: u64) {
    // A switch makes several calls per route, so with this many it cannot take less than a millisecond.
    let splits = ["app/1", "app/3/d", "app/3/range/2", "app/4", "app/h", "b"].map(Vec::from).to_vec();
    let cluster = Cluster::builder().nodes(nodes).data_groups(2).split(Split::At(splits)).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    let mut application = Application::new(&cluster.endpoints(), STAGES.len()).await;
    let first = application.round(0).await;

    let stage = Cell::new(Some(0));
    let finished = watch::Sender::new(None);
    let work = async {
        let mut previous = first.clone();
        while let Some(stage) = stage.get() {
            let latest = application.round(stage).await;
            application.repeat(&first).await;
            application.repeat(&std::mem::replace(&mut previous, latest)).await;
            finished.send_replace(Some(stage));
        }
    };
    let operate = async {
        client.create_keyspace("app", KeyspaceOptions::from_prefix("app/"), "test").await.unwrap();
        for (number, (state, limits)) in STAGES.into_iter().enumerate() {
            if let Some((pause_ms, rate)) = limits {
                let limits =
                    AdoptOptions::default().max_pause(Duration::from_millis(pause_ms)).max_bytes_per_second(rate);
                client.adopt_keyspace("app", limits, "test").await.unwrap();
            }
            let is_reached = async || {
                let status = client.keyspace_status("app", false).await.unwrap();
                // The hold ends when the prefix's rows are gone.
                let is_reached = status.state() == state && !(state == KeyspaceState::Complete && status.holds_gc);
                if is_reached { Ok(()) } else { Err(format!("{status:?}")) }
            };
            eventually(state.as_str_name(), &is_reached).await;
            stage.set(Some(number + 1));
            finished.subscribe().wait_for(|finished| *finished == stage.get()).await.unwrap();
            is_reached().await.expect("a whole round ran in this state");
        }
        stage.set(None);
    };
    tokio::join!(work, operate);

    let adopted = client.keyspace("app").await.unwrap().snapshot(None).scan(Interval::all(), false, 0).await.unwrap();
    let written = application.rows.iter().filter(|(key, _)| key.starts_with(b"app/") && *key != "app/");
    assert_eq!(adopted, written.map(|(key, version)| (key.slice(4..), version.value.clone())).collect::<Vec<_>>());
}
