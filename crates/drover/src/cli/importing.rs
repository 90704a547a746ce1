//! What the imports and exports of etcd, Redis and DynamoDB share.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use drover_client::{Error, Reason};
use drover_tls::pem::Pem;
use rustls::{ClientConfig, RootCertStore};

use super::interrupt::until_signal;
use super::{Global, Notation, Output, UsageError, notice};

/// How often an import checks whether to cut over.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The pauses between attempts of a request to either side.
const BACKOFF_MS: [u64; 7] = [50, 200, 500, 1_000, 2_000, 4_000, 8_000];
const MAX_PASSWORD_BYTES: u64 = 4 << 10;

/// Repeats an idempotent request after temporary failures, so that the import outlasts an election.
pub fn retry<T, E>(
    is_temporary: fn(&E) -> bool,
    request: impl AsyncFnMut() -> Result<T, E>,
) -> impl Future<Output = Result<T, E>> {
    let mut pauses = BACKOFF_MS.into_iter().map(Duration::from_millis);
    super::retry::with_pauses(move |error| pauses.next().filter(|_| is_temporary(error)), request)
}

/// Whether a retry can overcome an error of a Redis or DynamoDB port.
pub fn is_temporary(error: &Error) -> bool {
    error.reason == Reason::Unavailable
}

/// Runs `work`, and turns Ctrl-C or SIGTERM into an error with an unknown outcome.
pub async fn interruptible<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let done = until_signal(work).await?;
    done.unwrap_or_else(|| Err(Error::unknown(Reason::TimeoutIndefinite, "interrupted").into()))
}

/// The address of a node's port: the one `given` in `flag`, or else `port` on the host of the first endpoint.
pub fn port_address(global: &Global, flag: &str, given: Option<&str>, port: u16) -> Result<String, UsageError> {
    let address = || {
        let text = given.or(global.endpoints.first().map(String::as_str));
        let url =
            url::Url::parse(&format!("tcp://{}", text.filter(|text| !text.contains(['@', '/', '?', '#']))?)).ok()?;
        Some(format!("{}:{}", url.host_str()?, given.and(url.port()).unwrap_or(port)))
    };
    address().ok_or_else(|| UsageError(format!("pass {flag} HOST:PORT; nothing was sent")))
}

/// A key for a message, which may be too long to print whole.
pub fn show_key(key: &[u8]) -> String {
    Notation::Escaped.abbreviate(key)
}

pub fn read_password(path: &Path) -> Result<String> {
    let line =
        File::open(path).and_then(|file| BufReader::new(file.take(MAX_PASSWORD_BYTES)).lines().next().transpose());
    line.with_context(|| format!("cannot read {}", path.display()))?
        .with_context(|| format!("{} has no password", path.display()))
}

/// TLS for a server that is not a node. `pair` is a client certificate and its key.
pub fn tls_config(ca: &Path, pair: Option<(&Path, &Path)>) -> Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in Pem::read(ca)?.certificates()? {
        roots.add(certificate.der).with_context(|| format!("{} has an unusable CA", ca.display()))?;
    }
    #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs no further build tools")]
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    Ok(match pair {
        Some((certificate, key)) => {
            let chain = Pem::read(certificate)?.certificates()?.into_iter().map(|one| one.der).collect();
            let config = builder.with_client_auth_cert(chain, Pem::read(key)?.key()?);
            config.with_context(|| format!("cannot use {} with {}", certificate.display(), key.display()))?
        }
        None => builder.with_no_client_auth(),
    })
}

/// Says that the import is following, and how to cut over: with `file`, or else at the terminal.
pub fn announce(
    global: &Global,
    text: &str,
    json: &serde_json::Value,
    file: Option<&Path>,
    output: &mut Output,
) -> std::io::Result<()> {
    if let Some(file) = file.filter(|file| file.exists()) {
        notice(&format!("warning: {} already exists, so the cut-over starts at once", file.display()));
    }
    let step = file.map_or("type yes".to_owned(), |file| format!("create {}", file.display()));
    let text = format!("{text}; to cut over, stop its clients and then {step}");
    if global.json && file.is_none() {
        notice(&text);
    }
    if global.json { output.json(json) } else { output.line(&text) }?;
    output.flush()
}

/// Waits until the operator says that the source's clients have stopped.
pub async fn confirmed(file: Option<&Path>) -> Result<()> {
    match file {
        Some(file) => wait_for_file(file).await,
        None => tokio::task::spawn_blocking(wait_for_yes).await?,
    }
}

async fn wait_for_file(file: &Path) -> Result<()> {
    while !file.try_exists().map_err(|error| anyhow::anyhow!("cannot check for {}: {error}", file.display()))? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn wait_for_yes() -> Result<()> {
    for line in std::io::stdin().lines() {
        if line?.trim().eq_ignore_ascii_case("yes") {
            return Ok(());
        }
        notice("type yes to cut over, or press Ctrl-C to stop");
    }
    anyhow::bail!("the input ended before the cut-over was confirmed")
}
