//! Atomic operations that the coordinator must hold back.

use drover_coordinator::Answer;
use drover_types::{Error, Reason};
use drover_wire::Request;
use drover_wire::proto::v1;

use crate::support::{Fixture, Native, soon};

fn swap(bytes: usize) -> Request {
    v1::SwapRequest { key: "k".into(), value: vec![0; bytes].into(), ..Default::default() }.try_into().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_swap_without_memory_for_its_response_writes_nothing() {
    let fixture = Fixture::new().await.with_catalog().await;
    let node = &fixture.coordinator;
    let full = |_| Err(Error::definite(Reason::Overloaded, "full"));
    node.execute(drover_coordinator::keyspace::Sender::Native, swap(100_000), None, soon(), &full).await.unwrap();
    assert_eq!(
        node.execute(drover_coordinator::keyspace::Sender::Native, swap(1), None, soon(), &full)
            .await
            .unwrap_err()
            .reason,
        Reason::Overloaded
    );
    assert_eq!(node.handle(swap(1), soon()).await.as_ref().map(Answer::memory_bytes), Ok(100_000));
}
