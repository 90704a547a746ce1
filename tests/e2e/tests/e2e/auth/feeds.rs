//! Who sees, reads and drops a feed.

use drover_client::FeedQuery;

use super::*;
use crate::cli::Cli;
use crate::feeds::{end_of, keys, next_events, query};

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_its_own_feeds_within_its_grants_and_up_to_a_limit() {
    let (cluster, root) = start().await;
    create(&root, "ada", &[Grant::Read("a/".into())]).await;
    create(&root, "bob", &[Grant::Read("b/".into())]).await;
    root.create_user("operator", &["operator"]).await.unwrap();
    let (ada, bob) = (as_user(&cluster, 1, "ada").await, as_user(&cluster, 1, "bob").await);
    let operator = as_user(&cluster, 1, "operator").await;

    assert_eq!(outcome(ada.feed(query("f", "b/")).await), "PERMISSION_DENIED");
    let mut feed = ada.feed(query("f", "a/")).await.unwrap();
    assert!(bob.feed(query("f", "b/")).await.unwrap().is_new());
    root.put("a/1", "1").await.unwrap();
    next_events(&mut feed).await;
    feed.ack().await.unwrap();
    let listed = async |client: &Client| {
        Vec::from_iter(client.feeds().await.unwrap().feeds.into_iter().map(|feed| (feed.owner, feed.range.is_some())))
    };
    assert_eq!(listed(&ada).await, [("ada".to_owned(), true)]);
    assert_eq!(listed(&operator).await, [("ada".to_owned(), false), ("bob".to_owned(), false)]);
    assert_eq!(outcome(ada.drop_feed("f", Some("bob"), "").await), "PERMISSION_DENIED");
    assert!(operator.drop_feed("f", Some("bob"), "").await.unwrap());

    // A revoked grant ends the stream, and the feed waits for its return.
    let cli = Cli::of(&cluster);
    cli.text("role revoke ada --read a/").await;
    assert!(end_of(&mut feed).await.is_permission_denied());
    root.put("a/2", "1").await.unwrap();
    assert_eq!(outcome(ada.feed(FeedQuery::existing("f")).await), "PERMISSION_DENIED");
    cli.text("role grant ada --read a/").await;
    let mut feed = ada.feed(FeedQuery::existing("f")).await.unwrap();
    assert_eq!(keys(&next_events(&mut feed).await.events), ["a/2"]);

    for n in 1..32 {
        ada.feed(query(&format!("f{n}"), "a/")).await.unwrap();
    }
    assert!(ada.feed(query("more", "a/")).await.unwrap_err().message.contains("32 feeds"));
    root.delete_user("ada").await.unwrap();
    assert_eq!(listed(&root).await, []);
}
