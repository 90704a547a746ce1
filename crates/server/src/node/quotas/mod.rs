//! Compares the keyspaces with their quotas (`docs/internals/design/0035-quotas.md`).
//!
//! Every replica counts its `parts` of the keyspaces that have one (`local`). The default group's leader adds those
//! up, and tells the catalog when a keyspace crosses its limit. The route map takes that to each node's front.

mod local;
mod parts;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_catalog::keyspace::{KeyspaceCommand, ServedCommand};
use drover_catalog::{CatalogCommandKind, RequestId, RouteMap};
use drover_front::Front;
use drover_transport::PeerPool;
use drover_types::{Error, GroupId, Timestamp};
use futures::future::join_all;
use prost::Message;

use self::parts::{Answer, Counts, Question};
use crate::services::invalid;
use crate::status::leads_majority;

/// The name under which nodes answer a [`Question`].
const PORT: &str = "quotas";
const INTERVAL: Duration = Duration::from_secs(1);
/// A node that takes longer is left out of the round, and other replicas answer for it.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Runs until it is dropped.
pub async fn run(front: Arc<Front>, peers: Arc<PeerPool>) {
    // The front keeps the pool and the metrics.
    let asked = Arc::downgrade(&front);
    let scraped = Arc::downgrade(&front);
    peers.serve_port(PORT, move |_, question| Box::pin(answer(asked.upgrade(), question)));
    front.metrics().on_scrape(move |metrics| {
        let Some(front) = scraped.upgrade() else { return };
        let map = leads(&front).then(|| front.coordinator().routes().current());
        metrics.quotas.observe(map.iter().flat_map(|map| map.keyspaces().iter()), &front.quota_usage());
    });
    let comparing = async {
        loop {
            any_quota(&front).await;
            let pause = tokio::time::sleep(INTERVAL);
            if leads(&front)
                && let Err(error) = compare(&front, &peers).await
            {
                tracing::debug!(%error, "failed to compare the keyspaces with their quotas");
            }
            pause.await;
        }
    };
    tokio::join!(local::count(&front), comparing);
}

fn has_quota(map: &RouteMap) -> bool {
    map.keyspaces().iter().any(|keyspace| keyspace.quota.is_some())
}

/// Waits until some keyspace has a quota, which also proves that the cluster version allows questions.
async fn any_quota(front: &Front) {
    let routes = front.coordinator().routes();
    // The cache keeps the channel open.
    drop(routes.versions().wait_for(|_| has_quota(&routes.current())).await);
}

fn leads(front: &Front) -> bool {
    front.coordinator().dispatcher().directory().running(GroupId::DEFAULT).is_some_and(|group| leads_majority(&group))
}

async fn answer(front: Option<Arc<Front>>, question: Bytes) -> Result<Option<Bytes>, Error> {
    let Some(front) = front else { return Ok(None) };
    let Question { now, usage } = Question::decode(question).map_err(invalid)?;
    front.set_quota_usage(usage);
    Ok(Some(local::report(&front, Timestamp::from_raw(now)).await.encode_to_vec().into()))
}

async fn compare(front: &Front, peers: &PeerPool) -> Result<(), Error> {
    let coordinator = front.coordinator();
    let before = front.quota_usage();
    let now = coordinator.next_timestamp(front.deadline(0, None)).await?;
    let question = Bytes::from(Question { now: now.raw(), usage: before.clone() }.encode_to_vec());
    let deadline = tokio::time::Instant::now() + ANSWER_TIMEOUT;
    let others = join_all(peers.nodes().into_iter().map(|node| peers.ask_port(node, PORT, question.clone(), deadline)));
    let (others, own) = tokio::join!(others, tokio::time::timeout_at(deadline, local::report(front, now)));
    let answers = others.into_iter().filter_map(|answer| Answer::decode(answer.ok()??).ok()).chain(own.ok());
    let counts = Counts::new(answers);
    let map = coordinator.routes().current();
    let mut usage = BTreeMap::new();
    let mut changes = Vec::new();
    for keyspace in map.keyspaces().iter() {
        let Some(quota) = keyspace.quota else { continue };
        let total = counts.total(&map, keyspace);
        usage.extend(total.shown(before.get(&keyspace.id).copied()).map(|bytes| (keyspace.id, bytes)));
        changes.extend(total.to_record(quota).map(|used_bytes| (keyspace, used_bytes, quota.after(used_bytes))));
    }
    front.set_quota_usage(usage);
    for (keyspace, used_bytes, quota) in changes {
        let command = KeyspaceCommand::Served(ServedCommand::Measured { id: keyspace.id, used_bytes });
        let kind = CatalogCommandKind::Keyspace(command);
        front.run_catalog(RequestId::default(), PORT.to_owned(), kind, front.deadline(0, None)).await?;
        let state = if quota.is_exceeded() { "over" } else { "within" };
        tracing::info!(keyspace = keyspace.name, quota = quota.bytes, "the keyspace is {state} its quota");
    }
    Ok(())
}
