//! A watch needs its grant for as long as it runs.

use super::*;
use crate::watch_service::{Many, One, prefix};

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_grant_ends_only_the_watches_that_need_it() {
    let (cluster, root) = start().await;
    let grants = [Grant::Read("a/".into()), Grant::Read("b/".into())];
    create(&root, "ada", &grants).await;
    let ada = as_user(&cluster, 1, "ada").await;
    let channel = channel(&cluster, Some("ada"));
    let quiet = |keys| drover_wire::proto::v1::WatchCreate { progress_ms: 3_600_000, ..prefix(keys) };
    let mut stream = Many::open(channel.clone()).await;
    assert_eq!(outcome(stream.create(1, quiet("a")).await), "PERMISSION_DENIED");
    stream.create(2, quiet("a/")).await.unwrap();
    stream.create(3, quiet("b/")).await.unwrap();
    let mut one = One::open(channel, quiet("a/")).await.unwrap();

    root.remove_grants("ada", &grants[..1]).await.unwrap();
    let denied = async || ada.get("a/k").await.err().filter(Error::is_permission_denied).ok_or("allowed");
    eventually("the revocation", denied).await;
    let secret = root.put("a/k", "secret").await.unwrap();
    assert_eq!(outcome(one.until(secret).await), "PERMISSION_DENIED");
    assert_eq!(outcome(stream.next(2).await), "PERMISSION_DENIED");
    root.put("b/k", "v").await.unwrap();
    assert_eq!(stream.next(3).await.unwrap().events.len(), 1);
}
