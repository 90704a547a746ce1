//! What the commands that call [`drover_transfer`] share: signals, progress bars, and the confirmation of a cut-over.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use drover_client::{Error, Reason};
use drover_transfer::{Following, Monitor, NodePort, Operator, Phase};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use indicatif::ProgressBar;
use serde_json::json;

use super::interrupt::until_signal;
use super::{Global, Output, UsageError, notice, progress};

/// The context of an error that precedes an export's first write.
pub const EXPORT_NOT_STARTED: &str = "the export did not start, and nothing was changed";
/// How often to check whether the file that confirms a cut-over exists.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `work`, and turns Ctrl-C or SIGTERM into an error with an unknown outcome.
pub async fn interruptible<T>(work: impl Future<Output = drover_transfer::Result<T>>) -> drover_transfer::Result<T> {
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

/// The port of a node at `address`, with the command's credentials.
pub fn node_port(global: &Global, address: String) -> anyhow::Result<NodePort> {
    let (dialer, token) = global.credentials.dialer()?;
    Ok(NodePort { address, dialer, token: token.map(str::to_owned) })
}

/// Shows a progress bar for the current phase. Dropping this clears the bar.
pub struct Bars(RefCell<ProgressBar>);

impl Bars {
    pub fn new() -> Self {
        Self(RefCell::new(ProgressBar::hidden()))
    }
}

impl Monitor for Bars {
    fn begin(&self, phase: Phase, total: u64) {
        let template = match phase {
            Phase::CountingKeys => "counting {pos} keys",
            Phase::RedisPasses => "{wide_bar} {percent}%",
            Phase::ReadingLeases => "reading {bar:30} {pos}/{len} leases",
            Phase::ReadingKeys => "reading {bar:30} {pos}/{len} keys eta {eta}",
            Phase::CopyingKeys => "copying {bar:30} {pos}/{len} keys eta {eta}",
            Phase::CopyingLeasesAndKeys => "copying {bar:30} {pos}/{len} leases and keys eta {eta}",
            Phase::VerifyingKeys => "verifying {bar:30} {pos}/{len} keys eta {eta}",
            Phase::WatchingEtcd => "checking that etcd has no writers, {pos} s left",
            Phase::WatchingDrover => "checking that Drover has no writers",
            Phase::CheckingFiles => "checking {wide_bar} {percent}% eta {eta}",
            Phase::WritingItems => "writing {wide_bar} {percent}% eta {eta}",
            Phase::CountingItems => "counting {wide_bar} {percent}% eta {eta}",
        };
        *self.0.borrow_mut() = progress::bar(total, template);
        self.0.borrow().tick();
    }

    fn set_total(&self, total: u64) {
        self.0.borrow().set_length(total);
    }

    fn set_count(&self, count: u64) {
        self.0.borrow().set_position(count);
    }

    fn advance(&self, units: u64) {
        self.0.borrow().inc(units);
    }

    fn end(&self) {
        *self.0.borrow_mut() = ProgressBar::hidden();
    }

    fn warn(&self, message: &str) {
        self.0.borrow().suspend(|| notice(&format!("warning: {message}")));
    }
}

/// How the user confirms that the source's clients have stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Confirmation {
    /// A flag has already confirmed it.
    Given,
    /// By creating this file.
    File(PathBuf),
    /// By typing yes.
    Terminal,
}

/// Tells the user how to cut over, and waits for the confirmation.
pub struct CutOver<'a> {
    pub global: &'a Global,
    pub output: &'a mut Output,
    pub confirmation: Confirmation,
}

impl Operator for CutOver<'_> {
    fn announce(&mut self, following: Following) {
        let step = match &self.confirmation {
            Confirmation::Given => return,
            Confirmation::File(file) => {
                if file.exists() {
                    notice(&format!("warning: {} already exists, so the cut-over starts at once", file.display()));
                }
                format!("create {}", file.display())
            }
            Confirmation::Terminal => "type yes".to_owned(),
        };
        let (source, object) = match following {
            Following::Redis => ("Redis".to_owned(), json!({ "state": "following" })),
            Following::Etcd { revision } => {
                (format!("etcd from revision {revision}"), json!({ "state": "following", "revision": revision }))
            }
        };
        let text = format!("following {source}; to cut over, stop its clients and then {step}");
        if self.global.json && self.confirmation == Confirmation::Terminal {
            notice(&text);
        }
        // The import continues even if standard output is closed.
        let _ = self.global.print(self.output, &text, object).and_then(|()| self.output.flush());
    }

    fn confirmation(&self) -> LocalBoxFuture<'static, io::Result<()>> {
        let confirmation = self.confirmation.clone();
        async move {
            match confirmation {
                Confirmation::Given => Ok(()),
                Confirmation::File(file) => wait_for_file(&file).await,
                Confirmation::Terminal => tokio::task::spawn_blocking(wait_for_yes).await.map_err(io::Error::other)?,
            }
        }
        .boxed_local()
    }

    fn can_confirm_again(&self) -> bool {
        self.confirmation == Confirmation::Terminal
    }
}

async fn wait_for_file(file: &Path) -> io::Result<()> {
    let explain = |error: io::Error| io::Error::other(format!("cannot check for {}: {error}", file.display()));
    while !file.try_exists().map_err(explain)? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn wait_for_yes() -> io::Result<()> {
    for line in io::stdin().lines() {
        if line?.trim().eq_ignore_ascii_case("yes") {
            return Ok(());
        }
        notice("type yes to cut over, or press Ctrl-C to stop");
    }
    Err(io::Error::other("the input ended before the cut-over was confirmed"))
}
