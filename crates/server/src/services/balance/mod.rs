//! `drover.v1.Balance`: the planner's policy and plan, and the changes that an operator asks of it.
//!
//! # Model
//!
//! The policy is in the catalog, so any node serves it. Only the leader of the default group has the planner's
//! observations: `forward` takes the calls that need them there, and the `_locally` methods run them.
//!
//! # Invariants
//!
//! - A forwarded request is not forwarded again.
//! - A retry of an applied request skips the planner's checks, so it gets the first reply.

mod forward;
mod grpc;
pub(super) mod policy_text;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use drover_catalog::{
    Catalog, CatalogCommand, CatalogCommandKind, CatalogRefusal, CatalogReply, CatalogRow, LEADER_ZONES,
    PlacementCommand, Policy, PolicySetting, RequestId,
};
use drover_front::{Front, op};
use drover_planner::{Subject, check_decommission, check_retire, explain, group_bytes, place_group, plan};
use drover_types::{Error, GroupId, NodeId, Reason, RouteId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::explain_request;
use drover_wire::{CatalogPart, WireError, catalog_refusal_to_error};
pub(crate) use forward::Sender;

use crate::planner::{Inputs, PlannerDriver};
use crate::services::command::{actor, deadline, invalid, request_id};
use crate::status::Nodes;

pub(crate) struct BalanceService {
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) planner: Arc<PlannerDriver>,
}

impl BalanceService {
    pub async fn policy(&self, request: v1::GetPolicyRequest) -> Result<v1::BalancePolicy, Error> {
        let mut policy = read_policy(&self.nodes.view().front, deadline(request.timeout_ms)).await?;
        let is_derived = !policy.values.contains_key(&PolicySetting::GroupBytes);
        if is_derived {
            let bytes = group_bytes(&policy, &self.nodes.all().await);
            policy.values.insert(PolicySetting::GroupBytes, bytes);
        }
        let setting = |&setting: &PolicySetting| {
            let number = policy.get(setting);
            let about = setting.about();
            let text = policy_text::format(setting, number);
            // A restore or a standby copies the value, and must derive a size for its own disks.
            let (value, description) = match setting {
                PolicySetting::GroupBytes if is_derived => {
                    (policy_text::AUTO.to_owned(), format!("{about} (now {text})"))
                }
                _ => (text, about.to_owned()),
            };
            v1::BalanceSetting { name: setting.name().to_owned(), value, number, description }
        };
        let leader_zones = v1::BalanceSetting {
            name: LEADER_ZONES.to_owned(),
            value: policy.leader_zones.join(","),
            number: policy.leader_zones.len() as u64,
            description: "zones that should hold the leaders, best first".to_owned(),
        };
        Ok(v1::BalancePolicy {
            mode: policy.mode().to_string(),
            paused: policy.is_paused(),
            settings: PolicySetting::ALL.iter().map(setting).chain([leader_zones]).collect(),
            available: true,
        })
    }

    pub async fn set(&self, request: v1::SetPolicyRequest) -> Result<v1::BalanceChange, Error> {
        let kind = if request.name.replace('-', "_") == LEADER_ZONES {
            let zones = request.value.split_terminator(',').map(|zone| zone.trim().to_owned());
            CatalogCommandKind::LeaderZones(zones.collect())
        } else {
            let (setting, value) = policy_text::parse(&request.name, &request.value)?;
            CatalogCommandKind::Placement(PlacementCommand::SetPolicy { setting, value })
        };
        let id = request_id(&request.request_id)?;
        let deadline = deadline(request.timeout_ms);
        self.propose(id, request.actor, kind, deadline).await
    }

    async fn pin(&self, request: v1::ChangeGroupRequest) -> Result<v1::BalanceChange, Error> {
        let id = request_id(&request.request_id)?;
        let command = PlacementCommand::PinGroup { group: GroupId(request.group_id), on: !request.undo };
        self.propose(id, request.actor, CatalogCommandKind::Placement(command), deadline(request.timeout_ms)).await
    }

    async fn plan_locally(&self, request: v1::GetPlanRequest, deadline: Instant) -> Result<v1::BalancePlan, Error> {
        let mode = (!request.mode.is_empty()).then(|| policy_text::parse("mode", &request.mode)).transpose()?;
        let Inputs { catalog, observations, now, .. } = &*self.planner.fresh_inputs(deadline).await?;
        let mut policy = catalog.policy().clone();
        policy.values.extend(mode);
        let plan = plan(catalog, &policy, observations, *now);
        let actions = plan.actions.into_iter().map(|action| v1::PlannedAction {
            rule: action.rule.name().to_owned(),
            kind: action.step.name().to_owned(),
            action: action.step.to_string(),
            reason: action.reason,
        });
        let blocked = plan.blocked.into_iter().map(|blocked| v1::BlockedAction {
            rule: blocked.rule.name().to_owned(),
            subject: blocked.subject.to_string(),
            reason: blocked.reason,
        });
        let mode = policy.mode().to_string();
        let paused = policy.is_paused();
        Ok(v1::BalancePlan { mode, paused, actions: actions.collect(), blocked: blocked.collect() })
    }

