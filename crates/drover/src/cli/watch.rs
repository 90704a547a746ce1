//! `drover watch` and `drover kv watch`: print changes as they commit.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::ArgGroup;
use drover_client::{Error, Interval, Reason, Timestamp, Watch, WatchEvent, WatchPosition, WatchQuery};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::{Value, json};

use super::compat::time_of;
use super::key_names::KeyNames;
use super::kv::{no_value_json, row_json};
use super::notation::{RangeArgs, YEAR_2001_MS, parse_time};
use super::{Exit, Global, Notation, Output, UsageError, notice, wildcard};

/// The interval of `--progress`, and the precision with which `--until` ends.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How often to check whether standard output still has a reader.
const PIPE_POLL: Duration = Duration::from_millis(200);
/// How long a stream may be silent before the command warns of an interruption.
const WARN_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("keys").required(true).multiple(true).args(["key", "start", "end", "prefix"])))]
pub struct Args {
    /// The key, unless a range is given
    #[arg(conflicts_with_all = ["start", "end", "prefix"])]
    pub key: Option<String>,
    #[command(flatten)]
    pub range: RangeArgs,
    #[command(flatten)]
    pub options: Options,
}

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Start after this position from --progress, timestamp or RFC 3339 time [default: now]
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_start)]
    after: Option<Start>,
    /// Exit after the changes up to and including this timestamp or time
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_bound)]
    until: Option<Timestamp>,
    /// First print the rows that exist at the start
    #[arg(long)]
    initial: bool,
    /// Also print the value that each change replaced
    #[arg(long, alias = "prev-kv")]
    previous: bool,
    /// Also print values that expire; keeps all keys with a TTL in memory
    #[arg(long)]
    expiries: bool,
    /// Also print resolved timestamps, each with the position that --after can resume from
    #[arg(long, alias = "progress-notify")]
    progress: bool,
}

/// The value of `--after`.
#[derive(Debug, Clone, Copy)]
enum Start {
    Time(Timestamp),
    Position(WatchPosition),
}

impl Start {
    fn timestamp(self) -> Timestamp {
        match self {
            Self::Time(at) => at,
            Self::Position(position) => position.resolved_ts(),
        }
    }
}

fn parse_start(text: &str) -> Result<Start, String> {
    match text.contains('@') {
        true => text.parse().map(Start::Position).map_err(|error: Error| error.message),
        false => parse_bound(text).map(Start::Time),
    }
}

/// Refuses etcd revisions and Unix times, which would be raw timestamps from before 2001.
fn parse_bound(text: &str) -> Result<Timestamp, String> {
    let at = Some(parse_time(text)?).filter(|at| text.contains(['.', ':']) || at.physical().unix_ms() >= YEAR_2001_MS);
    at.ok_or_else(|| "expected a timestamp such as 1798459200000.0, or an RFC 3339 time".to_owned())
}

impl Options {
    fn query(&self, interval: Interval) -> WatchQuery {
        let mut query = match self.after {
            Some(Start::Time(at)) => WatchQuery::new(interval).after(at),
            Some(Start::Position(position)) => WatchQuery::new(interval).resume(position),
            None => WatchQuery::new(interval),
        };
        query = if self.initial { query.initial() } else { query };
        query = if self.previous { query.previous() } else { query };
        query = if self.expiries { query.expiries() } else { query };
        if self.progress || self.until.is_some() { query.progress(PROGRESS_INTERVAL) } else { query }
    }
}

