//! HyperLogLogs, compared with Redis's own.

use drover_resp::{Client, Reply};
use drover_testkit::valkey::ReferenceValkey;

use super::{Redis, call};

#[tokio::test(flavor = "multi_thread")]
async fn redis_and_drover_continue_each_others_hyperloglogs_with_the_same_counts() {
    let drover = Redis::single().await;
    let redis = ReferenceValkey::start_redis(&[]).await.unwrap();
    let ours = &mut drover.client(1).await;
    let theirs = &mut Client::connect(redis.address()).await.unwrap();
    for (step, count) in [0, 1, 30, 1_400, 150, 150, 5_000, 100_000].into_iter().enumerate() {
        let add =
            format!("PFADD p{}", (0..count).map(|number| format!(" {step}:{number}:{number}")).collect::<String>());
        for line in [&add, "PFCOUNT p", &add, "STRLEN p", "PFMERGE all p", "PFCOUNT all p"] {
            assert_eq!(call(ours, line).await, call(theirs, line).await, "{count}: {line:.20}");
        }
        let values = [call(theirs, "GET p").await, call(ours, "GET p").await];
        for (client, value) in [&mut *ours, &mut *theirs].into_iter().zip(values) {
            let Reply::Bulk(value) = value else { panic!("{value:?}") };
            assert_eq!(client.call([&b"SET"[..], b"p", &value]).await.unwrap(), Reply::OK);
        }
    }
}