    async fn explain_locally(&self, request: v1::ExplainRequest, deadline: Instant) -> Result<v1::Explanation, Error> {
        let (subject, unknown) = match request.subject.ok_or(WireError::Missing("subject"))? {
            explain_request::Subject::NodeId(id) => {
                (Subject::Node(NodeId(id)), CatalogRefusal::UnknownNode { node: NodeId(id) })
            }
            explain_request::Subject::GroupId(id) => {
                (Subject::Group(GroupId(id)), CatalogRefusal::UnknownGroup { group: GroupId(id) })
            }
            explain_request::Subject::RouteId(id) => {
                (Subject::Route(RouteId(id)), CatalogRefusal::UnknownRoute { route: RouteId(id) })
            }
        };
        let Inputs { catalog, observations, now, .. } = &*self.planner.fresh_inputs(deadline).await?;
        let lines = explain(catalog, catalog.policy(), observations, *now, subject);
        Ok(v1::Explanation { lines: lines.ok_or_else(|| catalog_refusal_to_error(&unknown))? })
    }

    async fn create_locally(
        &self,
        request: v1::CreateGroupRequest,
        deadline: Instant,
    ) -> Result<v1::CreateGroupResponse, Error> {
        let id = request_id(&request.request_id)?;
        let named: BTreeSet<NodeId> = request.node_ids.iter().copied().map(NodeId).collect();
        if named.len() < request.node_ids.len() {
            return Err(invalid("a node is named twice, but holds at most one replica of a group"));
        }
        let create = |(founder, nodes)| PlacementCommand::CreateGroup { founder, nodes, pinned: !named.is_empty() };
        let mut command = create((named.first().copied().unwrap_or(NodeId(0)), named.clone()));
        let Inputs { catalog, observations, now, .. } = &*self.planner.fresh_inputs(deadline).await?;
        if !catalog.has_applied(id) {
            if !named.is_empty() {
                check(catalog, id, &command)?;
            }
            command = create(place_group(catalog, observations, *now, &named).map_err(refusal)?);
        }
        let command = op::catalog::create_group(command);
        let group = self.nodes.view().front.run_catalog(id, actor(request.actor), command, deadline).await?;
        Ok(v1::CreateGroupResponse { group_id: group.id.0 })
    }

    async fn retire_locally(
        &self,
        request: v1::ChangeGroupRequest,
        deadline: Instant,
    ) -> Result<v1::BalanceChange, Error> {
        let id = request_id(&request.request_id)?;
        let group = GroupId(request.group_id);
        let command = PlacementCommand::RetireGroup { group, on: !request.undo };
        let Inputs { catalog, observations, now, .. } = &*self.planner.fresh_inputs(deadline).await?;
        if check(catalog, id, &command)? && !request.undo {
            check_retire(catalog, observations, *now, group).map_err(refusal)?;
        }
        self.propose(id, request.actor, CatalogCommandKind::Placement(command), deadline).await
    }

    async fn decommission_locally(
        &self,
        request: v1::DecommissionNodeRequest,
        deadline: Instant,
    ) -> Result<v1::BalanceChange, Error> {
        let id = request_id(&request.request_id)?;
        let node = NodeId(request.node_id);
        let command = PlacementCommand::Decommission { node, on: !request.undo };
        // The inputs stay locked until the command has applied, so two requests cannot count on each other's node.
        let Inputs { catalog, observations, now, .. } = &*self.planner.fresh_inputs(deadline).await?;
        if check(catalog, id, &command)? && !request.undo {
            check_decommission(catalog, observations, *now, node).map_err(refusal)?;
        }
        self.propose(id, request.actor, CatalogCommandKind::Placement(command), deadline).await
    }

    async fn propose(
        &self,
        id: RequestId,
        named: String,
        kind: CatalogCommandKind,
        deadline: Instant,
    ) -> Result<v1::BalanceChange, Error> {
        let changed =
            self.nodes.view().front.run_catalog(id, actor(named), op::catalog::change(kind), deadline).await?;
        Ok(v1::BalanceChange { changed })
    }
}

/// Reads the balance policy.
pub(crate) async fn read_policy(front: &Front, deadline: Instant) -> Result<Policy, Error> {
    let mut policy = Policy::default();
    for row in front.coordinator().catalog_rows(CatalogPart::Meta, u32::MAX, deadline).await? {
        if let CatalogRow::Policy(stored) = row {
            policy = stored;
        }
    }
    Ok(policy)
}

/// Returns the catalog's refusal of `command`, or else whether it is a new change that the planner should check too.
fn check(catalog: &Catalog, request_id: RequestId, command: &PlacementCommand) -> Result<bool, Error> {
    if catalog.has_applied(request_id) {
        return Ok(false);
    }
    let kind = CatalogCommandKind::Placement(command.clone());
    let command = CatalogCommand {
        request_id,
        actor: actor(String::new()),
        now: catalog.clock(),
        follower: None,
        hold: None,
        kind,
    };
    let (reply, _) = catalog.dry_run(&command).map_err(|refusal| catalog_refusal_to_error(&refusal))?;
    Ok(reply != CatalogReply::Done { changed: false })
}

fn refusal(why: String) -> Error {
    Error::definite(Reason::FailedPrecondition, why + "; nothing was changed")
}
