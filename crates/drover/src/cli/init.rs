//! `drover init`: founds a cluster from the nodes that wait for one.

use std::time::Duration;

use drover_client::Initialized;
use serde_json::json;

use super::interrupt::unless_interrupted;
use super::{Exit, Global, Output, Settle, endpoint_error, notice};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub async fn run(global: &Global, output: &mut Output) -> anyhow::Result<Exit> {
    // Leave time for another endpoint if the first one drops connection attempts.
    let init = global.builder().connect_timeout(global.timeout / 4).init_cluster();
    let Initialized { cluster, created, .. } = match unless_interrupted(init).await? {
        Err(error) if error.is_unknown() => return Err(Settle::Again.add_to(error)),
        result => result.map_err(endpoint_error)?,
    };
    let text = if created { format!("founded cluster {cluster}") } else { format!("cluster {cluster} already exists") };
    global.print(output, &text, json!({ "cluster_id": cluster.to_string(), "created": created }))?;
    output.flush()?;
    // The next command of a script needs an endpoint that has joined.
    let serving = async {
        while global.connect().await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if created && tokio::time::timeout(global.timeout, serving).await.is_err() {
        notice("the cluster does not serve at these endpoints yet; `drover status` shows why");
    }
    Ok(Exit::Done)
}
