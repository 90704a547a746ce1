//! Requests for a timestamp that fail at first.

use tonic::Status;

use super::*;

async fn connect(refusal: Status, refused_begins: u64) -> (Server, Client) {
    let script = script(|call| match call {
        Call::Increment(_) => Action::Answer(Answer::Increment(IncrementResponse { commit_ts: 9, count: 1 }), 0),
        _ => Action::Answer(Answer::Commit(TxnCommitResponse { commit_ts: 9 }), 0),
    });
    let admin = AdminResponses { refusal, refused_begins, ..AdminResponses::default() };
    let server = Server::with_admin(1, Vec::new(), admin, script).await;
    let client = Client::builder().endpoints([server.endpoint()]).deadline(Duration::from_secs(60));
    (server, client.connect().await.unwrap())
}

#[tokio::test]
async fn a_read_survives_a_broken_connection_that_also_takes_its_second_attempt() {
    let lost = || Status::cancelled("operation was canceled: connection closed");
    let (_server, client) = connect(lost(), 2).await;
    assert_eq!(client.now().await, Ok(Timestamp::from_raw(3)));
    let (_server, client) = connect(lost(), 3).await;
    assert_eq!(certainty(&client.now().await.unwrap_err()), (Reason::Unavailable, Certainty::Definite));
}

#[tokio::test]
async fn a_write_that_needs_a_timestamp_first_waits_for_an_unavailable_node() {
    let starting = || drover_wire::error_to_status(&Error::definite(Reason::Unavailable, "starting"));
    let (_server, client) = connect(starting(), 4).await;
    assert_eq!(client.increment("n", 1).await, Ok(1));

    let (_server, client) = connect(starting(), 4).await;
    let txn = client.begin();
    txn.put("k", "v");
    assert_eq!(txn.commit().await, Ok(Timestamp::from_raw(9)));
}
