//! `drover server`: one node in the foreground.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};
use drover_config::{SHORT_FLAGS, Setting, ShortFlag, Sources, Startup};
use drover_server::lifecycle::{Shutdown, abort_on_panic, finish_log, raise_open_files, start_logging};
use drover_server::node::{self, NodeError, Resume, Stopped};
use drover_server::start::{self, StartError, StartOptions};
use drover_types::ClusterId;
use futures::FutureExt;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

use crate::cli::{UsageError, format_error, notice, signals};

/// Exit status if the node or cluster cannot start or continue: a local failure, as for the client commands.
pub const FAILED: u8 = 5;
/// Exit status for an invalid configuration, as for any other usage error.
pub const USAGE: u8 = 2;
/// Exit status if the drain timed out.
const DRAIN_TIMED_OUT: u8 = 124;
/// Below this open file limit, the stores of even a few groups are likely to run out of descriptors.
const FEW_OPEN_FILES: u64 = 4096;
/// Each replica's apply and duties may wait for the disk at once. A worker that is handed off needs a thread of the same
/// pool, so tokio's default of 512 is too few. Threads start on demand.
const BLOCKING_THREADS: usize = 4096;

/// Tells the next program in this process which directory to wait for: a store id, or `any`. A flag would stop an older
/// release that has replaced the binary meanwhile.
const RESUME_VARIABLE: &str = "RESUME_DROVER_STORE";

const INSECURE: &str = "insecure";

/// Arguments of `drover server`.
#[derive(Debug, Args)]
#[command(
    after_help = "Settings can also come from the configuration file or the environment; see docs/reference/configuration.md."
)]
pub struct ServerArgs {
    #[command(flatten)]
    settings: Settings,
    /// Configuration file (docs/reference/drover.example.toml)
    #[arg(long, env = "DROVER_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate the settings, certificates and data directory, and exit; changes nothing
    #[arg(long)]
    check: bool,
    /// Create the cluster that [bootstrap] describes; use on the first start only
    #[allow(rustdoc::broken_intra_doc_links, reason = "this is help text")]
    #[arg(long)]
    found: bool,
    /// Unfreeze a cluster version below 0.8, which this release cannot serve; rules out a rollback
    #[arg(long)]
    raise_version: bool,
    /// The node exits when this process does
    #[arg(long, value_name = "PID", hide = true)]
    exit_with_parent: Option<u32>,
    /// Clock offset in milliseconds, for testing
    #[arg(long, value_name = "MS", allow_negative_numbers = true, hide = true)]
    shift_clock_ms: Option<i64>,
}

