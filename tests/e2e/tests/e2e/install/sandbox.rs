//! Hosts on a private network, whose file system has only glibc, a few tools and what a test puts there.
//!
//! Names, ports, paths and user ids can therefore be exactly those of the shipped files, and neither the checkout nor
//! the build cache is visible. Every mount, link and process belongs to namespaces that end with the sandbox.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use drover_testkit::cluster::{TIMEOUT, spawn};
use drover_testkit::wait::wait_until;
use tempfile::TempDir;

use super::{read, run, try_run};

const PATH: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub struct Sandbox {
    dir: TempDir,
    /// Owns the namespaces.
    init: Child,
    hosts_created: Cell<u8>,
    addresses: RefCell<BTreeMap<String, String>>,
}

impl Sandbox {
    pub fn new() -> Self {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-ec"]).stdout(Stdio::piped());
        command.arg(
            "mkdir -p /run/netns; mount -t tmpfs none /run/netns
             ip link add switch up type bridge; echo ready; exec sleep infinity",
        );
        let mut init = spawn(command).unwrap();
        BufReader::new(init.stdout.take().unwrap()).lines().next().expect("cannot create namespaces").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let sandbox = Self { dir, init, hosts_created: Cell::new(0), addresses: RefCell::default() };
        sandbox.script(
            r#"mkdir -p logs root; cd root; mkdir -p dev etc proc usr/bin usr/local; ln -s usr/bin bin
               touch dev/null; echo 'hosts: files' >etc/nsswitch.conf
               libc=$(ldd /bin/sh | grep -o '/[^ ]*/libc.so.6')
               for part in libm.so.6 libdl.so.2 libpthread.so.0 librt.so.1; do cp -L --parents "${libc%/*}/$part" .; done"#,
            &[],
        );
        sandbox.add_tools(&["bash", "grep"]);
        sandbox
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The root directory, which all hosts share read-only.
    pub fn root(&self) -> PathBuf {
        self.dir().join("root")
    }

    /// Copies programs of this machine, with their libraries.
    pub fn add_tools(&self, tools: &[&str]) {
        self.script(
            r#"for tool; do
                   path=$(command -v "$tool"); cp -L "$path" root/usr/bin
                   cp -L --parents $(ldd "$path" | grep -o '/[^ ]*') root
               done"#,
            tools,
        );
    }

    /// Creates a host whose only writable directory is `volume`. A repeated name keeps its volume and gets a new
    /// address, as a replaced container does.
    pub fn host(&self, name: &str, user: u32, volume: Option<&str>) -> Host<'_> {
        let number = self.hosts_created.get() + 1;
        self.hosts_created.set(number);
        let id = format!("host{number}");
        let address = format!("192.0.2.{number}");
        self.script(
            r#"id=$1 address=$2 name=$3 user=$4 volume=$5
               ip netns add $id; ip link add $id up master switch type veth peer name eth0 netns $id
               ip -n $id address add $address/24 dev eth0; ip -n $id link set eth0 up; ip -n $id link set lo up
               mkdir -p $id root$volume; mount --bind -o ro root $id
               mount -t proc proc $id/proc; mount --bind /dev/null $id/dev/null
               [ -n "$volume" ] || exit 0
               install -d -o $user -g $user volumes/$name; mount --bind volumes/$name $id$volume"#,
            &[&id, &address, name, &user.to_string(), volume.unwrap_or_default()],
        );
        let mut addresses = self.addresses.borrow_mut();
        addresses.insert(name.to_owned(), address.clone());
        let lines: Vec<String> = addresses.iter().map(|(name, address)| format!("{address} {name}\n")).collect();
        fs::write(self.dir().join("hosts"), lines.concat()).unwrap();
        fs::rename(self.dir().join("hosts"), self.root().join("etc/hosts")).unwrap();
        Host { sandbox: self, id, user, address, env: Vec::new(), servers: Vec::new() }
    }

    /// A command prefix that enters the namespaces, with this machine's file system and a clean environment.
    pub fn enter(&self) -> Command {
        let mut command = Command::new("nsenter");
        for (flag, file) in [("net", "net"), ("mount", "mnt"), ("pid", "pid_for_children")] {
            command.arg(format!("--{flag}=/proc/{}/ns/{file}", self.init.id()));
        }
        command.env_clear().env("PATH", PATH).stdin(Stdio::null());
        command
    }

