use drover_client::{Settled, WriteAnswer, WriteOptions};
use drover_types::{Idempotency, Reason, Timestamp, WriteKind};

use super::*;

#[tokio::test]
async fn a_horizon_refuses_new_records_and_keeps_accepted_ones() {
    let cluster = one_node().start().await.unwrap();
    let connect = async || cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let far = |id: &'static str| Idempotency { key: id.into(), not_after: Timestamp::MAX };
    let put = async |id| {
        let options = WriteOptions { idempotency: Some(far(id)), ..WriteOptions::default() };
        connect().await.write(WriteKind::Put { key: "k".into(), value: id.into(), ttl_ms: None }, options).await
    };
    let Ok(WriteAnswer::Written { commit_ts }) = put("old").await else { panic!("there is no horizon by default") };

    let node = cluster.node(FIRST);
    node.kill().unwrap();
    let config = std::fs::read_to_string(node.config_path()).unwrap();
    std::fs::write(node.config_path(), config.replace("[limits]", "[limits]\nnot_after_horizon_ms = '1h'")).unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();

    let client = connect().await;
    assert_eq!(put("old").await, Ok(WriteAnswer::Written { commit_ts }));
    assert_eq!(client.settle("k", &far("old")).await, Ok(Settled::Applied { commit_ts }));
    for error in [put("new").await.unwrap_err(), client.settle("k", &far("new")).await.unwrap_err()] {
        assert_eq!(error.reason, Reason::InvalidArgument, "{error}");
        assert!(error.message.contains("limits.not_after_horizon_ms"), "{error}");
    }
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "old");
    client.put("k", "near").await.unwrap();
}
