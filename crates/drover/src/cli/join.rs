//! `drover node join`: registers a new node and creates its data directory and configuration file.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use drover_client::{ClusterId, NewNode, NodeId};
use drover_datadir::NewDataDir;
use drover_server::node::{CAPABILITIES, build_version};
use serde_json::json;
use toml::toml;

use super::node::check_advice;
use super::{Exit, Global, Output, UsageError, change, notice};

/// `drover node join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Empty directory for the node's data
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Configuration file to write; it must not exist
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Listen address for clients and other nodes
    #[arg(long, value_name = "IP:PORT")]
    grpc_listen: SocketAddr,
    /// Listen address for health checks and metrics
    #[arg(long, value_name = "IP:PORT")]
    admin_listen: SocketAddr,
    /// Advertised gRPC address, if it differs from --grpc-listen
    #[arg(long, value_name = "HOST:PORT")]
    grpc_advertise: Option<String>,
    /// Advertised admin address, if it differs from --admin-listen
    #[arg(long, value_name = "HOST:PORT")]
    admin_advertise: Option<String>,
}

pub async fn run(global: &Global, args: JoinArgs, output: &mut Output) -> anyhow::Result<Exit> {
    // Only a node may register one.
    let client = Global { credentials: global.credentials.of_node(), ..global.clone() }.connect().await?;
    let certs_dir = global.credentials.certs_dir.as_ref().map(std::path::absolute).transpose()?;
    for (listen, advertise, flag) in [
        (args.grpc_listen, &args.grpc_advertise, "--grpc-advertise"),
        (args.admin_listen, &args.admin_advertise, "--admin-advertise"),
    ] {
        if listen.ip().is_unspecified() && advertise.is_none() {
            let message =
                format!("{listen} is a wildcard address: set {flag} to an address that other hosts can reach");
            return Err(UsageError(message).into());
        }
    }
    let grpc_address = args.grpc_advertise.clone().unwrap_or_else(|| args.grpc_listen.to_string());
    if let Some(dir) = &certs_dir {
        super::cert::ensure_node_is_named(dir, &grpc_address)?;
    }
    // The cluster trusts the actor that a node sends, so send the authenticated name.
    let actor = if certs_dir.is_some() { "node".to_owned() } else { global.actor() };
    let seeds: Vec<String> = client.nodes().await?.into_iter().map(|node| node.grpc_address).collect();
    let version = build_version().map_err(anyhow::Error::msg)?;
    // Do the local steps that can fail before the cluster allocates a node id. Create the configuration file last,
    // because a leftover file would block the next attempt.
    let data_dir = std::path::absolute(&args.data_dir).context("the data directory has no absolute path")?;
    let prepared = NewDataDir::prepare(&data_dir)?;
    let mut file = create(&args.config)?;
    let node = NewNode {
        store: prepared.store_id().0,
        grpc_address,
        admin_address: args.admin_advertise.clone().unwrap_or_else(|| args.admin_listen.to_string()),
        version: (version.major, version.minor),
        capabilities: CAPABILITIES.iter().map(|&name| name.to_owned()).collect(),
    };
    let registered = change(check_advice(), client.register_node(&node, &actor)).await;
    if registered.is_err() {
        // This command just created the file, and it is still empty.
        let _ = std::fs::remove_file(&args.config);
    }
    let (id, cluster) = registered?;
    let text = configuration(&args, &data_dir, certs_dir.as_deref(), id, cluster, &seeds);
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.with_context(|| format!("cannot write {}; node {id} is registered, remove it", args.config.display()))?;
    prepared.claim(cluster, id).with_context(|| format!("node {id} is registered, remove it"))?;
    let config = args.config.display().to_string();
    let is_exposed = [args.grpc_listen, args.admin_listen].iter().any(|at| !at.ip().to_canonical().is_loopback());
    let is_insecure = is_exposed && certs_dir.is_none();
    if is_insecure {
        notice("warning: the node listens beyond loopback without TLS or authentication, so it needs --insecure");
    }
    let flag = if is_insecure { " --insecure" } else { "" };
    let head = format!("node {id} has joined cluster {cluster}; start it with");
    let object = json!({ "node": id.0, "cluster_id": cluster.to_string(), "config": config });
    global.print_lines(output, [head, format!("    drover server --config {config}{flag}")], object)?;
    Ok(Exit::Done)
}

fn create(path: &Path) -> anyhow::Result<std::fs::File> {
    match std::fs::File::create_new(path) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            bail!("{} already exists; nothing was changed", path.display())
        }
        created => created.with_context(|| format!("cannot create {}; nothing was changed", path.display())),
    }
}

fn configuration(
    args: &JoinArgs,
    data_dir: &Path,
    certs_dir: Option<&Path>,
    id: NodeId,
    cluster: ClusterId,
    seeds: &[String],
) -> String {
    let mut node = toml! {
        id = (i64::try_from(id.0).unwrap_or(i64::MAX))
        data_dir = (data_dir.to_string_lossy())
        grpc_listen = (args.grpc_listen.to_string())
        admin_listen = (args.admin_listen.to_string())
    };
    for (name, address) in [("grpc_advertise", &args.grpc_advertise), ("admin_advertise", &args.admin_advertise)] {
        node.extend(address.as_deref().map(|address| (name.to_owned(), address.into())));
    }
    let mut root = toml! {
        node = node
        cluster = { id = (cluster.to_string()), join = (seeds.join(",")) }
    };
    if let Some(dir) = certs_dir {
        root.extend(toml! { tls = { certs_dir = (dir.to_string_lossy()) } });
    }
    root.to_string()
}

#[cfg(test)]
mod tests {
    use drover_config::{Config, Sources};

    use super::*;

    #[test]
    fn the_generated_configuration_loads() {
        let temp = tempfile::tempdir().unwrap();
        let args = JoinArgs {
            data_dir: "data".into(),
            config: temp.path().join("node.toml"),
            grpc_listen: "127.0.0.1:7430".parse().unwrap(),
            admin_listen: "127.0.0.1:7431".parse().unwrap(),
            grpc_advertise: Some("far.example:7430".to_owned()),
            admin_advertise: None,
        };
        let seeds = ["a:1".to_owned(), "b:2".to_owned()];
        let text =
            configuration(&args, Path::new("/data"), Some(Path::new("/certs")), NodeId(4), ClusterId([7; 16]), &seeds);
        create(&args.config).unwrap().write_all(text.as_bytes()).unwrap();
        let config = Config::load(&Sources { file: Some(args.config.clone()), ..Sources::default() }).unwrap();
        assert_eq!((config.node.id, config.cluster.id), (NodeId(4), ClusterId([7; 16])));
        assert_eq!(config.cluster.join.0.iter().map(|seed| seed.as_str()).collect::<Vec<_>>(), ["a:1", "b:2"]);
        assert_eq!(config.advertised_grpc().as_str(), "far.example:7430");
        assert!(config.enforces_authentication());
        assert!(create(&args.config).unwrap_err().to_string().contains("already exists"));
    }
}