/// The settings on the command line. Every setting in `drover_config` has a flag.
#[derive(Debug)]
struct Settings {
    flags: Vec<(&'static str, String)>,
    short_flags: Vec<(&'static ShortFlag, String)>,
}

impl ServerArgs {
    /// Adds the global `--certs-dir`, which `--tls-certs-dir` overrides.
    pub fn with_certs_dir(mut self, dir: Option<&Path>) -> Self {
        self.settings.flags.splice(..0, dir.map(|dir| ("tls.certs_dir", dir.to_string_lossy().into_owned())));
        self
    }
}

impl Args for Settings {
    fn augment_args(command: clap::Command) -> clap::Command {
        let insecure = Arg::new(INSECURE)
            .long(INSECURE)
            .action(ArgAction::SetTrue)
            .help("Listen beyond loopback without --certs-dir: no TLS and no authentication")
            .help_heading("Common settings")
            .conflicts_with("tls.insecure");
        command.args(SHORT_FLAGS.iter().map(short_arg)).arg(insecure).args(drover_config::all().map(setting_arg))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |setting: &'static Setting| {
            matches.get_one::<String>(setting.path).map(|text| (setting.path, text.clone()))
        };
        let short = |flag: &'static ShortFlag| matches.get_one::<String>(flag.name).map(|text| (flag, text.clone()));
        let insecure = matches.get_flag(INSECURE).then(|| ("tls.insecure", "true".to_owned()));
        Ok(Self {
            flags: drover_config::all().filter_map(given).chain(insecure).collect(),
            short_flags: SHORT_FLAGS.iter().filter_map(short).collect(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn short_arg(flag: &ShortFlag) -> Arg {
    Arg::new(flag.name)
        .long(flag.name)
        .value_name(flag.value_name)
        .help(flag.help)
        .help_heading("Common settings")
        .conflicts_with(flag.path)
}

fn setting_arg(setting: &'static Setting) -> Arg {
    let (section, _) = setting.section_and_field();
    let default = setting.default.map(|default| format!(" [default: {default}]")).unwrap_or_default();
    Arg::new(setting.path)
        .long(setting.flag())
        .value_name(setting.kind.to_string().to_uppercase())
        .help(format!("{} [variable: {}]{default}", setting.description(), setting.variable()))
        .help_heading(format!("[{section}]"))
}

/// Runs a node until a signal stops it.
pub fn run(args: ServerArgs, expect_cluster: Option<ClusterId>) -> ExitCode {
    let served = serve(args, expect_cluster);
    finish_log(served.as_ref().err().map(|error| format!("drover server: {}", format_error(error))).as_deref());
    served.unwrap_or_else(|error| match error.downcast_ref() {
        Some(StartError::Unprotected { .. } | StartError::StageWithoutCertificates) => ExitCode::from(USAGE),
        _ => ExitCode::from(FAILED),
    })
}

fn serve(args: ServerArgs, expect_cluster: Option<ClusterId>) -> anyhow::Result<ExitCode> {
    // Log rotation and a closing terminal send it. There is nothing to reload, and unwritable log lines are dropped.
    signals::set_ignored(Signal::HUP, true).context("cannot ignore SIGHUP")?;
    if let Some(parent) = args.exit_with_parent {
        exit_with_parent(parent)?;
    }
    let usage = |why: &dyn Display| -> anyhow::Result<ExitCode> {
        notice(&format!("drover server: {why}"));
        Ok(ExitCode::from(USAGE))
    };
    let env = match variables(std::env::vars_os()) {
        Ok(env) => env,
        Err(error) => return usage(&error),
    };
    let sources = Sources { file: args.config, env, flags: args.settings.flags };
    let startup = match Startup::load(&sources, &args.settings.short_flags, start::last_settings) {
        Ok(Startup::WithoutIds(_)) if args.found => {
            let why = "--found needs node.id, cluster.id and [bootstrap]; nothing was started. Omit it, and run \
                       `drover init` if the node asks for it";
            return usage(&why);
        }
        Ok(startup) => startup,
        Err(error) => return usage(&error),
    };
    let options = StartOptions {
        found: args.found,
        raise_version: args.raise_version,
        expect_cluster,
        enters_directory: true,
        resume: std::env::var(RESUME_VARIABLE).ok().map(|id| id.parse().map_or(Resume::AnyIdentity, Resume::Store)),
    };
    let directory = std::env::current_dir().ok();
    if args.check {
        sources.warnings().iter().for_each(|warning| notice(&format!("warning: {warning}")));
        return check(startup, options);
    }
    start_logging(&startup.config().log)?;
    abort_on_panic();
    sources.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    match raise_open_files() {
        Ok(Some(files)) if files < FEW_OPEN_FILES => {
            tracing::warn!(files, "few files may be open at a time; raise the open file limit")
        }
        Ok(_) => {}
        Err(error) => tracing::warn!(%error, "cannot raise the open file limit"),
    }
    let out = drover_guards::out();
    if !out.is_empty() {
        tracing::error!(guards = ?out, "this server runs without safety guards and may lose data; for testing only");
    }
    if let Some(ms) = args.shift_clock_ms {
        tracing::warn!(ms, "the clock of this node is shifted; for testing only");
        node::shift_clock(ms);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .max_blocking_threads(BLOCKING_THREADS)
        .on_thread_start(drover_server::disable_perf_counters)
        .enable_all()
        .build()
        .context("cannot start threads")?;
    let ended = runtime.block_on(async {
        let shutdown =
            Shutdown::on_signals(startup.config().server.drain_timeout).context("cannot listen for signals")?;
        let stop_requested = shutdown.requested();
        match start::launch(startup, options, shutdown).await {
            Err(StartError::Node(ref error @ NodeError::Restart { resume, .. }))
                if stop_requested.now_or_never().is_none() =>
            {
                tracing::error!("{error}");
                finish_log(None);
                Err(restart(directory, resume)).context("cannot restart; start the node again")
            }
            ended => anyhow::Ok(ended?),
        }
    });
    // Any remaining task either missed the drain deadline or is safe to drop.
    runtime.shutdown_timeout(Duration::from_secs(1));
    match ended? {
        Stopped::Drained => Ok(ExitCode::SUCCESS),
        Stopped::CutOff => Ok(ExitCode::from(DRAIN_TIMED_OUT)),
    }
}

/// Runs the same command again in this process, so that the node needs no supervisor. Returns only if that fails.
fn restart(directory: Option<PathBuf>, resume: Option<Resume>) -> std::io::Error {
    // The path gives the process its name, but an upgrade may have replaced that file.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    match resume {
        Some(Resume::Store(id)) => command.env(RESUME_VARIABLE, id.to_string()),
        Some(_) => command.env(RESUME_VARIABLE, "any"),
        None => command.env_remove(RESUME_VARIABLE),
    };
    // The node has entered its data directory, and the arguments may be relative to the first one. If that is out of
    // reach, no relative argument could have worked.
    if directory.is_none_or(|directory| std::env::set_current_dir(directory).is_err()) {
        command.current_dir("/");
    }
    command.arg0(name).args(args).exec()
}

fn check(startup: Startup, options: StartOptions) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start threads")?;
    let checked = runtime.block_on(start::check(startup, options))?;
    checked.warnings.iter().for_each(|warning| notice(&format!("warning: {warning}")));
    let listens = checked.listens.iter().map(|(setting, address)| format!("\n{setting} = {address}"));
    // A closed pipe must not change the verdict.
    let _ = writeln!(std::io::stdout(), "valid; the node would {}{}", checked.action, String::from_iter(listens));
    Ok(ExitCode::SUCCESS)
}

/// Collects the `DROVER_*` environment variables.
pub fn variables(all: impl Iterator<Item = (OsString, OsString)>) -> Result<Vec<(String, String)>, UsageError> {
    let mut ours = Vec::new();
    for (name, value) in all {
        let Some(name) = name.to_str().filter(|name| name.starts_with("DROVER_")) else { continue };
        match value.into_string() {
            Ok(value) => ours.push((name.to_owned(), value)),
            Err(value) => {
                return Err(UsageError(format!("variable {name}: {value:?} is not UTF-8; nothing was started")));
            }
        }
    }
    Ok(ours)
}

/// Has the kernel kill this process when its parent exits for any reason.
pub fn exit_with_parent(parent: u32) -> anyhow::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL)).context("cannot tie this process to its parent")?;
    // The parent may have exited before the call above.
    let now = getppid().map(Pid::as_raw_nonzero).map(|pid| pid.get().unsigned_abs());
    if now != Some(parent) {
        bail!("parent process {parent} has exited");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::parsed;

    #[test]
    fn every_setting_has_a_flag_and_unknown_flags_are_rejected() {
        for setting in drover_config::all() {
            let args = parsed::<ServerArgs>(&format!("--{} value", setting.flag())).unwrap();
            assert_eq!(args.settings.flags, [(setting.path, "value".to_owned())]);
        }
        assert!(parsed::<ServerArgs>("--raft-heartbeat 5").is_err());
        assert_eq!(parsed::<ServerArgs>("--config a.toml").unwrap().config, Some("a.toml".into()));
    }

    #[test]
    fn help_shows_the_variable_and_default_of_a_setting() {
        let mut command = ServerArgs::augment_args(clap::Command::new("server"));
        command.build();
        let help = command.render_long_help().to_string();
        assert!(help.contains("DROVER_RAFT_HEARTBEAT_MS") && help.contains("[default: 100ms]"), "{help}");
        assert!(!help.contains("exit-with-parent") && !help.contains("shift-clock-ms"), "{help}");
    }

    #[test]
    fn only_drover_variables_are_read_and_must_be_utf8() {
        use std::os::unix::ffi::OsStringExt;
        let bad = OsString::from_vec(vec![0xff]);
        let pair = |name: &str, value: &OsString| (OsString::from(name), value.clone());
        let fine = variables([pair("PATH", &bad), pair("DROVER_NODE_ID", &"1".into())].into_iter()).unwrap();
        assert_eq!(fine, [("DROVER_NODE_ID".to_owned(), "1".to_owned())]);
        let error = variables([pair("DROVER_NODE_DATA_DIR", &bad)].into_iter()).unwrap_err();
        assert!(error.to_string().contains("DROVER_NODE_DATA_DIR"), "{error}");
    }
}
