//! Where each side is, and how to log in. No error quotes an argument, which may contain a password.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use drover_resp::Client;
use drover_tls::{Dialer, Protocol};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::Url;

use crate::connect::{NodePort, read_password, tls_config};
use crate::error::{Result, invalid, local};

pub const DEFAULT_PORT: u16 = 6379;
const DUMP_ADVICE: &str = "the import reads a server, not a dump file; load the file into a temporary server of the same \
    or a later version, with `redis-server --bind 127.0.0.1 --port 6390 --dir DIRECTORY --dbfilename NAME.rdb --save ''`, \
    and then import redis://127.0.0.1:6390";

/// How to reach a Redis or Valkey.
pub struct ServerOptions {
    /// `redis://[USER[:PASSWORD]@]HOST[:PORT]`, or `rediss://` for TLS.
    pub url: String,
    /// A file whose first line is the password.
    pub password_file: Option<PathBuf>,
    /// The CAs that verify the server.
    pub ca_file: Option<PathBuf>,
    /// A client certificate.
    pub cert_file: Option<PathBuf>,
    /// The key of that certificate.
    pub key_file: Option<PathBuf>,
}

/// The role of a server in a transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

/// One side of a transfer, not yet connected.
pub struct Endpoint {
    side: Side,
    address: String,
    transport: Transport,
    /// The arguments of `AUTH`, if any.
    pub(super) login: Vec<Vec<u8>>,
}

enum Transport {
    Redis(Option<(TlsConnector, ServerName<'static>)>),
    Drover(Dialer),
}

impl Endpoint {
    /// Checks the URL, and reads the files that `options` names.
    pub fn redis(side: Side, options: &ServerOptions) -> Result<Self> {
        if side == Side::Source
            && options.url.ends_with(".rdb")
            && !(options.url.contains("://") && parse(&options.url).is_some())
        {
            return Err(invalid(DUMP_ADVICE));
        }
        let (host, url) = parse(&options.url).ok_or_else(|| {
            invalid(
                "give the URL as redis://[USER[:PASSWORD]@]HOST[:PORT], with special characters percent-encoded and \
                 without a database, because all are copied",
            )
        })?;
        let tls = match (url.scheme(), &options.ca_file) {
            ("redis" | "valkey", None) => None,
            ("rediss" | "valkeys", Some(ca)) => {
                let config = tls_config(ca, options.cert_file.as_deref().zip(options.key_file.as_deref()))?;
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(local)?;
                Some((Arc::new(config).into(), name))
            }
            _ => return Err(invalid("use a redis URL, or a rediss URL with --redis-cacert")),
        };
        let decode = |text| percent_encoding::percent_decode_str(text).collect::<Vec<u8>>();
        let user = Some(url.username()).filter(|user| !user.is_empty()).map(decode);
        let password = match (url.password(), &options.password_file) {
            (Some(_), Some(_)) => return Err(invalid("the URL and --redis-password-file both give a password")),
            (None, Some(path)) => Some(read_password(path)?.into_bytes()),
            (password, None) => password.map(decode),
        };
        // As for redis-cli, a single word before the @ is a password.
        let login = user.into_iter().chain(password).collect();
        let address = format!("{host}:{}", url.port().unwrap_or(DEFAULT_PORT));
        Ok(Self { side, address, transport: Transport::Redis(tls), login })
    }

    /// The Redis port of a node.
    pub fn drover(side: Side, port: NodePort) -> Self {
        let login = port.token.into_iter().map(Vec::from).collect();
        Self { side, address: port.address, transport: Transport::Drover(port.dialer), login }
    }

    pub(super) fn is_drover(&self) -> bool {
        matches!(self.transport, Transport::Drover(_))
    }

    pub(super) async fn open(&self) -> Result<Client> {
        Ok(match &self.transport {
            Transport::Drover(dialer) => Client::new(dialer.open(&self.address, Protocol::Resp).await.map_err(local)?),
            Transport::Redis(None) => Client::connect(&self.address).await?,
            Transport::Redis(Some((connector, name))) => {
                let tcp = TcpStream::connect(&self.address).await?;
                tcp.set_nodelay(true)?;
                Client::new(connector.connect(name.clone(), tcp).await?)
            }
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.side == Side::Target { "target" } else { "source" };
        write!(f, "the {role} at {}", self.address)
    }
}

/// Also returns the host. Nothing may follow the port: after an unescaped `/`, `?` or `#`, a password would be read as one.
fn parse(text: &str) -> Option<(String, Url)> {
    let url = Url::parse(&format!("{}{text}", if text.contains("://") { "" } else { "redis://" })).ok()?;
    let is_bare = url.path().len() <= 1 && url.query().is_none() && url.fragment().is_none();
    is_bare.then_some((url.host_str()?.to_owned(), url))
}
