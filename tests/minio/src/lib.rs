//! A real S3 server for tests, on loopback.
//!
//! End the name of a test that uses it with `_on_minio`. `scripts/test` skips those where MinIO is not installed.

mod ceph;

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use rustix::process::{Signal, set_parent_process_death_signal};
use tempfile::TempDir;

pub use self::ceph::CephProxy;

/// A bucket that exists and starts empty.
pub const BUCKET: &str = "test-bucket";
/// The server's region.
pub const REGION: &str = "us-east-1";
/// The access key id.
pub const ACCESS_KEY: &str = "test-access-key";
/// The secret key. It is distinctive, so that a test can search for leaks.
pub const SECRET_KEY: &str = "marker-secret-5f3a9c71";

const START_TIMEOUT: Duration = Duration::from_secs(180);

/// A running server. It is killed when this value is dropped or the process dies.
#[derive(Debug)]
pub struct Minio {
    child: Child,
    ca: Option<PathBuf>,
    endpoint: String,
    dir: TempDir,
    _parent_thread: Sender<()>,
}

impl Minio {
    /// Starts `minio` from the `PATH`, and blocks until it serves requests.
    ///
    /// # Panics
    /// If MinIO is not installed or does not start.
    pub fn start() -> Self {
        Self::start_with(None)
    }

    /// Like [`Minio::start`], but serves HTTPS. `certs` has `ca.crt`, and `node.crt` and `node.key` for 127.0.0.1.
    pub fn start_tls(certs: &Path) -> Self {
        Self::start_with(Some(certs))
    }

    fn start_with(certs: Option<&Path>) -> Self {
        let launch = || Self::launch(certs).expect("minio starts; install it with `scripts/setup --tests`");
        let deadline = Instant::now() + START_TIMEOUT;
        let mut server = launch();
        loop {
            let exited = server.child.try_wait().expect("the child can be polled").is_some();
            let log = fs::read_to_string(server.dir.path().join("log")).expect("the log is readable");
            assert!(Instant::now() < deadline, "MinIO did not start:\n{log}");
            if exited {
                // Another process can take the port before MinIO binds it.
                assert!(log.contains("already in use"), "MinIO exited:\n{log}");
                server = launch();
            } else if log.contains(&format!("API: {}", server.endpoint)) && server.is_ready() {
                return server;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// `http://127.0.0.1:PORT`, or the same with `https`.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The variables that point a child process at this server, with explicit keys and no proxy.
    pub fn env(&self) -> Vec<(&'static str, String)> {
        let variables = [
            ("AWS_ENDPOINT_URL", self.endpoint()),
            ("AWS_REGION", REGION),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
            ("AWS_ALLOW_HTTP", "true"),
            ("NO_PROXY", "127.0.0.1"),
            ("no_proxy", "127.0.0.1"),
        ];
        variables.map(|(name, value)| (name, value.to_owned())).into()
    }

    /// Creates a bucket whose Object Lock retains every version for a day.
    ///
    /// # Panics
    /// If the server refuses.
    pub fn create_locked_bucket(&self, name: &str) {
        let rule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                    <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        for (query, args) in [("", ["-H", "x-amz-bucket-object-lock-enabled: true"]), ("?object-lock=", ["-d", rule])] {
            self.signed(&format!("{name}{query}"), &[["-X", "PUT"], ["-H", "content-type: text/xml"], args].concat());
        }
    }

    /// The headers of the object `BUCKET/KEY` in lower case, including its checksum.
    pub fn headers(&self, path: &str) -> String {
        self.signed(path, &["--head", "-H", "x-amz-checksum-mode: ENABLED"]).to_lowercase()
    }

    fn signed(&self, path: &str, args: &[&str]) -> String {
        let mut curl = self.curl(path);
        curl.args(["--aws-sigv4", &format!("aws:amz:{REGION}:s3"), "-u", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(args);
        let output = curl.output().expect("curl is installed");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn launch(certs: Option<&Path>) -> io::Result<Self> {
        let dir = TempDir::with_prefix("drover-minio-")?;
        let data = dir.path().join("data");
        fs::create_dir_all(data.join(BUCKET))?;
        let log = File::create(dir.path().join("log"))?;
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;

        let mut command = Command::new("minio");
        command.args(["server", "--address", &address.to_string()]).arg(data);
        if let Some(certs) = certs {
            let own = dir.path().join("certs");
            fs::create_dir(&own)?;
            fs::copy(certs.join("node.crt"), own.join("public.crt"))?;
            fs::copy(certs.join("node.key"), own.join("private.key"))?;
            command.arg("--certs-dir").arg(own);
        }
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).env("HOME", dir.path());
        command.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")));
        // Preallocates fewer buffers.
        command.env("MINIO_CI_CD", "on");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // SAFETY: the closure makes one async-signal-safe system call, and neither allocates nor takes locks.
        unsafe {
            command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
        }

        // The kernel sends the signal when the forking thread exits, so that thread must outlive the caller's.
        let (report, spawned) = channel();
        let (parent_thread, dropped) = channel();
        std::thread::spawn(move || {
            let _ = report.send(command.spawn());
            let _ = dropped.recv();
        });
        let child = spawned.recv().map_err(io::Error::other)??;
        let endpoint = format!("{}://{address}", if certs.is_some() { "https" } else { "http" });
        Ok(Self { child, ca: certs.map(|certs| certs.join("ca.crt")), endpoint, dir, _parent_thread: parent_thread })
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-sS", "--fail-with-body", "--noproxy", "*", "-m", &START_TIMEOUT.as_secs().to_string()]);
        if let Some(ca) = &self.ca {
            curl.arg("--cacert").arg(ca);
        }
        curl.arg(format!("{}/{path}", self.endpoint));
        curl
    }

    fn is_ready(&self) -> bool {
        self.curl("minio/health/cluster").output().expect("curl is installed").status.success()
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        // These fail only if the server has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
