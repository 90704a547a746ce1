//! Watches in keyspaces.

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::keyspace::KeyspaceCommand;
use drover_coordinator::Coordinator;
use drover_coordinator::watch::{Hub, MIN_PROGRESS, WatchSpec, Watcher};
use drover_types::{Error, Interval, KeyspaceId, Mutation, Reason, Timestamp, TxnUpdate, Update};

use super::adoption::*;
use crate::support::{Native, request, set, soon};
use crate::watch::{show, until};

async fn watch(
    node: &Arc<Coordinator>,
    keyspace: KeyspaceId,
    prefix: &'static str,
    after: Option<Timestamp>,
) -> Result<Watcher, Error> {
    let spec = WatchSpec::new(keyspace, &Interval::prefix(prefix), true, MIN_PROGRESS);
    Hub::new(Arc::clone(node), 1 << 20, Duration::MAX).open_watch_at(spec, after, None, soon()).await
}

/// Asserts that a watch fails without another event, and before it resolves the present.
async fn assert_ends(adoption: &Adoption, watcher: Result<Watcher, Error>, text: &str) {
    let now = adoption.now().await;
    let ended = async {
        let mut watcher = watcher?;
        while watcher.resolved() < now && watcher.events().is_empty() {
            watcher.read_more().await?;
        }
        Ok::<_, Error>(show(watcher.events()))
    };
    let error = ended.await.unwrap_err();
    assert!(error.reason == Reason::FailedPrecondition && error.message.contains(text), "{error}");
}

async fn commit(adoption: &Adoption, id: u8, mutations: Vec<Mutation>) -> Timestamp {
    let at = adoption.commit(request(id, adoption.now().await, mutations, &[])).await.unwrap();
    adoption.unlocked().await;
    at
}

