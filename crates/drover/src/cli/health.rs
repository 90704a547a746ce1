//! `drover health`, and the verdict that opens `drover status`.

use std::time::{Duration, SystemTime};

use drover_client::{BalancePolicy, Client, ClusterStatus, Error, GroupId, Hold, JobFilter, JobPhase, NodeId, Reason};
use drover_report::health::{
    Departure, Healing, Health, Observation, Verdict, assess, departure_warnings, leaderless_groups,
};
use drover_report::json::History;
use drover_wire::proto::v1;
use futures::future::join_all;

use super::{ENDPOINTS_ADVICE, Exit, Global, Output, notice};

/// How long to wait for everything but the nodes' status, which needs no catalog and matters most when that is down.
pub const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a node that has already failed to respond to a peer.
const SILENT_NODE_TIMEOUT: Duration = Duration::from_millis(500);
/// One page of a listing.
const RECENT_JOBS: usize = 100;

/// A cluster's status and what follows from it.
pub struct Report {
    pub status: ClusterStatus,
    /// `None` if the catalog did not respond.
    pub policy: Option<BalancePolicy>,
    /// `None` if the catalog did not respond.
    pub history: Option<History>,
    pub health: Health,
    pub leaderless: Vec<u64>,
}

pub async fn run(global: &Global, output: &mut Output) -> anyhow::Result<Exit> {
    let health = match connect_and_fetch(global).await {
        Ok(report) => report.health,
        Err(error) => unreachable(&error).ok_or(error)?,
    };
    let printed = if global.json { output.json(&health) } else { print(output, &health) };
    let exit = match health.verdict {
        Verdict::Healthy => Exit::Done,
        Verdict::Degraded => Exit::No,
        Verdict::Unavailable => Exit::Refused,
    };
    Ok(exit.after_printing(printed)?)
}

pub async fn connect_and_fetch(global: &Global) -> anyhow::Result<Report> {
    Ok(fetch(&global.connect().await?).await?)
}

/// Observes the cluster.
pub async fn fetch(client: &Client) -> Result<Report, Error> {
    // Ask for the status first, so that the other requests avoid the nodes that this one found to be down.
    let status = client.status().await?;
    let within = |limit: Duration| client.with_deadline(limit.min(client.deadline()));
    let client = within(DETAILS_TIMEOUT);
    let direct = &within(SILENT_NODE_TIMEOUT);
    let silent = status.nodes.iter().filter(|node| !node.error.is_empty()).map(|node| async move {
        direct.node_status(&node.grpc_address).await.ok().filter(|found| found.node_id == node.node_id)
    });
    let failed = JobFilter { phases: vec![JobPhase::Failed], ..JobFilter::default() };
    let recent = JobFilter { limit: Some(RECENT_JOBS), ..JobFilter::default() };
    let (policy, groups, jobs, recent, keyspaces, holds, feeds, history, reached) = tokio::join!(
        client.balance_policy(),
        client.cached_groups(),
        client.jobs(&failed),
        client.jobs(&recent),
        client.keyspaces(false),
        client.holds(),
        client.feeds(),
        client.history(),
        join_all(silent)
    );
    let keyspaces = keyspaces.ok();
    let encode = |Hold { name, at, .. }| v1::Hold { name, at: at.raw(), ..Default::default() };
    let observed = Observation {
        nodes: status.nodes.clone(),
        reached_directly: reached.into_iter().flatten().collect(),
        groups: groups.ok(),
        policy: policy.ok(),
        failed_jobs: jobs.ok().map(|jobs| jobs.into_iter().filter_map(|status| status.job).collect()),
        recent_jobs: recent.ok(),
        writes_stopped: keyspaces.as_ref().is_some_and(|status| status.writes_stopped),
        standby: keyspaces.as_ref().and_then(|status| status.standby.clone()),
        keyspaces: keyspaces.map(|status| status.keyspaces),
        holds: holds.ok().map(|found| found.holds.into_iter().map(encode).collect()),
        feeds: feeds.ok(),
        clock_unix_ms: SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64),
    };
    let history = history.ok().as_ref().map(History::from);
    Ok(Report {
        status,
        history,
        health: assess(&observed),
        leaderless: leaderless_groups(&observed),
        policy: observed.policy,
    })
}

/// What a listing of the catalog adds about lost replicas. The listing is useful without it, so a failure is a notice.
pub async fn healing(client: &Client) -> Option<Healing> {
    let report = fetch(client).await.inspect_err(|error| notice(&format!("cannot tell which nodes are down: {error}")));
    Some(report.ok()?.health.healing)
}

/// The lines to print once the decommissioning of `node` has started.
pub async fn decommission_warnings(client: &Client, node: NodeId) -> Vec<String> {
    zone_warnings(client, async |observed| {
        let listed = client.nodes().await?;
        let leaving = listed.iter().filter(|one| one.decommissioning || one.node_id == node.0);
        let nodes = &Vec::from_iter(leaving.map(|one| one.node_id));
        let drained = &Vec::from_iter(listed.iter().filter(|one| one.draining).map(|one| one.node_id));
        Ok(departure_warnings(observed, Departure::Nodes { nodes, drained }))
    })
    .await
}

/// The lines to print once the removal of these replicas has started.
pub async fn removal_warnings(client: &Client, group: GroupId, nodes: &[NodeId]) -> Vec<String> {
    let departure = Departure::Replicas { group: group.0, nodes: &Vec::from_iter(nodes.iter().map(|node| node.0)) };
    zone_warnings(client, async |observed| Ok(departure_warnings(observed, departure))).await
}

/// A failed check must not prevent a change that may be urgent, so it is a warning too.
async fn zone_warnings(
    client: &Client,
    predict: impl AsyncFnOnce(&Observation) -> Result<Vec<String>, Error>,
) -> Vec<String> {
    let found = async {
        let observed = Observation { nodes: client.status().await?.nodes, ..Observation::default() };
        if observed.nodes.iter().all(|node| node.zone.is_empty()) { Ok(Vec::new()) } else { predict(&observed).await }
    };
    let warnings = found.await.unwrap_or_else(|error| vec![format!("the zones were not checked: {error}")]);
    warnings.iter().map(|warning| format!("warning: {warning}")).collect()
}

/// The verdict for a failed observation, unless the fault is in the command's arguments.
pub fn unreachable(error: &anyhow::Error) -> Option<Health> {
    let error = error
        .downcast_ref::<Error>()
        .filter(|error| !matches!(error.reason, Reason::WrongCluster | Reason::FailedPrecondition))?;
    // The problem's fix gives the same advice.
    Some(Health::unreachable(error.message.trim_end_matches(ENDPOINTS_ADVICE)))
}

/// Prints the verdict, the problems with each fix once, the repairs and the warnings.
pub fn print(output: &mut Output, health: &Health) -> std::io::Result<()> {
    output.line(&health.verdict.to_string())?;
    for (fix, problems) in health.fixes() {
        problems.iter().try_for_each(|problem| output.line(&format!("problem: {}", problem.message)))?;
        output.line(&format!("    fix: {fix}"))?;
    }
    health.healing.lines().iter().try_for_each(|line| output.line(&format!("under-replicated: {line}")))?;
    let mut zoned = health.survives.iter().filter(|survival| !survival.zones.is_empty());
    zoned.try_for_each(|survival| output.line(&format!("survives: {}", survival.summary)))?;
    health.verified_line().iter().chain(&health.feeds_line()).try_for_each(|line| output.line(line))?;
    health.warnings.iter().try_for_each(|warning| output.line(&format!("warning: {warning}")))
}
