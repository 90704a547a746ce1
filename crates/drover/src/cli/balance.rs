//! `drover balance`: the planner's policy, its plan and its reasons.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use clap::{Subcommand, ValueEnum};
use drover_catalog::LEADER_ZONES;
use drover_client::{BalancePlan, BalancePolicy, BalanceSubject, Client, Error, GroupId, NodeId, RouteId};
use drover_report::health::{PAUSED, balance_summary};
use indicatif::ProgressBar;
use serde_json::{Value, json};

use super::retry::may_pass;
use super::{Exit, Global, Output, Settle, change, notice};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the policy
    Show,
    /// Change a setting of the policy
    Set {
        /// A name from `drover balance show`
        name: String,
        value: String,
    },
    /// Show what the planner would start now; changes nothing
    Plan {
        /// Plan as if this mode were set
        #[arg(long, value_parser = ["off", "repair", "full"])]
        mode: Option<String>,
    },
    /// Explain what the planner does with a node, group or route
    Why { kind: Kind, id: u64 },
    /// Start no new actions; running ones finish
    Pause,
    /// Start actions again
    Resume,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Kind {
    Node,
    Group,
    Route,
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let mut set = async |name: &str, value: &str, done: &str| {
        let changed = change(Settle::Again, client.set_balance_policy(name, value, &global.actor())).await?;
        global.print(output, done, json!({ "name": name, "value": value, "changed": changed }))?;
        anyhow::Ok(())
    };
    match command {
        Command::Set { name, value } if value.is_empty() => set(&name, "", &format!("{name} is empty")).await?,
        Command::Set { name, value } => set(&name, &value, &format!("{name} is {value}")).await?,
        Command::Pause => set("paused", "true", PAUSED).await?,
        Command::Resume => set("paused", "false", "the planner is running").await?,
        Command::Show => print_policy(global.json, output, client.balance_policy().await?)?,
        Command::Plan { mode } => print_plan(global.json, output, client.balance_plan(mode.as_deref()).await?)?,
        Command::Why { kind, id } => {
            let subject = match kind {
                Kind::Node => BalanceSubject::Node(NodeId(id)),
                Kind::Group => BalanceSubject::Group(GroupId(id)),
                Kind::Route => BalanceSubject::Route(RouteId(id)),
            };
            let lines = client.explain_balance(subject).await?;
            global.print_lines(output, &lines, json!({ "lines": lines }))?;
        }
    }
    Ok(Exit::Done)
}

/// The policy as one object. Sizes are in bytes and durations in milliseconds.
pub fn policy_json(policy: &BalancePolicy) -> Value {
    let mut object: Value = policy.settings.iter().map(|setting| (setting.name.clone(), setting.number)).collect();
    if let Some(zones) = policy.settings.iter().find(|setting| setting.name == LEADER_ZONES) {
        object[LEADER_ZONES] = zones.value.split_terminator(',').collect();
    }
    object["mode"] = json!(policy.mode);
    object["paused"] = json!(policy.paused);
    object
}

fn print_policy(as_json: bool, output: &mut Output, policy: BalancePolicy) -> std::io::Result<()> {
    if as_json {
        return output.json(&policy_json(&policy));
    }
    output.line(balance_summary(&policy))?;
    output.line("")?;
    let rows = policy.settings.into_iter().map(|setting| vec![setting.name, setting.value, setting.description]);
    output.table(&["setting", "value", "meaning"], rows.collect())
}

fn print_plan(as_json: bool, output: &mut Output, plan: BalancePlan) -> std::io::Result<()> {
    let BalancePlan { mode, paused, actions, blocked } = plan;
    if as_json {
        return output.json(&json!({ "mode": mode, "paused": paused, "actions": actions, "blocked": blocked }));
    }
    if paused {
        output.line(PAUSED)?;
    }
    if actions.is_empty() {
        output.line(&format!("nothing to start in mode {mode}"))?;
    } else {
        let rows = actions.into_iter().map(|one| vec![one.rule, one.action, one.reason]);
        output.table(&["rule", "action", "reason"], rows.collect())?;
    }
    if blocked.is_empty() {
        return Ok(());
    }
    output.line("")?;
    let rows = blocked.into_iter().map(|one| vec![one.rule, one.subject, one.reason]);
    output.table(&["rule", "waiting", "reason"], rows.collect())
}

/// How often to poll a change that the planner carries out, and how often to ask what holds it up.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PLAN_INTERVAL: Duration = Duration::from_secs(5);

/// Polls until `poll` breaks with a result, and shows the progress that it continues with. While that progress stands
/// still, prints what holds up the planner.
pub async fn wait_for_planner<T>(
    client: &Client,
    poll: impl AsyncFn() -> Result<ControlFlow<T, String>, Error>,
) -> Result<T, Error> {
    let spinner = ProgressBar::new_spinner();
    let mut asked = Instant::now();
    let mut printed = BTreeSet::new();
    loop {
        match poll().await {
            Ok(ControlFlow::Break(result)) => return Ok(result),
            Ok(ControlFlow::Continue(progress)) if progress == spinner.message() => spinner.tick(),
            Ok(ControlFlow::Continue(progress)) => {
                spinner.set_message(progress);
                asked = Instant::now();
            }
            // The change continues even if a poll fails.
            Err(error) if may_pass(&error) => {}
            Err(error) => {
                let message = format!("the change has started, but cannot be followed ({})", error.message);
                return Err(Error::unknown(error.reason, message).caused_by(&error));
            }
        }
        if asked.elapsed() >= PLAN_INTERVAL {
            for (about, line) in obstacles(client.balance_plan(Some("off")).await) {
                if printed.insert(about) {
                    spinner.suspend(|| notice(&format!("waiting: {line}")));
                }
            }
            asked = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What holds up the planner: the subject of each obstacle, and a line about it.
fn obstacles(plan: Result<BalancePlan, Error>) -> Vec<(String, String)> {
    match plan {
        Ok(plan) if plan.paused => vec![("pause".to_owned(), PAUSED.to_owned())],
        Ok(plan) => {
            plan.blocked.iter().map(|one| (one.subject.clone(), format!("{}: {}", one.subject, one.reason))).collect()
        }
        Err(error) => vec![("planner".to_owned(), format!("the planner does not respond: {}", error.message))],
    }
}
