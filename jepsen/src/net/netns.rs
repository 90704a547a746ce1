//! One network namespace per node, joined by a bridge. All names include the harness's process ID, so that the next run
//! can clean up after a killed one.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use anyhow::{Context, Result, anyhow, ensure};

use super::queue::{QUEUE, Queue};
use super::{Addresses, Faults, NoiseKind, sh};

/// Name prefixes, each followed by the process ID.
const PREFIX: &str = "dj";
const BRIDGE: &str = "djb";
const LINK: &str = "djv";
const GRPC_PORT: u16 = 7400;
const ADMIN_PORT: u16 = 7401;
const PROTOCOL_PORT: u16 = 7402;

#[derive(Debug)]
pub struct Namespaces {
    pid: u32,
    /// The third octet of the addresses.
    subnet: u8,
    nodes: u64,
    iptables: &'static str,
    /// Each node's packet queue, created on its first delay fault.
    queues: Mutex<BTreeMap<u64, Queue>>,
}

impl Namespaces {
    pub fn new(nodes: u64) -> Result<Self> {
        ensure!(nodes < 200, "too many nodes for the subnet");
        let iptables = ["iptables-legacy-restore", "iptables-restore"];
        let iptables = iptables.into_iter().find(|name| sh(name, &["--version"]).is_ok());
        let iptables = iptables.ok_or_else(|| anyhow!("iptables not found"))?;
        let net =
            Namespaces { pid: std::process::id(), subnet: free_subnet()?, nodes, iptables, queues: Mutex::default() };
        // On failure, `Drop` removes the partial setup.
        net.make()?;
        Ok(net)
    }

