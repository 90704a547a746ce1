//! Runs the planner while this node leads the default group: polls the nodes, plans, and starts each action.
//!
//! Every action is first a catalog command that carries what the planner assumed, so a deposed or paused planner starts
//! nothing. Other components finish the actions: the groups' membership drivers and the migrator.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{JobOptions, MigratorOptions};
use drover_catalog::{Catalog, CatalogCommand, PLANNER_ACTOR, PolicySetting, RequestId};
use drover_coordinator::JoinOutcome;
use drover_fsm::encode_catalog_command;
use drover_planner::{Action, Observations, Step, forecast, is_idle, plan};
use drover_raftgroup::Group;
use drover_report::health::{Observation, Survival};
use drover_types::{Error, GroupId, NodeId, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use rand::RngExt;
use tokio::sync::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

use crate::status::Nodes;

/// Timeout for starting one action. A round that has run this long leaves its remaining actions to the next.
const ACTION_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum time between rounds when a catalog change, such as a finished step, starts one early.
const MIN_PAUSE: Duration = Duration::from_millis(250);

/// The planner's inputs in one term of the default group.
pub(crate) struct Inputs {
    term: u64,
    began: Instant,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) observations: Observations,
    /// The time of the last observation, since the term began.
    pub(crate) now: Duration,
}

impl Inputs {
    fn new(term: u64, migrator: &MigratorOptions) -> Self {
        let catalog = Arc::default();
        let observations = Observations::new(migrator.clone());
        Self { term, began: Instant::now(), catalog, observations, now: Duration::ZERO }
    }
}

/// The I/O around the planner.
pub struct PlannerDriver {
    pub(crate) nodes: Arc<Nodes>,
    job_options: JobOptions,
    migrator: MigratorOptions,
    inputs: Mutex<Inputs>,
}

impl PlannerDriver {
    pub(crate) fn new(nodes: Arc<Nodes>, job_options: JobOptions, migrator: MigratorOptions) -> Arc<Self> {
        let inputs = Mutex::new(Inputs::new(0, &migrator));
        Arc::new(Self { nodes, job_options, migrator, inputs })
    }

    /// Plans whenever `group`, the local replica of the default group, is the leader. Runs until `stop`.
    pub(crate) async fn run(self: Arc<Self>, group: Arc<Group>, stop: CancellationToken) {
        while let Some(leadership) = stop.run_until_cancelled(group.led()).await {
            tokio::select! {
                () = stop.cancelled() => {}
                () = leadership.over.cancelled() => {}
                () = self.lead(&group, leadership.term) => {}
            }
            self.nodes.view().front.metrics().planner.blocked.reset();
            self.report_zones(Vec::new());
            self.nodes.repairs.publish(None);
        }
    }

