//! Leadership transfers that are cancelled or refused.

use std::sync::Arc;
use std::time::Duration;

use drover_types::NodeId;
use futures::FutureExt;
use parking_lot::Mutex;

use crate::support::cluster::{Cluster, long_timeouts};
use crate::support::soon;

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

// Single-threaded, so after one poll the transfer has queried the Raft task but has no response yet.
#[tokio::test]
async fn a_cancelled_leadership_transfer_logs_no_error() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber =
        tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR).with_writer(move || writer.clone());
    let _captured = tracing::subscriber::set_default(subscriber.finish());
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, other, _] = cluster.roles();
    assert!(cluster.group(leader).transfer_leadership(NodeId(other), soon()).now_or_never().is_none());
    // The Raft task handles requests in order.
    cluster.group(leader).raft().with_raft_state(|_| ()).await.unwrap();
    let errors = String::from_utf8(log.0.lock().clone()).unwrap();
    assert!(errors.is_empty(), "{errors}");
    assert_eq!(cluster.roles()[0], leader);
    tracing::error!("captured");
    assert!(!log.0.lock().is_empty());
    cluster.close().await;
}

/// In an idle group, a voter has every entry long after it has stopped responding.
#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_to_a_silent_voter_is_refused() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, silent, _] = cluster.roles();
    cluster.caught_up(leader).await;
    cluster.cut(leader, silent);
    tokio::time::sleep(Duration::from_millis(long_timeouts().election_max_ms)).await;
    let error = cluster.group(leader).transfer_leadership(NodeId(silent), soon()).await.unwrap_err();
    assert!(error.message.contains("does not respond"), "{error}");
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.close().await;
}