    fn script(&self, script: &str, args: &[&str]) {
        run(self.enter().args(["sh", "-ec", &format!("umask 022; cd \"$0\"; {script}")]).arg(self.dir()).args(args));
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // Either call fails only if the process is already gone.
        let _ = (self.init.kill(), self.init.wait());
        if std::thread::panicking() {
            for log in fs::read_dir(self.dir().join("logs")).into_iter().flatten().flatten() {
                eprintln!("--- {}\n{}", log.path().display(), read(log.path()));
            }
        }
    }
}

pub struct Host<'a> {
    sandbox: &'a Sandbox,
    id: String,
    user: u32,
    pub address: String,
    pub env: Vec<(String, String)>,
    servers: Vec<Child>,
}

impl Host<'_> {
    pub fn command(&self, argv: &[impl AsRef<OsStr>]) -> Command {
        self.command_as(self.user, self.user, argv)
    }

    /// A command of a user who is in its own group and in `group`.
    pub fn command_as(&self, user: u32, group: u32, argv: &[impl AsRef<OsStr>]) -> Command {
        let mut command = self.sandbox.enter();
        command.args(["nsenter", &format!("--net=/run/netns/{}", self.id)]);
        command.args(["chroot", &format!("--userspec={user}:{user}"), &format!("--groups={group}")]);
        command.arg(self.sandbox.dir().join(&self.id));
        command.args(argv).envs(self.env.clone());
        command
    }

    /// This machine's curl, on the host's network. It fails on an error status.
    pub fn curl(&self, args: &[&str]) -> Command {
        let mut command = self.sandbox.enter();
        command.args(["nsenter", &format!("--net=/run/netns/{}", self.id), "curl", "-qsS", "--fail-with-body"]);
        command.args(args);
        command
    }

    /// Mounts copies of files at `path`, readable only by `group`. Each has a source and a name.
    pub fn mount_files(&self, path: &str, group: u64, files: impl Iterator<Item = (PathBuf, String)>) {
        self.sandbox.script("mkdir -p root$2; mount -t tmpfs none $1$2", &[&self.id, path]);
        for (source, name) in files {
            let target = format!("{}{path}/{name}", self.id);
            self.sandbox.script(r#"install -m 440 -g "$@""#, &[&group.to_string(), source.to_str().unwrap(), &target]);
        }
    }

    /// Runs a client command, whose arguments have no spaces.
    pub fn drover(&self, line: &str) -> String {
        run(self.command(&["drover", "--timeout=1m"]).args(line.split(' ')))
    }

    pub fn start(&mut self, argv: &[impl AsRef<OsStr>]) {
        let log = File::create(self.sandbox.dir().join(format!("logs/{}-{}", self.id, self.servers.len()))).unwrap();
        let mut command = self.command(argv);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.servers.push(spawn(command).unwrap());
    }

    /// Waits for a clean exit of the server that started first.
    pub fn wait_first_exit(&mut self) {
        assert_eq!(self.servers[0].wait().unwrap().code(), Some(0));
    }

    /// Sends SIGTERM, expects clean exits, and takes the host off the network.
    pub fn stop(self) {
        self.sandbox.script("kill $(ip netns pids $1)", &[&self.id]);
        for mut server in self.servers {
            assert_eq!(server.wait().unwrap().code(), Some(0));
        }
        self.sandbox.script("ip link delete $1", &[&self.id]);
    }

    /// A command that succeeds if a GET request returns 200.
    pub fn http_probe(&self, address: &str, port: u64, path: &str) -> Command {
        let request = format!(r"exec 3<>/dev/tcp/{address}/{port}; printf 'GET {path} HTTP/1.0\r\n\r\n' >&3");
        self.command(&["bash", "-ec", &format!("{request}; grep -q '^HTTP/1.. 200' <&3")])
    }

    /// Waits until the node that listens on `port` is ready.
    pub async fn wait_ready(&self, port: u64) {
        wait_success(self.http_probe("127.0.0.1", port + 1, "/readyz")).await;
    }
}

pub async fn wait_success(command: Command) {
    wait_output(command, |_| true).await;
}

pub async fn wait_output(mut command: Command, wanted: impl Fn(&str) -> bool) {
    let what = format!("{command:?}");
    let poll = async || {
        // Each poll starts several processes.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        try_run(&mut command).and_then(|out| if wanted(&out) { Ok(()) } else { Err(out) })
    };
    wait_until(&what, 2 * TIMEOUT, poll).await.unwrap();
}
