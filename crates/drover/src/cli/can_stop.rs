//! `drover node can-stop`: whether every group can commit without some nodes.
//!
//! The command evaluates the nodes' statuses itself, so it also checks a cluster of an older release before an upgrade.

use std::time::Duration;

use drover_report::health::{StopCheck, StopRequest};

use super::{Exit, Global, Output, health, notation};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A node's id, its advertised address, or its host name, which may be cut at a dot
    #[arg(value_name = "NODE", required_unless_present = "zone")]
    nodes: Vec<String>,
    /// Check all nodes of this zone
    #[arg(long, value_delimiter = ',', value_name = "ZONE")]
    zone: Vec<String>,
    /// Keep checking until the nodes can stop, for at most this long
    #[arg(long, value_parser = notation::parse_duration, value_name = "DURATION")]
    wait: Option<Duration>,
    /// Skip a NODE that is not in the cluster, such as one that was removed
    #[arg(long)]
    ignore_unknown: bool,
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let request = StopRequest { nodes: args.nodes, zones: args.zone, ignore_unknown: args.ignore_unknown };
    let answer = match args.wait {
        Some(limit) => wait(limit, || check(global, &request)).await?,
        None => check(global, &request).await?,
    };
    let printed = if global.json { output.json(&answer) } else { print(output, &answer) };
    // Ignore a print error after a refusal: the CLI treats a broken pipe as success, and would exit with 0.
    if answer.can_stop { Ok(printed.map(|()| Exit::Done)?) } else { Ok(Exit::No) }
}

/// Returns the first positive answer, or a refusal when the time is over.
///
/// After a refusal, it requires two positive answers in a row, a random delay apart. Otherwise all callers that waited
/// for the same node to return would stop their own nodes at once.
async fn wait<F>(limit: Duration, check: impl Fn() -> F) -> anyhow::Result<StopCheck>
where
    F: Future<Output = anyhow::Result<StopCheck>>,
{
    let mut answer = StopCheck::unobserved("no check ended within --wait");
    let repeat = async {
        answer = check().await?;
        while !answer.can_stop {
            tokio::time::sleep(POLL_INTERVAL).await;
            answer = check().await?;
            if answer.can_stop {
                answer = StopCheck::unobserved("--wait ended before a second check confirmed the first yes; try again");
                tokio::time::sleep(POLL_INTERVAL.mul_f64(rand::random_range(1.0..8.0))).await;
                answer = check().await?;
            }
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(limit, repeat).await.unwrap_or(Ok(()))?;
    Ok(answer)
}

/// A cluster that does not answer is a "no". Wrong arguments or credentials are an error.
async fn check(global: &Global, request: &StopRequest) -> anyhow::Result<StopCheck> {
    let observe = async {
        let client = global.connect_cluster().await?;
        // This poll finds the nodes that are down, so that the read of the catalog avoids them.
        client.status().await?;
        let groups = client.with_deadline(health::DETAILS_TIMEOUT.min(client.deadline())).groups().await;
        anyhow::Ok(request.check(groups.map_err(|error| error.message), &client.status().await?.nodes))
    };
    observe.await.or_else(|error| match health::unreachable(&error) {
        Some(_) => Ok(StopCheck::unobserved(&error.to_string())),
        None => Err(error),
    })
}

fn print(output: &mut Output, answer: &StopCheck) -> std::io::Result<()> {
    let ids: Vec<String> = answer.nodes.iter().map(u64::to_string).collect();
    let nodes = match &ids[..] {
        [] => "the nodes".to_owned(),
        [id] => format!("node {id}"),
        _ => format!("nodes {}", ids.join(", ")),
    };
    output.line(&format!("{nodes} {} stop now", if answer.can_stop { "can" } else { "cannot" }))?;
    answer.obstacles.iter().try_for_each(|obstacle| output.line(&format!("  {}", obstacle.reason)))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Gives these answers, and then hangs.
    async fn wait_for(answers: &[bool], limit: Duration) -> StopCheck {
        let answers = RefCell::new(answers.iter());
        let check = || async {
            let next = answers.borrow_mut().next();
            let Some(&can_stop) = next else { return std::future::pending().await };
            let mut answer = StopCheck::unobserved("a node is down");
            answer.can_stop = can_stop;
            Ok(answer)
        };
        wait(limit, check).await.unwrap()
    }

    #[tokio::test]
    async fn a_yes_after_a_refusal_counts_only_once_it_is_confirmed() {
        assert!(wait_for(&[true], POLL_INTERVAL).await.can_stop);
        assert!(!wait_for(&[false, true], 2 * POLL_INTERVAL).await.can_stop);
    }
}
