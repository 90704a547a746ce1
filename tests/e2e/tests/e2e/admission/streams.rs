//! The streams of one connection to the native port.

use drover_client::Reason;
use drover_wire::proto::v1::kv_client::KvClient;
use futures::future::try_join_all;

use super::*;
use crate::upgrade::{OWN_VERSION, cluster_version};
use crate::watch_service::{One, prefix};

#[tokio::test(flavor = "multi_thread")]
async fn calls_take_turns_beside_open_watches_and_a_stream_beyond_the_limit_gets_an_error() {
    let builder = one_node().set("server.http2_max_streams", 8).set("server.http2_shared_streams", 192);
    let cluster = builder.set("limits.max_requests", 32).set("limits.max_parked_requests", 0).start().await.unwrap();
    cluster_version(&cluster.client().await.unwrap(), OWN_VERSION).await;
    let channel = &endpoint(cluster.node(FIRST)).connect_lazy();
    let watch = |count| try_join_all((0..count).map(|_| One::open(channel.clone(), prefix("watched"))));
    let _first = watch(20).await.unwrap();
    let puts = (0..150).map(|key| async move {
        let request = v1::PutRequest { key: format!("{key}").into(), ..Default::default() };
        KvClient::new(channel.clone()).put(request).await
    });
    try_join_all(puts).await.unwrap();
    let _more = watch(170).await.unwrap();
    let error = tokio::time::timeout(TIMEOUT, watch(11)).await.unwrap().unwrap_err();
    assert!(error.reason == Reason::Overloaded && error.message.contains("server.http2_shared_streams"), "{error}");
}
