//! A cluster, and the shell in which its operator types the lines of the table.

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use drover_client::NodeId;
use drover_testkit::Cluster;
use drover_testkit::cluster::{Port, TIMEOUT, build_with_version, drover_binary, spawn};
use drover_testkit::wait::{eventually, wait_until};

use crate::port::with_all_ports;

pub struct Site {
    /// Comes first, so that the processes end before their directory is deleted.
    background: Vec<Background>,
    cluster: Cluster,
    /// `$SPARE1` and `$SPARE2`, each followed by a port for its console.
    spare: Vec<Port>,
}

/// A process that runs until the cluster ends, and its command line.
struct Background(Child, String);

impl Drop for Background {
    fn drop(&mut self) {
        // These fail only if the process has already exited.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl Site {
    /// `header` is a name and the options that the table lists.
    pub async fn start(header: &str) -> Self {
        let mut options = BTreeMap::new();
        let mut is_distant = false;
        let mut builder = Cluster::builder().nodes(1).data_groups(1);
        for word in header.split(' ').skip(1) {
            builder = match word.split_once('=').unwrap_or((word, "")) {
                ("nodes", count) => builder.nodes(count.parse().unwrap()),
                ("groups", count) => builder.data_groups(count.parse().unwrap()),
                ("distant", _) => {
                    is_distant = true;
                    builder.nodes(3).with_proxies()
                }
                ("tls", _) => builder.with_tls(),
                ("ports", _) => with_all_ports(builder),
                (setting, value) if setting.contains('.') => match value.parse::<i64>() {
                    Ok(number) => builder.set(setting, number),
                    Err(_) => builder.set(setting, value),
                },
                (option, value) => {
                    options.insert(option, value);
                    builder
                }
            };
        }
        let cluster = if options.remove("empty").is_some() {
            builder.nodes(0).prepare_without_ids().unwrap()
        } else {
            builder.prepare().unwrap()
        };
        if let Some(version) = options.remove("version") {
            let binary = build_with_version(version, cluster.dir()).unwrap();
            cluster.nodes().iter().for_each(|node| node.set_binary(Some(binary.clone())));
        }
        assert!(options.is_empty(), "{header}");
        if !cluster.nodes().is_empty() {
            cluster.start_all(TIMEOUT).await.unwrap();
        }
        if is_distant {
            cluster.slow_links(&cluster.node_ids(), Duration::from_millis(20));
        }
        Self { background: Vec::new(), cluster, spare: Port::take_consecutive(4).unwrap() }
    }

    fn command(&self, line: &str) -> Command {
        let mut shell = Command::new("bash");
        let cluster = &self.cluster;
        let path =
            format!("{}:{}", drover_binary().unwrap().parent().unwrap().display(), std::env::var("PATH").unwrap());
        shell.args(["--norc", "-euo", "pipefail", "-c", line]).current_dir(cluster.dir()).stdin(Stdio::null());
        shell.env_clear().env("PATH", path).envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
        let spare = [self.spare[0].address(), self.spare[2].address()];
        // Without nodes, the default endpoint would be that of any cluster on this machine.
        let endpoints = if cluster.nodes().is_empty() { spare[0].clone() } else { cluster.endpoints().join(",") };
        shell.env("DROVER_ENDPOINTS", endpoints).envs(["SPARE1", "SPARE2"].into_iter().zip(spare));
        shell.envs(cluster.certs_dir().map(|dir| ("DROVER_CERTS_DIR", dir)));
        for node in cluster.nodes() {
            let id = node.id();
            shell.env(format!("DATA{id}"), node.data_dir()).env(format!("LOG{id}"), node.log_path());
            shell.env(format!("NODE{id}"), node.grpc_address()).env(format!("ADMIN{id}"), node.admin_address());
        }
        if let Some(node) = cluster.nodes().first().filter(|node| node.serves_s3()) {
            shell.env("ETCD", node.etcd_address()).env("S3", node.s3_address());
            shell.env("REDIS", format!("redis://{}", node.redis_address()));
        }
        shell
    }

    /// Returns all that the line prints, as an error if it fails.
    pub async fn shell(&self, line: &str) -> Result<String, String> {
        let output = tokio::process::Command::from(self.command(line)).kill_on_drop(true).output().await.unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Starts a program whose output goes to the file `background.log`.
    pub fn spawn(&mut self, line: &str) {
        let command = self.command(&format!("exec {line} >>background.log 2>&1"));
        self.background.push(Background(spawn(command).unwrap(), line.to_owned()));
    }

    /// Runs a command from a message. `values` replace its placeholders, as in `REPO=backups SIZE=1GiB`.
    pub async fn follow(&mut self, printed: &str, values: &str) {
        let values = BTreeMap::from_iter(values.split_whitespace().map(|pair| pair.split_once('=').unwrap()));
        let mut words = Vec::new();
        let mut previous = "";
        for word in printed.split(' ') {
            words.push(*values.get(&*format!("{previous}:{word}")).or(values.get(word)).unwrap_or(&word));
            previous = word;
        }
        // The value of `+` is what the message asks to add in words.
        words.extend(values.get("+"));
        let line = words.join(" ");
        match (&words[..], values.get("node")) {
            (["drover", "server", flags @ ..], Some(id)) => {
                let id = NodeId(id.parse().unwrap());
                self.cluster.node(id).add_flags(flags);
                self.restart(id).await;
            }
            (["drover", "server", flags @ ..], None) => {
                self.spawn(&line);
                if let Some(at) = flags.iter().position(|flag| *flag == "--listen") {
                    let serves = format!("drover get any --endpoints {} || test $? = 1", flags[at + 1]);
                    wait_until(&line, 3 * TIMEOUT, async || self.shell(&serves).await).await.unwrap();
                }
            }
            (["etcd", flags @ ..], _) => {
                let running = self.background.pop().unwrap().1.clone();
                self.spawn(&format!("{running} {}", flags.join(" ")));
                let serves = "etcdctl --endpoints $SPARE1 get any";
                eventually(&line, async || self.shell(serves).await).await;
            }
            _ => drop(self.shell(&line).await.unwrap_or_else(|output| panic!("{line}: {output}"))),
        }
    }

    pub async fn change_processes(&mut self, action: &str, argument: &str) {
        let words = Vec::from_iter(argument.split(' '));
        let node = || NodeId(words[0].parse().unwrap());
        match action {
            "add" => drop(self.cluster.add_node(None).await.unwrap()),
            "kill" => self.cluster.node(node()).kill().unwrap(),
            "start" => self.cluster.node(node()).start().unwrap(),
            "restart" => {
                self.cluster.node(node()).add_flags(&words[1..]);
                self.restart(node()).await;
            }
            "clock" => {
                self.cluster.node(NodeId(1)).shift_clock(argument.parse::<i64>().unwrap() * 3_600_000);
                self.restart(NodeId(1)).await;
            }
            "stop" => drop(self.background.pop()),
            _ => panic!("the table has no action {action}"),
        }
    }

    async fn restart(&self, id: NodeId) {
        let node = self.cluster.node(id);
        node.set_binary(None);
        node.restart().unwrap();
        eventually("the node to respond", async || self.cluster.node_status(id).await).await;
    }
}
