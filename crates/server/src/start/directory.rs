//! Makes sure that a starting node uses its own data directory, even if the volume is mounted late or is missing.

use std::time::{Duration, Instant};

use drover_config::Config;
use drover_datadir::{NewDataDir, identity_at};
use drover_seams::blocking;
use drover_types::healing::TOLERANCE;

use super::{StartError, StartOptions};
use crate::lifecycle::Shutdown;
use crate::node::{NodeError, Resume};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Makes the TLS and audit paths in `config` absolute if the working directory will change. If the node has restarted
/// itself, waits for its data directory to return. Returns `false` if shutdown was requested meanwhile.
pub(super) async fn prepare(
    config: &mut Config,
    options: StartOptions,
    shutdown: &Shutdown,
) -> Result<bool, NodeError> {
    if options.enters_directory {
        // `-` means standard output, so it is not a path.
        let audit_file = config.log.audit_file.as_mut().filter(|path| path.as_os_str() != "-");
        let tls = [&mut config.tls.certs_dir, &mut config.tls.public_cert, &mut config.tls.public_cert_key];
        for path in tls.into_iter().flatten().chain(audit_file) {
            let failed = NodeError::io("cannot find the working directory");
            *path = std::path::absolute(&path).map_err(failed)?;
        }
    }
    let Some(resume) = options.resume else { return Ok(true) };
    let root = &config.node.data_dir;
    let began = Instant::now();
    let mut has_warned = false;
    loop {
        let has_arrived = match blocking::here(|| identity_at(root)) {
            Some(found) => resume == Resume::AnyIdentity || resume == Resume::Store(found.store),
            // Accept an empty directory only with a join list: the node then rejoins under a new id, and cannot found a
            // new cluster.
            None => !config.cluster.join.0.is_empty() && began.elapsed() >= TOLERANCE,
        };
        if has_arrived {
            return Ok(true);
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                "waiting for this node's data directory to return to {}; nothing was changed. To use what is there now, \
                 stop the node and start it again",
                root.display()
            );
        }
        if tokio::time::timeout(POLL_INTERVAL, shutdown.requested()).await.is_ok() {
            return Ok(false);
        }
    }
}

/// Asks for a restart if the directory is no longer the empty one that the node opened.
pub(super) fn check_unchanged(empty: &NewDataDir) -> Result<(), StartError> {
    let changed = |error| format!("its data directory has changed before it got an identity: {error}");
    Ok(blocking::here(|| empty.check_unclaimed())
        .map_err(|error| NodeError::Restart { why: changed(error), resume: None })?)
}

/// Completes when [`check_unchanged`] fails.
pub(super) async fn changed(empty: &NewDataDir) -> StartError {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(error) = check_unchanged(empty) {
            return error;
        }
    }
}