    fn make(&self) -> Result<()> {
        let bridge = format!("{BRIDGE}{}", self.pid);
        let subnet = self.subnet;
        sh("ip", &["link", "add", &bridge, "type", "bridge"])?;
        sh("ip", &["addr", "add", &format!("10.213.{subnet}.254/24"), "dev", &bridge])?;
        sh("ip", &["link", "set", &bridge, "up"])?;
        for node in 1..=self.nodes {
            let namespace = self.namespace(node);
            let link = format!("{LINK}{}n{node}", self.pid);
            sh("ip", &["netns", "add", &namespace])?;
            sh("ip", &["link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &namespace])?;
            sh("ip", &["link", "set", &link, "master", &bridge, "up"])?;
            sh("ip", &["-n", &namespace, "addr", "add", &format!("{}/24", self.address(node)), "dev", "eth0"])?;
            sh("ip", &["-n", &namespace, "link", "set", "eth0", "up"])?;
            sh("ip", &["-n", &namespace, "link", "set", "lo", "up"])?;
        }
        self.apply(&Faults::default()).context("iptables in a namespace")
    }

    fn namespace(&self, node: u64) -> String {
        format!("{PREFIX}{}n{node}", self.pid)
    }

    fn address(&self, node: u64) -> String {
        format!("10.213.{}.{node}", self.subnet)
    }

    pub fn addresses(&self, node: u64) -> Addresses {
        let address = self.address(node);
        let [grpc, admin, protocol] = [GRPC_PORT, ADMIN_PORT, PROTOCOL_PORT].map(|port| format!("{address}:{port}"));
        Addresses { listen: grpc.clone(), advertise: grpc, admin, protocol }
    }

    /// Builds a command in a node's namespace. `ip netns exec` would also create a mount namespace, which keeps
    /// unplugged disks mounted.
    pub fn command(&self, node: u64, program: &Path) -> Result<Command> {
        let path = format!("/run/netns/{}", self.namespace(node));
        let namespace = File::open(&path).context(path)?;
        let mut command = Command::new(program);
        // SAFETY: the closure runs between fork and exec and makes one system call; it does not allocate or lock.
        unsafe {
            command.pre_exec(move || match libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            });
        }
        Ok(command)
    }

    fn hold_back(&self, node: u64, (least_ms, max_ms): (u32, u32)) -> Result<()> {
        let mut queues = self.queues.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if max_ms > 0 && !queues.contains_key(&node) {
            queues.insert(node, Queue::open(&self.namespace(node))?);
        }
        if let Some(queue) = queues.get(&node) {
            queue.delay(least_ms, max_ms);
        }
        Ok(())
    }

    /// Replaces the rules of every node.
    pub fn apply(&self, faults: &Faults) -> Result<()> {
        for node in 1..=self.nodes {
            self.hold_back(node, faults.delay_at(node))?;
            let rules = rules(faults, node, |other| self.address(other), self.subnet);
            let mut restore = self.command(node, Path::new(self.iptables))?;
            restore.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
            let mut child = restore.spawn().context(self.iptables)?;
            child.stdin.take().context("stdin is not piped")?.write_all(rules.as_bytes())?;
            let ended = child.wait_with_output()?;
            let why = String::from_utf8_lossy(&ended.stderr);
            ensure!(ended.status.success(), "{}: {}", self.iptables, why.trim());
        }
        Ok(())
    }

    /// Whether a rule of `own` has matched a packet since `all` was applied. Unreadable counters count as zero.
    pub fn has_met_packets(&self, all: &Faults, own: &Faults) -> bool {
        let program = self.iptables.replace("restore", "save");
        let counted = |node| -> Result<bool> {
            let listed = self.command(node, Path::new(&program))?.args(["-c", "-t", "filter"]).output()?;
            let [all, own] = [all, own].map(|faults| rules(faults, node, |other| self.address(other), self.subnet));
            Ok(has_packets(&String::from_utf8_lossy(&listed.stdout), &all, &own))
        };
        (1..=self.nodes).any(|node| counted(node).unwrap_or(false))
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        remove(self.pid);
    }
}

/// Renders a node's rules for `iptables-restore`.
fn rules(faults: &Faults, node: u64, address: impl Fn(u64) -> String, subnet: u8) -> String {
    let mut text = "*filter\n:INPUT ACCEPT [0:0]\n:FORWARD ACCEPT [0:0]\n:OUTPUT ACCEPT [0:0]\n".to_owned();
    for other in faults.blocked_senders(node) {
        let _ = writeln!(text, "-A INPUT -s {} -j DROP", address(other));
    }
    for noise in faults.noise_at(node) {
        let probability = f64::from(noise.permille) / 1000.0;
        // The mask excludes the clients, which use the bridge address.
        let of = format!("-A INPUT -s 10.213.{subnet}.0/25 -m statistic --mode random --probability {probability}");
        let _ = match noise.kind {
            NoiseKind::Loss => writeln!(text, "{of} -j DROP"),
            NoiseKind::Reset => writeln!(text, "{of} -p tcp -j REJECT --reject-with tcp-reset"),
            NoiseKind::Delay { .. } => writeln!(text, "{of} -j NFQUEUE --queue-num {QUEUE} --queue-bypass"),
            NoiseKind::Lag { .. } => ["INPUT -s", "OUTPUT -d"].into_iter().try_for_each(|way| {
                writeln!(text, "-A {way} 10.213.{subnet}.0/25 -j NFQUEUE --queue-num {QUEUE} --queue-bypass")
            }),
        };
    }
    text.push_str("COMMIT\n");
    text
}

/// Whether the `iptables-save` counters in `saved` show a match for a rule of `own`. That tool reformats rules but
/// keeps their order within a chain, so they are paired with `all` by position.
fn has_packets(saved: &str, all: &str, own: &str) -> bool {
    let own: Vec<&str> = own.lines().collect();
    ["-A INPUT ", "-A OUTPUT "].into_iter().any(|chain| {
        let of_chain = |text: &'static str| move |line: &&str| line.contains(text);
        let rules = all.lines().filter(of_chain(chain));
        let mut counted = saved.lines().filter(of_chain(chain)).zip(rules);
        counted.any(|(line, rule)| line.starts_with('[') && !line.starts_with("[0:") && own.contains(&rule))
    })
}

/// Finds a subnet that no interface uses.
fn free_subnet() -> Result<u8> {
    let output = Command::new("ip").args(["-4", "addr"]).output().context("cannot run ip")?;
    let taken = String::from_utf8_lossy(&output.stdout).into_owned();
    let first = u8::try_from(std::process::id() % 250).unwrap_or(0);
    let mut candidates = (0..250u8).map(|n| ((u16::from(first) + u16::from(n)) % 250) as u8);
    candidates.find(|n| !taken.contains(&format!("10.213.{n}."))).ok_or_else(|| anyhow!("no subnet is free"))
}

/// Removes a harness's namespaces and links, ignoring those already gone.
fn remove(pid: u32) {
    for name in listed(&["netns", "list"], &format!("{PREFIX}{pid}n")) {
        let inside = Command::new("ip").args(["netns", "pids", &name]).output();
        let inside = inside.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
        for pid in inside.split_whitespace().filter_map(|pid| pid.parse::<i32>().ok()) {
            if let Some(pid) = rustix::process::Pid::from_raw(pid) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
        let _ = sh("ip", &["netns", "delete", &name]);
    }
    for name in listed(&["-o", "link"], &format!("{LINK}{pid}n")) {
        let _ = sh("ip", &["link", "delete", &name]);
    }
    let _ = sh("ip", &["link", "delete", &format!("{BRIDGE}{pid}")]);
}

/// Returns the names with `prefix` that `ip` lists.
fn listed(what: &[&str], prefix: &str) -> Vec<String> {
    let output = Command::new("ip").args(what).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    names(&text, prefix)
}

fn names(text: &str, prefix: &str) -> Vec<String> {
    let words = text.split(|c: char| c.is_whitespace() || c == '@' || c == ':');
    let mut found: Vec<String> = words.filter(|word| word.starts_with(prefix)).map(str::to_owned).collect();
    found.sort();
    found.dedup();
    found
}

/// Removes the networks of dead harnesses.
pub fn clean_up_after_others() {
    let mut all = listed(&["netns", "list"], PREFIX);
    all.extend(listed(&["-o", "link"], BRIDGE));
    let mut pids: Vec<u32> = all.iter().filter_map(|name| owner_pid(name)).collect();
    pids.sort_unstable();
    pids.dedup();
    for pid in pids {
        let is_alive = std::fs::read_to_string(format!("/proc/{pid}/comm"))
            .is_ok_and(|name| name.trim().starts_with("drover-jepsen"));
        if !is_alive {
            remove(pid);
        }
    }
}

/// Extracts the process ID from a namespace or bridge name.
fn owner_pid(name: &str) -> Option<u32> {
    let rest = name.strip_prefix(BRIDGE).or_else(|| name.strip_prefix(PREFIX))?;
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    let is_whole = rest.len() == digits.len() || rest[digits.len()..].starts_with('n');
    digits.parse().ok().filter(|_| is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::{Noise, halves};

    #[test]
    fn rules_reflect_the_active_faults() {
        let mut faults = Faults::default();
        faults.cut("partition", halves(&[1], &[2, 3]));
        faults.disturb("loss", vec![Noise { node: 1, kind: NoiseKind::Loss, permille: 50 }]);
        faults.disturb("reset", vec![Noise { node: 2, kind: NoiseKind::Reset, permille: 5 }]);
        let of = |faults: &Faults, node| rules(faults, node, |n| format!("10.213.9.{n}"), 9);
        let one = of(&faults, 1);
        let lines: Vec<&str> = one.lines().filter(|line| line.starts_with("-A")).collect();
        let expect = [
            "-A INPUT -s 10.213.9.2 -j DROP",
            "-A INPUT -s 10.213.9.3 -j DROP",
            "-A INPUT -s 10.213.9.0/25 -m statistic --mode random --probability 0.05 -j DROP",
        ];
        assert_eq!(lines, expect);
        assert!(of(&faults, 2).contains("--reject-with tcp-reset"));
        faults.disturb("delay", vec![Noise { node: 3, kind: NoiseKind::Delay { max_ms: 90 }, permille: 500 }]);
        assert!(rules(&faults, 3, |n| n.to_string(), 9).contains("0.5 -j NFQUEUE --queue-num 0"));
        assert_eq!((faults.delay_at(3), faults.delay_at(1)), ((0, 90), (0, 0)));
        faults.heal("delay");
        faults.disturb("lag", vec![Noise { node: 1, kind: NoiseKind::Lag { ms: 700 }, permille: 1000 }]);
        let lagging = of(&faults, 1);
        assert!(
            lagging.contains("-A INPUT -s 10.213.9.0/25 -j NFQUEUE")
                && lagging.contains("-A OUTPUT -d 10.213.9.0/25 -j NFQUEUE")
        );
        assert_eq!(faults.delay_at(1), (700, 700));
        faults.heal("lag");
        assert!(!of(&faults, 3).contains("statistic") && of(&faults, 3).contains("10.213.9.1"));
    }

    #[test]
    fn only_packets_that_meet_a_rule_of_the_same_nemesis_count() {
        let saved = |[cut, input, output]: [&str; 3]| {
            format!(
                "*filter\n:INPUT ACCEPT [7:420]\n{cut} -A INPUT -s 10.213.9.2/32 -j DROP\n\
                 {input} -A INPUT -s 10.213.9.0/25 -j NFQUEUE --queue-num 0 --queue-bypass\n\
                 {output} -A OUTPUT -d 10.213.9.0/25 -j NFQUEUE --queue-num 0 --queue-bypass\nCOMMIT\n"
            )
        };
        let mut faults = Faults::default();
        faults.disturb("lag", vec![Noise { node: 1, kind: NoiseKind::Lag { ms: 700 }, permille: 1000 }]);
        faults.cut("partition", halves(&[1], &[2]));
        let of = |faults: &Faults| rules(faults, 1, |n| format!("10.213.9.{n}"), 9);
        // The counters, whether the partition matched, whether the lag matched.
        let table = [
            (["[12:720]", "[0:0]", "[0:0]"], true, false),
            (["[0:0]", "[1:60]", "[0:0]"], false, true),
            (["[0:0]", "[0:0]", "[1:60]"], false, true),
            (["[0:0]", "[0:0]", "[0:0]"], false, false),
        ];
        for (counts, cut, lag) in table {
            let met = ["partition", "lag", "loss"]
                .map(|owner| has_packets(&saved(counts), &of(&faults), &of(&faults.only(owner))));
            assert_eq!(met, [cut, lag, false], "{counts:?}");
        }
        assert!(!has_packets("", &of(&faults), &of(&faults)));
    }

    #[test]
    fn leftovers_are_identified_by_process_id() {
        assert_eq!(names("dj12n1 (id: 0)\ndj12n2\nother\n", "dj12n"), ["dj12n1", "dj12n2"]);
        assert_eq!(names("5: djb7: <UP>\n6: djv7n1@if2: <UP>", "djb"), ["djb7"]);
        let table = [("dj12n3", Some(12)), ("djb77", Some(77)), ("djb", None), ("dj9x", None), ("docker0", None)];
        for (name, pid) in table {
            assert_eq!(owner_pid(name), pid, "{name}");
        }
    }
}
