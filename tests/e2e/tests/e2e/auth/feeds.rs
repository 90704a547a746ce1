//! Who sees, reads and drops a feed.

use drover_client::{Detail, FeedQuery};

use super::*;
use crate::cli::Cli;
use crate::feeds::{detail, drain, end_of, keys, next_events, query};
use crate::upgrade::OWN_VERSION;

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_its_own_feeds_within_its_grants_and_up_to_a_limit() {
    let (cluster, root) = start().await;
    create(&root, "ada", &[Grant::Read("a/".into())]).await;
    create(&root, "bob", &[Grant::Read("b/".into())]).await;
    root.create_user("operator", &["operator"]).await.unwrap();
    let ada = as_user(&cluster, 1, "ada").await;
    let bob = as_user(&cluster, 1, "bob").await;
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
    let feeds = root.feeds().await.unwrap().feeds;
    assert_eq!(Vec::from_iter(feeds.iter().map(|feed| feed.broken.as_str())), ["its user was deleted"; 32]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_whose_user_changes_or_is_created_again_does_not_start_at_the_present() {
    let (cluster, root) = start().await;
    for user in ["ada", "bob"] {
        create(&root, user, &[Grant::Read("a/".into())]).await;
    }
    let bob = as_user(&cluster, 1, "bob").await;
    as_user(&cluster, 1, "ada").await.feed(query("f", "a/")).await.unwrap();
    assert_eq!(detail(bob.feed(query("f", "a/")).await), Detail::FeedOtherOwner);

    root.delete_user("ada").await.unwrap();
    assert_eq!(detail(bob.feed(query("f", "a/")).await), Detail::FeedOtherOwner);
    root.create_user("ada", &["ada"]).await.unwrap();
    let ada = as_user(&cluster, 1, "ada").await;
    assert_eq!(detail(ada.feed(query("f", "a/")).await), Detail::FeedBroken);

    assert!(bob.feed(query("f", "a/").separate()).await.unwrap().is_new());
    bob.feed(query("f", "a/")).await.unwrap();
    let cli = Cli::of(&cluster);
    cli.refused("feed read f --prefix a/ --drain", "FAILED_PRECONDITION").await;
    assert_eq!(cli.run("feed read f --prefix a/ --drain --separate").await.code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_without_an_owner_passes_to_the_first_user_who_opens_its_range() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let (anyone, _) = crate::holds::connect(&cluster, OWN_VERSION).await;
    let mut feed = anyone.feed(query("f", "a/")).await.unwrap();
    anyone.put("a/seen", "1").await.unwrap();
    next_events(&mut feed).await;
    feed.ack().await.unwrap();
    drop(feed);
    anyone.put("a/missed", "1").await.unwrap();

    let user = async |name: &str, prefix: &'static str| {
        create(&anyone, name, &[Grant::Read(prefix.into())]).await;
        let token = anyone.create_token(name, DAY).await.unwrap().token;
        connect(&cluster, 1, Client::builder().token(token)).await.unwrap()
    };
    let ada = user("ada", "a/").await;
    let bob = user("bob", "a/").await;
    let eve = user("eve", "e/").await;
    assert_eq!(outcome(eve.feed(query("f", "a/")).await), "PERMISSION_DENIED");
    assert!(eve.feed(query("f", "e/")).await.unwrap().is_new());

    let mut feed = ada.feed(query("f", "a/")).await.unwrap();
    assert!(!feed.is_new());
    assert_eq!(keys(&drain(&anyone, &mut feed).await), ["a/missed"]);
    assert_eq!(detail(bob.feed(query("f", "a/")).await), Detail::FeedOtherOwner);
    assert!(bob.feed(query("f", "a/").separate()).await.unwrap().is_new());
    let owners = anyone.feeds().await.unwrap().feeds.into_iter().map(|feed| feed.owner);
    assert_eq!(Vec::from_iter(owners), ["ada", "bob", "eve"]);
}