pub async fn run(global: &Global, Args { key, range, options }: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let notation = global.notation();
    let keys = match key.inspect(|key| wildcard::check_key(key)) {
        Some(key) => Interval::point(notation.parse_key(&key)?),
        None => range.interval(notation)?,
    };
    if options.after.zip(options.until).is_some_and(|(after, until)| until < after.timestamp()) {
        return Err(UsageError("--until is before --after; nothing was sent".to_owned()).into());
    }
    let client = global.connect().await?;
    let names = KeyNames::fetch(&client).await?;
    let mut watch = client.watch(options.query(names.protocol.rows(&keys))).await?;
    let start = watch.start_ts();
    let until = options.until.unwrap_or(Timestamp::MAX);
    if until < start {
        let message = format!("--until is before the cluster time {start}; nothing was changed; pass --after too");
        return Err(Error::definite(Reason::InvalidArgument, message).into());
    }
    if options.until.is_some() {
        watch.request_progress();
    } else if io::stderr().is_terminal() {
        notice(&format!("watching after {start}; Ctrl-C stops"));
    }
    let mut position = (!options.initial).then(|| watch.start_position());
    let mut waiter = Waiter::default();
    loop {
        if let Some(position) = position.filter(|_| options.progress) {
            let resolved = position.resolved_ts().to_string();
            let object = json!({ "type": "resolved", "timestamp": resolved, "position": position.to_string() });
            global.print(output, &format!("{resolved}\tresolved\t{position}"), object)?;
        }
        output.flush()?;
        if position.is_some_and(|position| position.resolved_ts() == until) {
            return Ok(Exit::Done);
        }
        let batch = waiter.next(&mut watch, Watch::next, Watch::interruption).await?;
        for event in batch.events.iter().take_while(|event| event.timestamp <= until) {
            match global.json {
                true => output.json(&event_json(notation, names, event))?,
                false => output.line(&event_line(notation, names, event))?,
            }
        }
        position = batch.position.map(|position| position.at_most(until));
    }
}

/// Waits for the items of a stream that reconnects silently, and tells the user of long interruptions.
#[derive(Debug, Default)]
pub struct Waiter {
    interrupted_since: Option<Instant>,
    warned: bool,
}

impl Waiter {
    /// Fails with a broken pipe once standard output has no reader, so that `drover watch KEY | head -1` ends.
    pub async fn next<S, T>(
        &mut self,
        stream: &mut S,
        next: impl AsyncFn(&mut S) -> Result<T, Error>,
        interruption: impl Fn(&S) -> Option<&Error>,
    ) -> anyhow::Result<T> {
        loop {
            let item = tokio::select! {
                biased;
                item = tokio::time::timeout(WARN_AFTER, next(stream)) => item.ok().transpose()?,
                error = reader_gone() => return Err(error.into()),
            };
            self.report(interruption(stream));
            if let Some(item) = item {
                return Ok(item);
            }
        }
    }

    fn report(&mut self, interruption: Option<&Error>) {
        let Some(error) = interruption else {
            if std::mem::take(self).warned {
                notice("the watch has resumed");
            }
            return;
        };
        if self.interrupted_since.get_or_insert_with(Instant::now).elapsed() >= WARN_AFTER && !self.warned {
            self.warned = true;
            notice(&format!("warning: the watch is interrupted and keeps trying to resume: {error}"));
        }
    }
}

async fn reader_gone() -> io::Error {
    loop {
        tokio::time::sleep(PIPE_POLL).await;
        // Errors and hangups are reported without being requested.
        let mut stdout = [PollFd::from_borrowed_fd(rustix::stdio::stdout(), PollFlags::empty())];
        if poll(&mut stdout, Some(&Timespec::default())).is_ok_and(|ready| ready > 0) {
            return io::ErrorKind::BrokenPipe.into();
        }
    }
}

/// Timestamp, type, key, value, previous value and expiry. Absent fields are empty, or omitted at the end.
pub fn event_line(notation: Notation, names: KeyNames, event: &WatchEvent) -> String {
    let [value, previous] =
        [&event.version, &event.previous].map(|version| Some(notation.format(&version.as_ref()?.value)));
    let expiry = event.version.as_ref().and_then(|version| version.expire_at);
    let optional = [value, previous, expiry.map(|at| format!("expires {}", time_of(at)))];
    let count = optional.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    let mut line = format!("{}\t{}\t{}", event.timestamp, event.kind.as_str(), names.format(notation, &event.key));
    for field in &optional[..count] {
        line.push('\t');
        line.push_str(field.as_deref().unwrap_or_default());
    }
    line
}

pub fn event_json(notation: Notation, names: KeyNames, event: &WatchEvent) -> Value {
    let row = |version| row_json(notation, &event.key, version, false);
    let mut object = event.version.as_ref().map_or_else(|| no_value_json(notation, &event.key), row);
    names.add_json(notation, object.as_object_mut().expect("a row is an object"), &event.key);
    object["type"] = event.kind.as_str().into();
    object["timestamp"] = event.timestamp.to_string().into();
    if let Some(previous) = &event.previous {
        object["previous"] = row(previous);
    }
    object
}
