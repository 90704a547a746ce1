//! `drover keyspace`: named sets of keys, the adoption of a prefix into one, and who writes a served one.
//!
//! A command records its change in the catalog, and the cluster then copies or deletes the keys in the background.
//! Waiting only polls, so interrupting it stops no work. `create` and `adopt` are safe to repeat, and `drop` asks
//! first.

mod drop;
mod report;

use std::time::{Duration, Instant};

use bytesize::ByteSize;
use clap::{Subcommand, ValueEnum};
use drover_client::{AdoptOptions, AttachOptions, Client, Keyspace, KeyspaceOptions, KeyspaceState};

use super::notation::parse_period;
use super::retry::may_pass;
use super::scope::parse_name;
use super::{Exit, Global, Output, Settle, change, notice};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between lines of progress within one state.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a keyspace, empty or from a prefix; safe to repeat
    Create {
        /// Up to 63 of a-z, 0-9, - and _, starting with a letter
        #[arg(value_parser = parse_name)]
        name: String,
        /// The prefix of `default` that holds its keys now, with escapes as for `drover kv`
        #[arg(long, value_name = "PREFIX")]
        from_prefix: Option<String>,
        /// Whether to start moving the keys out of the prefix [default: the cluster's policy]
        #[arg(long, requires = "from_prefix")]
        adopt: Option<Choice>,
    },
    /// Move a keyspace's keys out of its prefix while both keep serving
    ///
    /// An adoption cannot be undone. Run the command again to change its limits.
    Adopt {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: String,
        /// Maximum pause of requests for each attempt to switch, up to 60s [initially: 1s]
        #[arg(long, value_parser = parse_period, value_name = "DURATION")]
        max_pause: Option<Duration>,
        /// Maximum bytes copied per second; 0 for no limit [initially: 50MiB]
        #[arg(long, value_name = "BYTES", value_parser = crate::cli::notation::parse_rate)]
        max_rate: Option<ByteSize>,
        /// Print the progress until the adoption has finished; Ctrl-C ends only the wait
        #[arg(long)]
        wait: bool,
    },
    /// Choose whether `create --from-prefix` adopts by default
    Policy {
        /// Applies only to keyspaces that are created later
        #[arg(long)]
        adopt: Choice,
    },
    /// Forward or refuse requests for an adopted prefix in `default`
    Legacy {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: String,
        mode: Legacy,
    },
    /// Close a served keyspace to its clients, and allow native writes
    Detach {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Open a served keyspace to its clients, and refuse native writes
    Attach {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Keep a served keyspace's old versions until its clients compact them
    ///
    /// This holds back garbage collection in the whole cluster.
    History {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: String,
        /// The longest that versions are kept, such as 24h, or `off`
        #[arg(value_parser = parse_history, value_name = "DURATION")]
        max_age: Duration,
    },
    /// Limit a keyspace's live data, or remove the limit
    ///
    /// Above it, the keyspace refuses new data as on a full disk. Consumers and deletes continue.
    Quota {
        /// The keyspace; each of Redis's numbered databases is one
        #[arg(value_parser = parse_name)]
        name: String,
        /// The limit on the keys and values of one replica, without old versions, such as 10GiB
        #[arg(long, value_name = "SIZE", value_parser = parse_quota, required_unless_present = "remove")]
        bytes: Option<u64>,
        /// Remove the limit
        #[arg(long, conflicts_with = "bytes")]
        remove: bool,
    },
    /// List the keyspaces with their states and sizes
    List,
    /// Show the policy and the progress of adoptions, or one keyspace
    Status {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: Option<String>,
    },
    /// Delete a keyspace and its keys; of an alias, only the name
    Drop(drop::Args),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Choice {
    Yes,
    No,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Legacy {
    Forward,
    Refuse,
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let connect = global.connect_cluster();
    let actor = &global.actor();
    let check = Settle::Check("keyspace status".to_owned());
    let mut show = |keyspace: Keyspace| report::one(global, output, &keyspace);
    match command {
        Command::Create { name, from_prefix, adopt } => {
            let mut options = KeyspaceOptions::default();
            options.prefix = from_prefix.map(|prefix| global.notation().parse_prefix(&prefix)).transpose()?;
            options.adopt = adopt.map(|choice| choice == Choice::Yes);
            let created = change(Settle::Again, connect.await?.create_keyspace(&name, options, actor)).await?;
            report::one(global, output, &created)?;
            match (adopt, created.state() == KeyspaceState::Alias) {
                (Some(Choice::Yes), true) => {
                    notice(&format!("warning: {name} already exists as an alias; run `drover keyspace adopt {name}`"))
                }
                (Some(Choice::No), false) => notice(&format!("warning: {name} has already adopted its prefix")),
                _ => {}
            }
        }
        Command::Adopt { name, max_pause, max_rate, wait } => {
            let client = connect.await?;
            let mut options = AdoptOptions::default();
            options.max_pause = max_pause;
            options.max_bytes_per_second = max_rate.map(|rate| rate.as_u64());
            let started = change(Settle::Again, client.adopt_keyspace(&name, options, actor)).await?;
            report::one(global, output, &started)?;
            if wait {
                follow(global, &client, started, output).await?;
            }
        }
        Command::Policy { adopt } => {
            let status = change(check, connect.await?.set_keyspace_policy(adopt == Choice::Yes, actor)).await?;
            report::policy(global, output, status.adopt)?;
        }
        Command::Legacy { name, mode } => {
            show(change(check, connect.await?.set_keyspace_legacy(&name, mode == Legacy::Refuse, actor)).await?)?;
        }
        Command::Detach { name } => show(change(check, connect.await?.detach_keyspace(&name, actor)).await?)?,
        Command::Attach { name } => {
            show(change(check, connect.await?.attach_keyspace(&name, AttachOptions::default(), actor)).await?)?;
        }
        Command::History { name, max_age } => {
            show(change(check, connect.await?.set_keyspace_history(&name, max_age, actor)).await?)?;
        }
        Command::Quota { name, bytes, remove: _ } => {
            show(change(Settle::Again, connect.await?.set_keyspace_quota(&name, bytes, actor)).await?)?;
        }
        Command::List => report::list(global, output, &connect.await?.keyspaces(true).await?.keyspaces)?,
        Command::Status { name: None } => report::status(global, output, &connect.await?.keyspaces(true).await?)?,
        Command::Status { name: Some(name) } => show(connect.await?.keyspace_status(&name, true).await?)?,
        Command::Drop(args) => return drop::run(global, args, output).await,
    }
    Ok(Exit::Done)
}

fn parse_quota(text: &str) -> Result<u64, &'static str> {
    let bytes = text.parse::<ByteSize>().ok().map(|size| size.0).filter(|bytes| *bytes > 0);
    bytes.ok_or("expected a size above zero, such as 10GiB; --remove removes a quota")
}

fn parse_history(text: &str) -> Result<Duration, String> {
    if text == "off" { Ok(Duration::ZERO) } else { parse_period(text).map_err(|why| format!("{why}; or write `off`")) }
}

/// Prints the progress of an adoption until it has finished.
async fn follow(global: &Global, client: &Client, mut shown: Keyspace, output: &mut Output) -> anyhow::Result<()> {
    let mut shown_at = Instant::now();
    let phase = |keyspace: &Keyspace| (keyspace.state, keyspace.holds_gc, keyspace.stalled);
    while shown.holds_gc || matches!(shown.state(), KeyspaceState::Switching | KeyspaceState::Copying) {
        output.flush()?;
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_due = shown_at.elapsed() >= REPORT_INTERVAL;
        match client.keyspace_status(&shown.name, false).await {
            Ok(now) if phase(&now) != phase(&shown) || (is_due && now != shown) => {
                report::one(global, output, &now)?;
                shown = now;
            }
            Err(error) if !may_pass(&error) => {
                return Err(anyhow::Error::from(error).context("the adoption was started, but cannot be followed"));
            }
            Err(error) if is_due => notice(&format!("waiting for the cluster: {error}")),
            Ok(_) | Err(_) => continue,
        }
        shown_at = Instant::now();
    }
    Ok(())
}
