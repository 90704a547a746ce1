//! A caller can cancel a leadership transfer at any point without causing an error log.

use std::sync::Arc;

use drover_keys::NodeId;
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
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::found(dir.path(), 3, long_timeouts()).await;
    let [leader, other, _] = cluster.roles();
    assert!(cluster.group(leader).transfer_leader(NodeId(other), soon()).now_or_never().is_none());
    // The Raft task handles requests in order.
    cluster.group(leader).raft().with_raft_state(|_| ()).await.unwrap();
    let errors = String::from_utf8(log.0.lock().clone()).unwrap();
    assert!(errors.is_empty(), "{errors}");
    assert_eq!(cluster.roles()[0], leader);
    tracing::error!("captured");
    assert!(!log.0.lock().is_empty());
    cluster.close().await;
}
