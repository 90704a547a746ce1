//! Where each side is, and how to log in. No error quotes an argument, which may contain a password.

use std::fmt;
use std::sync::Arc;

use anyhow::Result;
use drover_resp::Client;
use drover_tls::{Dialer, Protocol};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::Url;

use super::args::ServerArgs;
use crate::cli::importing::{port_address, read_password, tls_config};
use crate::cli::{Global, UsageError};

const DEFAULT_PORT: u16 = 6379;
const DUMP_ADVICE: &str = "the import reads a server, not a dump file; load the file into a temporary server of the same \
    or a later version, with `redis-server --bind 127.0.0.1 --port 6390 --dir DIRECTORY --dbfilename NAME.rdb --save ''`, \
    and then import redis://127.0.0.1:6390";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

pub struct Endpoint {
    side: Side,
    address: String,
    transport: Transport,
    /// The arguments of `AUTH`, if any.
    pub login: Vec<Vec<u8>>,
}

enum Transport {
    Redis(Option<(TlsConnector, ServerName<'static>)>),
    Drover(Dialer),
}

impl Endpoint {
    pub fn redis(side: Side, args: &ServerArgs) -> Result<Self> {
        if side == Side::Source
            && args.url.ends_with(".rdb")
            && !(args.url.contains("://") && parse(&args.url).is_some())
        {
            return Err(usage(DUMP_ADVICE));
        }
        let (host, url) = parse(&args.url).ok_or_else(|| {
            usage(
                "give the URL as redis://[USER[:PASSWORD]@]HOST[:PORT], with special characters percent-encoded and \
                 without a database, because all are copied",
            )
        })?;
        let tls = match (url.scheme(), &args.redis_cacert) {
            ("redis" | "valkey", None) => None,
            ("rediss" | "valkeys", Some(ca)) => {
                let config = tls_config(ca, args.redis_cert.as_deref().zip(args.redis_key.as_deref()))?;
                Some((Arc::new(config).into(), host.trim_matches(['[', ']']).to_owned().try_into()?))
            }
            _ => return Err(usage("use a redis URL, or a rediss URL with --redis-cacert")),
        };
        let decode = |text| percent_encoding::percent_decode_str(text).collect::<Vec<u8>>();
        let user = Some(url.username()).filter(|user| !user.is_empty()).map(decode);
        let password = match (url.password(), &args.redis_password_file) {
            (Some(_), Some(_)) => return Err(usage("the URL and --redis-password-file both give a password")),
            (None, Some(path)) => Some(read_password(path)?.into_bytes()),
            (password, None) => password.map(decode),
        };
        // As for redis-cli, a single word before the @ is a password.
        let login = user.into_iter().chain(password).collect();
        let address = format!("{host}:{}", url.port().unwrap_or(DEFAULT_PORT));
        Ok(Self { side, address, transport: Transport::Redis(tls), login })
    }

    pub fn drover(side: Side, global: &Global, given: Option<&str>) -> Result<Self> {
        let address = port_address(global, if side == Side::Source { "--from" } else { "--to" }, given, DEFAULT_PORT)?;
        let (dialer, token) = global.credentials.dialer()?;
        let login = token.into_iter().map(Vec::from).collect();
        Ok(Self { side, address, transport: Transport::Drover(dialer), login })
    }

    pub fn is_drover(&self) -> bool {
        matches!(self.transport, Transport::Drover(_))
    }

    pub async fn open(&self) -> Result<Client> {
        Ok(match &self.transport {
            Transport::Drover(dialer) => Client::new(dialer.open(&self.address, Protocol::Resp).await?),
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

fn usage(why: &str) -> anyhow::Error {
    UsageError(format!("{why}; nothing was sent")).into()
}