#[tokio::test(flavor = "multi_thread")]
async fn every_state_of_an_adoption_gives_the_same_events() {
    let adoption = Adoption::new("b/").await;
    let start = Some(adoption.now().await);
    let open = async |id| watch(&adoption.stale_node(&adoption.first_map), id, "", start).await.unwrap();
    let mut live = [(DEFAULT, open(DEFAULT).await, Vec::new()), (APP, open(APP).await, Vec::new())];
    let mut check = async || {
        let now = adoption.now().await;
        for (id, watcher, events) in &mut live {
            events.extend(until(watcher, now).await);
            assert_eq!(until(&mut open(*id).await, now).await, *events);
        }
    };
    adoption.run(OTHER, put("secret", "0")).await.unwrap();
    commit(&adoption, 1, ["b/", "b/j", "b/k", "b/l", "c"].map(|key| set(key, "1")).into()).await;
    adoption.run(APP, put("k", "2")).await.unwrap();
    check().await;
    // These stop before, in and after the prefix, within one timestamp.
    let mut paused = Vec::new();
    for count in [1, 2, 4] {
        let mut watcher = open(DEFAULT).await;
        while watcher.events().is_empty() {
            watcher.read_more().await.unwrap();
        }
        watcher.consume(count);
        watcher.release();
        paused.push((count, watcher));
    }

    adoption.pause().await;
    tokio::join!(check(), adoption.switch());
    commit(
        &adoption,
        2,
        vec![set("c", "3"), Mutation { key: "b/j".into(), update: TxnUpdate::Delete }, set("b/k", "3")],
    )
    .await;
    adoption.run(APP, put("j", "4")).await.unwrap();
    check().await;
    adoption.copy(50).await;
    adoption.run(APP, put("l", "5")).await.unwrap();
    check().await;
    adoption.complete().await;
    let end = commit(&adoption, 3, vec![set("b/k", "6")]).await;
    check().await;

    let [(.., old), (.., new)] = live;
    assert_eq!(show(&old), "b/:>1 b/j:>1 b/k:>1 b/l:>1 c:>1 b/k:1>2 b/j:1> b/k:2>3 c:1>3 b/j:>4 b/l:1>5 b/k:3>6");
    assert_eq!(show(&new), "j:>1 k:>1 l:>1 k:1>2 j:1> k:2>3 j:>4 l:1>5 k:3>6");
    for (count, mut watcher) in paused {
        assert_eq!(until(&mut watcher, end).await, old[count..]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_and_large_previous_values_come_from_the_fallback() {
    let adoption = Adoption::new("b/").await;
    let size = |n| if n % 150 == 0 { 100_000 } else { 1 };
    let mutations = |update: &dyn Fn(usize) -> Update| {
        (0..160).map(|n| Mutation { key: format!("b/{n:03}").into(), update: update(n).into() }).collect()
    };
    let after =
        commit(&adoption, 1, mutations(&|n| Update::Put { value: vec![0; size(n)].into(), ttl_ms: None })).await;
    adoption.pause_and_switch().await;
    let end = commit(&adoption, 2, mutations(&|_| Update::Delete)).await;
    let events = until(&mut watch(&adoption.coordinator, APP, "", Some(after)).await.unwrap(), end).await;
    assert!(events.into_iter().map(|event| event.previous.unwrap().value.len()).eq((0..160).map(size)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_sees_only_its_keyspace_and_ends_when_keys_leave_without_a_write() {
    let adoption = Adoption::new("b/").await;
    adoption.pause_and_switch().await;
    adoption.complete().await;
    let node = &adoption.coordinator;
    let before = adoption.now().await;
    let stale = || adoption.stale_node(&adoption.routes());
    let wide = watch(&stale(), DEFAULT, "", None).await;
    let narrow = watch(node, DEFAULT, "b/", None).await;
    let mut other = watch(node, OTHER, "", None).await.unwrap();
    adoption.set_legacy(true).await;
    let mut skipping = watch(&stale(), DEFAULT, "", None).await.unwrap();
    // This default key equals a route key of the other keyspace.
    let lookalike = join(&marker().prefix_of(OTHER), b"k");
    for request in [put("k", "1").in_keyspace(APP), put("k", "2").in_keyspace(OTHER), put(lookalike.clone(), "3")] {
        node.handle(request, soon()).await.unwrap();
    }
    let now = adoption.now().await;
    assert!(until(&mut skipping, now).await.into_iter().map(|event| event.position.key).eq([lookalike]));
    assert_eq!(show(&until(&mut other, now).await), "k:>2");
    for ended in [wide, watch(node, DEFAULT, "", Some(before)).await] {
        assert_ends(&adoption, ended, "left the watched range").await;
    }
    for ended in [narrow, watch(node, DEFAULT, "b/", None).await] {
        assert_ends(&adoption, ended, "keyspace \"app\"").await;
    }

    // No group that this watch reads learns of the change.
    let skipping = watch(&stale(), DEFAULT, "b", None).await;
    let refusing = stale();
    adoption.set_legacy(false).await;
    assert_ends(&adoption, skipping, "returned to it").await;
    let mut forwarded = watch(&refusing, DEFAULT, "b/", None).await.unwrap();
    adoption.run(APP, put("k", "4")).await.unwrap();
    assert_eq!(show(&until(&mut forwarded, adoption.now().await).await), "b/k:1>4");

    adoption.command(KeyspaceCommand::Drop { name: "other".into() }).await;
    for ended in [Ok(other), watch(node, OTHER, "", None).await] {
        assert_ends(&adoption, ended, "no keyspace").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_does_not_resume_from_a_time_when_it_skipped_a_prefix_that_has_returned() {
    let adoption = Adoption::new("b/").await;
    adoption.pause_and_switch().await;
    adoption.complete().await;
    let forwarding = adoption.routes();
    adoption.set_legacy(true).await;
    adoption.run(APP, put("skipped", "1")).await.unwrap();
    let refusing = adoption.routes();
    let resolved = Some(adoption.now().await);
    adoption.set_legacy(false).await;
    for map in [&adoption.first_map, &forwarding, &refusing, &adoption.routes()] {
        assert_ends(&adoption, watch(&adoption.stale_node(map), DEFAULT, "", resolved).await, "returned to it").await;
    }
    for (keyspace, prefix) in [(DEFAULT, "c"), (APP, "")] {
        let mut unaffected = watch(&adoption.coordinator, keyspace, prefix, resolved).await.unwrap();
        assert_eq!(until(&mut unaffected, adoption.now().await).await, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_skips_a_prefix_sees_its_new_keys_after_a_drop() {
    let adoption = Adoption::new("b/").await;
    adoption.run(APP, put("k", "old")).await.unwrap();
    adoption.pause_and_switch().await;
    adoption.complete().await;
    adoption.set_legacy(true).await;
    let mut watcher = watch(&adoption.stale_node(&adoption.routes()), DEFAULT, "b", None).await.unwrap();
    adoption.drop_app().await;
    adoption.run(DEFAULT, put("b/k", "new")).await.unwrap();
    assert_eq!(show(&until(&mut watcher, adoption.now().await).await), "b/k:>new");
}
