//! `drover dev`: runs a local cluster for development.
//!
//! ```text
//! DIR/LOCK            held by the `drover dev` that uses the directory
//! DIR/plan.json       the cluster's topology, written on the first start
//! DIR/cluster.json    the nodes' addresses; exists while the cluster runs
//! DIR/node-N/node.toml, data/, log
//! ```
//!
//! If startup fails before any node runs, it removes everything it created ([`created`]).
//!
//! Each node is a child process of this executable in its own process group, so Ctrl-C reaches only `drover dev`, which
//! then stops the nodes gracefully. The kernel kills the nodes if `drover dev` dies. It ties them to the *thread* that
//! spawned them, so everything here runs on the main thread.

mod created;
mod plan;
mod ports;
mod process;
mod ready;
mod supervisor;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use created::CreatedPaths;
use drover_config::{Config, ConfigError, Memory, PORTS, Sources};
use drover_datadir::durable;
use plan::{Plan, PlanArgs};
use ports::ProtocolPorts;
use process::{NodeProcess, NodeSpec};
use serde_json::json;
use supervisor::{Options, supervise};

use crate::cli::{self, UsageError};
use crate::server_cmd;

/// Arguments of `drover dev`.
#[derive(Debug, Args)]
pub struct DevArgs {
    /// Cluster directory. Reuse it to restart the same cluster.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    ports: ProtocolPorts,
    /// Memory to divide among the nodes, such as 16GiB or 50% [default: the container's limit].
    #[arg(long, value_name = "SIZE")]
    memory: Option<Memory>,
    /// Restart nodes that exit or are killed.
    #[arg(long)]
    restart: bool,
    /// How long to wait for the nodes to become ready.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    ready_timeout: u64,
}

/// Runs a cluster until a signal stops it.
pub fn run(args: DevArgs, certs_dir: Option<&Path>) -> ExitCode {
    match start(&args, certs_dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            cli::notice(&format!("drover dev: {}", cli::format_error(&error)));
            let is_usage =
                |cause: &(dyn std::error::Error + 'static)| cause.is::<UsageError>() || cause.is::<ConfigError>();
            ExitCode::from(if error.chain().any(is_usage) { server_cmd::USAGE } else { server_cmd::FAILED })
        }
    }
}

fn start(args: &DevArgs, certs_dir: Option<&Path>) -> anyhow::Result<()> {
    let mut created = CreatedPaths::default();
    created.dir(&args.data)?;
    let dir = args.data.canonicalize().with_context(|| format!("cannot find {}", args.data.display()))?;
    created.lock(&dir)?;
    let plan = Plan::open(&dir, &args.plan, &mut created)?;
    let nodes = prepare_nodes(&dir, &plan, &args.ports, args.memory, certs_dir, &mut created)?;
    // Another process listening on these addresses would be mistaken for a node.
    nodes.iter().try_for_each(ready::ensure_ports_free)?;
    let options = Options {
        restart: args.restart,
        ready_timeout: Duration::from_secs(args.ready_timeout),
        launch: launch_server,
    };
    let record = dir.join("cluster.json");
    remove_record(&record)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
    created.keep();
    let ended =
        runtime.block_on(supervise(nodes, &options, &|nodes, first| write_record(&record, &plan, nodes, first)));
    remove_record(&record)?;
    ended
}

