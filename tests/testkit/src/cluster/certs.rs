//! The certificates of a test cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use drover_ca::{Authority, Existing, Holder, valid_for};
use drover_client::{Client, ClientBuilder};
use drover_tls::{Certificates, Dialer, Files};
use tonic::transport::{Channel, Endpoint};

const LIFETIME: Duration = Duration::from_secs(365 * 86_400);

/// A certificate directory. Its methods panic if a file cannot be written or read.
///
/// A `user` of `None` presents no certificate, and `node` presents the nodes'. Others are issued on demand.
#[derive(Debug, Clone)]
pub struct Certs {
    dir: PathBuf,
    node: Holder,
}

impl Certs {
    /// Creates a CA, and certificates for `root` and for nodes on `127.0.0.1` and `localhost`.
    pub fn create(dir: PathBuf) -> Self {
        Self::for_hosts(dir, &["127.0.0.1", "localhost"])
    }

    /// Like [`Certs::create`], for nodes on other hosts.
    pub fn for_hosts(dir: PathBuf, hosts: &[impl AsRef<str>]) -> Self {
        let certs = Self { dir, node: Holder::node(hosts).expect("valid host names") };
        certs.authority().create(valid_for(LIFETIME)).expect("the directory is new");
        certs.renew();
        certs
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of `ca.crt`.
    pub fn ca_file(&self) -> PathBuf {
        self.authority().bundle().to_owned()
    }

    /// The directory's CA.
    pub fn authority(&self) -> Authority {
        Authority::new(&self.dir, None)
    }

    /// Adds a CA, which signs from now on.
    pub fn rotate_ca(&self) {
        self.authority().rotate(valid_for(LIFETIME)).expect("the CA is usable");
    }

    /// Replaces the certificates of `root` and the nodes.
    pub fn renew(&self) {
        self.write(Holder::user("root"));
        self.write(Ok(self.node.clone()));
    }

    /// Creates a user's certificate, unless it exists.
    pub fn issue(&self, user: &str) {
        if !Files::pair_in(&self.dir, user).0.exists() {
            self.write(Holder::user(user));
        }
    }

    /// A client builder without endpoints.
    pub fn builder(&self, user: Option<&str>) -> ClientBuilder {
        match user.inspect(|user| self.issue(user)) {
            Some(user) => Client::builder().certs_dir(&self.dir, user),
            None => Client::builder().ca_file(self.ca_file()),
        }
    }

    /// A dialer for either port.
    pub fn dialer(&self, user: Option<&str>) -> Dialer {
        let files = Files::in_dir(&self.dir, user.inspect(|user| self.issue(user)));
        Dialer::new(Certificates::for_client(files).expect("the files are usable"))
    }

    /// A channel to `address` that connects on first use.
    pub fn channel(&self, address: &str, user: Option<&str>) -> Channel {
        self.dialer(user).connect_lazy(Endpoint::from_shared(format!("http://{address}")).expect("a valid address"))
    }

    fn write(&self, holder: Result<Holder, String>) {
        let holder = holder.expect("a valid name");
        self.authority().issue(&holder, valid_for(LIFETIME), Existing::Replace).expect("the CA is usable");
    }
}