    /// Polls the nodes and returns the inputs for answering an operator.
    ///
    /// # Errors
    /// Definite, if this node does not lead the default group, or at `deadline`.
    pub(crate) async fn fresh_inputs(&self, deadline: Instant) -> Result<MutexGuard<'_, Inputs>, Error> {
        let group = self.nodes.view().directory.serving(GroupId::DEFAULT)?;
        let observed = self.observe(&group, group.require_leader()?.term, true);
        tokio::time::timeout_at(deadline.into(), observed).await.map_err(|_| {
            Error::definite(Reason::Timeout, "polling the nodes took too long; nothing was changed; allow more time")
        })
    }

    async fn lead(&self, group: &Group, term: u64) {
        let mut catalog = group.fsm().catalog();
        loop {
            let began = Instant::now();
            let seen = self.round(group, term).await;
            let changed = async {
                // Polling a large cluster is slow. Spend at most a quarter of the time on early rounds.
                tokio::time::sleep(MIN_PAUSE.max(3 * began.elapsed())).await;
                catalog.wait_for(|catalog| catalog.revision() > seen.revision()).await.is_ok()
            };
            // Either way, the next round is due.
            let _ = tokio::time::timeout(seen.policy().duration(PolicySetting::Interval), changed).await;
        }
    }

    async fn observe(&self, group: &Group, term: u64, always_poll: bool) -> MutexGuard<'_, Inputs> {
        let mut inputs = self.inputs.lock().await;
        if inputs.term < term {
            *inputs = Inputs::new(term, &self.migrator);
        }
        // Read the catalog first. Apply refuses an action planned on an old catalog, but not one planned on old statuses.
        let catalog = Arc::clone(&group.fsm().catalog().borrow());
        let statuses = match always_poll || !is_idle(&catalog) {
            true => self.nodes.all_with_statistics().await,
            false => Vec::new(),
        };
        let now = inputs.began.elapsed();
        inputs.observations.observe(&catalog, &statuses, now);
        inputs.catalog = catalog;
        inputs.now = now;
        // An operator's request may outlast the term, and must not leave the metric behind.
        if !always_poll {
            let must_poll = statuses.is_empty() && !self.nodes.view().zone.is_empty();
            self.report_zones(if must_poll { self.nodes.all().await } else { statuses });
        }
        inputs
    }

    /// Publishes, for each zone, the groups that its loss would stop. An idle planner polls for this too.
    fn report_zones(&self, statuses: Vec<v1::NodeStatus>) {
        let observed = Observation { nodes: statuses, ..Observation::default() };
        let zones = Survival::of(&observed).zones;
        let gauges = &self.nodes.view().front.metrics().planner.zone_critical_groups;
        gauges.reset();
        zones.iter().for_each(|one| gauges.with_label_values(&[&one.zone]).set(one.groups.len() as i64));
    }

    /// Runs one round, and returns the catalog that it saw.
    async fn round(&self, group: &Group, term: u64) -> Arc<Catalog> {
        let metrics = &self.nodes.view().front.metrics().planner;
        let inputs = self.observe(group, term, false).await;
        let catalog = Arc::clone(&inputs.catalog);
        metrics.blocked.reset();
        if is_idle(&catalog) || catalog.policy().is_paused() {
            self.nodes.repairs.publish(None);
            return catalog;
        }
        let plan = plan(&catalog, catalog.policy(), &inputs.observations, inputs.now);
        self.nodes.repairs.publish(Some(forecast(&catalog, &inputs.observations, &plan)));
        drop(inputs);
        plan.blocked.iter().for_each(|blocked| metrics.blocked.with_label_values(&[blocked.rule.name()]).inc());
        let began = Instant::now();
        for action in plan.actions.iter().take_while(|_| began.elapsed() < ACTION_TIMEOUT) {
            let rule = action.rule.name();
            let step = &action.step;
            let reason = &action.reason;
            let result = self.start(group, &catalog, term, action).await;
            match &result {
                Ok(()) => tracing::info!(rule, %step, reason, "the planner started an action"),
                // The catalog changed meanwhile, which says nothing about the action.
                Err(error) if error.reason == Reason::VersionMismatch => continue,
                Err(error) => tracing::info!(rule, %step, %error, "the planner could not start an action"),
            }
            metrics.actions.with_label_values(&[rule, if result.is_ok() { "started" } else { "failed" }]).inc();
            let mut inputs = self.inputs.lock().await;
            let now = inputs.began.elapsed();
            inputs.observations.record(action, result.is_ok(), now);
        }
        catalog
    }

    async fn start(&self, group: &Group, catalog: &Catalog, term: u64, action: &Action) -> Result<(), Error> {
        let deadline = Instant::now() + ACTION_TIMEOUT;
        if let Step::MergeRoutes { left, right, .. } = action.step {
            let route = |id| catalog.routes().and_then(|routes| routes.route(id)).expect("the plan names these routes");
            let joined = self.nodes.view().front.coordinator().join_routes(route(left), route(right), deadline).await?;
            if let JoinOutcome::Waiting(why) = joined {
                return Err(Error::definite(Reason::FailedPrecondition, why));
            }
        }
        let command = CatalogCommand::new(
            RequestId(rand::rng().random()),
            PLANNER_ACTOR.to_owned(),
            action.command(catalog, term, self.job_options).expect("the action was planned from this catalog"),
        );
        group.change_catalog(encode_catalog_command(&command)?, deadline).await?;
        match action.step {
            Step::TransferLeader { group, from, to } => self.transfer_leader(group, from, to, deadline).await,
            _ => Ok(()),
        }
    }

    async fn transfer_leader(&self, group: GroupId, from: NodeId, to: NodeId, deadline: Instant) -> Result<(), Error> {
        let view = self.nodes.view();
        if from == view.node {
            // Run it in its own task, because giving up the default group cancels this one.
            let replica = view.directory.serving(group)?;
            let transfer = tokio::spawn(async move { replica.transfer_leadership(to, deadline).await.map(drop) });
            return transfer.await.map_err(|error| Error::unknown(Reason::Internal, error.to_string()))?;
        }
        let timeout_ms = u32::try_from(ACTION_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
        let request = v1::TransferLeaderRequest { group_id: group.0, to_node: to.0, timeout_ms };
        let call = |channel, request| async move { ClusterClient::new(channel).transfer_leader(request).await };
        self.nodes.call(from, request, deadline, call).await.map(drop)
    }
}