/// Writes any missing configuration files, then loads each one the way its node will.
fn prepare_nodes(
    dir: &Path,
    plan: &Plan,
    ports: &ProtocolPorts,
    memory: Option<Memory>,
    certs_dir: Option<&Path>,
    created: &mut CreatedPaths,
) -> anyhow::Result<Vec<NodeSpec>> {
    let mut nodes = Vec::new();
    let share = drover_server::start::machine().share(memory, plan.node_ids().count() as u64);
    for id in plan.node_ids() {
        let home = dir.join(format!("node-{id}"));
        let file = home.join("node.toml");
        if !file.exists() {
            created.dir(&home)?;
            let mut text = plan.node_config(id, &home.join("data"))?;
            if let Some(dir) = certs_dir {
                // A restart without the flag must not turn authentication off.
                let dir = toml::Value::from(std::path::absolute(dir)?.to_string_lossy().into_owned());
                text += &format!("\n[tls]\ncerts_dir = {dir}\n");
            }
            created.file(&file, &text)?;
        }
        let env = server_cmd::variables(std::env::vars_os())?;
        let flags = ports.settings(plan, id)?;
        let config = Config::load(&Sources { file: Some(file.clone()), env, flags })?;
        if config.node.id != id || config.cluster.id != plan.cluster_id {
            let why = format!(
                "{} or the environment configures node {} of cluster {}, but the plan expects node {id} of cluster {}; nothing was started",
                file.display(),
                config.node.id,
                config.cluster.id,
                plan.cluster_id,
            );
            return Err(UsageError(why).into());
        }
        let certs_dir = certs_dir.or(config.tls.certs_dir.as_deref());
        if let Some(dir) = certs_dir {
            crate::cli::cert::ensure_node_is_named(dir, config.advertised_grpc().as_str())?;
        }
        nodes.push(NodeSpec {
            id,
            grpc: config.advertised_grpc(),
            admin: config.advertised_admin(),
            ports: config.ports().map(|(port, listen)| (port, listen.into())).collect(),
            config: file,
            certs_dir: certs_dir.map(Path::to_owned),
            log: home.join("log"),
            drain_timeout: config.server.drain_timeout,
            memory_bytes: share.filter(|_| memory.is_some() || config.node.memory.is_none()),
        });
    }
    Ok(nodes)
}

fn launch_server(node: &NodeSpec) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this executable")?);
    command.arg("server").arg("--found").arg("--config").arg(&node.config);
    command.arg("--exit-with-parent").arg(std::process::id().to_string());
    command.args(node.memory_bytes.map(|bytes| format!("--memory={bytes}")));
    if let Some(dir) = &node.certs_dir {
        command.arg("--certs-dir").arg(dir);
    }
    for (port, address) in &node.ports {
        command.arg(format!("--{}-listen", port.name)).arg(address.as_str());
    }
    Ok(command)
}

/// Writes `cluster.json`, and prints it the `first` time.
fn write_record(path: &Path, plan: &Plan, nodes: &[NodeProcess], first: bool) -> anyhow::Result<()> {
    let node = |process: &NodeProcess| {
        let NodeSpec { id, grpc, admin, config, log, ports, .. } = &process.spec;
        let pid = process.pid();
        let mut object = json!({ "id": id, "grpc": grpc, "admin": admin, "pid": pid, "config": config, "log": log });
        for port in PORTS {
            let found = ports.iter().find(|(open, _)| open.name == port.name);
            object[port.name] = found.map(|(_, address)| address.as_str()).into();
        }
        object
    };
    let record = json!({
        "cluster_id": plan.cluster_id.to_string(),
        "pid": std::process::id(),
        "nodes": Vec::from_iter(nodes.iter().map(node)),
        "routes": plan.routes(),
    });
    let text = format!("{}\n", serde_json::to_string_pretty(&record)?);
    durable::write(path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))?;
    if first {
        std::io::stdout().write_all(text.as_bytes()).context("cannot print")?;
    }
    Ok(())
}

fn remove_record(path: &Path) -> anyhow::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use drover_ca::{Authority, Existing, Holder, valid_for};

    use super::*;

    #[test]
    fn a_cluster_checks_its_certificate_and_keeps_tls_across_restarts() {
        let temp = tempfile::tempdir().unwrap();
        let certs = temp.path().join("certs");
        let hour = valid_for(std::time::Duration::from_secs(3_600));
        let ca = Authority::new(&certs, None);
        ca.create(hour).unwrap();
        let id = "05".repeat(16);
        let plan = format!(r#"{{"cluster_id":"{id}","nodes":1,"data_groups":1,"base_port":7400,"split_at":[]}}"#);
        let plan = serde_json::from_str::<Plan>(&plan).unwrap();
        let mut created = CreatedPaths::default();
        let mut prepare = |name: &str, flag: Option<&Path>| {
            ca.issue(&Holder::node(&[name.to_owned()]).unwrap(), hour, Existing::Replace).unwrap();
            prepare_nodes(temp.path(), &plan, &ProtocolPorts::default(), None, flag, &mut created)
                .map(|mut nodes| nodes.remove(0).certs_dir)
        };
        assert!(prepare("localhost", Some(&certs)).unwrap_err().to_string().contains("lacks the host name"));
        assert_eq!(prepare("127.0.0.1", None).unwrap(), Some(certs));
    }
}
