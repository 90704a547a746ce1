//! `drover dump`: exports a range from one snapshot, which it holds against garbage collection.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use drover_client::{Client, Entry, Error, Interval, Reason, Scan, ScanQuery, Timestamp};
use drover_datadir::durable;
use drover_records::spreadsheet::is_formula;
use indicatif::ProgressBar;

use super::notation::{RangeArgs, parse_time};
use super::records::{Format, Writer};
use super::{Exit, Global, Output, UsageError, notice};

/// How long the hold outlives a dump that is killed.
const LEASE: Duration = Duration::from_secs(300);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    range: RangeArgs,
    /// Output format [default: inferred from the file extension; tsv on standard output]
    #[arg(long)]
    format: Option<Format>,
    /// Read as of this timestamp or RFC 3339 time
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
    at: Option<Timestamp>,
    /// Write to a file that only you can read
    #[arg(long, short, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Put an apostrophe before cells that a spreadsheet would run as formulas; CSV by default
    #[arg(long)]
    spreadsheet: bool,
    /// Write CSV cells unchanged, even those that a spreadsheet would run as formulas
    #[arg(long, conflicts_with = "spreadsheet")]
    raw: bool,
    /// Write rows without their expiry times, which TSV and CSV cannot hold; they then load as permanent
    #[arg(long)]
    drop_expiry: bool,
}

impl Args {
    fn format(&self, json: bool) -> Result<Format, UsageError> {
        match (self.format, &self.output) {
            (Some(format), _) => Ok(format),
            (None, _) if json => Ok(Format::Jsonl),
            (None, Some(path)) => Format::of(path),
            (None, None) if self.spreadsheet || self.raw => Ok(Format::Csv),
            (None, None) => Ok(Format::Tsv),
        }
    }

    /// Why the format cannot hold a row, and what to do.
    fn obstacle(&self, format: Format, hex: bool, row: &Entry) -> Option<(&'static str, &'static str)> {
        if format != Format::Jsonl && row.version.expire_at.is_some() {
            return Some((
                "has an expiry time, which TSV and CSV cannot hold",
                "Pass --format jsonl to keep expiry times, or --drop-expiry if such keys may load as permanent",
            ));
        }
        let is_plain_csv = format == Format::Csv && !self.spreadsheet && !self.raw && !hex;
        (is_plain_csv && (is_formula(&row.key) || is_formula(&row.version.value))).then_some((
            "has a cell that a spreadsheet would run as a formula",
            "Pass --spreadsheet to put an apostrophe before such cells, or --raw to keep them as they are",
        ))
    }
}

/// The destination of a dump. An existing file is replaced only when the dump is complete.
struct Target<'a> {
    path: &'a Path,
    /// The temporary file; `None` if the destination is not a regular file, such as a pipe.
    part: Option<PathBuf>,
}

impl<'a> Target<'a> {
    fn of(path: &'a Path) -> Self {
        let special = path.metadata().is_ok_and(|found| !found.is_file());
        let mut part = path.to_owned();
        part.as_mut_os_string().push(".part");
        Self { path, part: (!special).then_some(part) }
    }

    fn create(&self) -> anyhow::Result<File> {
        match &self.part {
            Some(part) => durable::create_private(part).with_context(|| format!("cannot create {}", part.display())),
            None => {
                let opened = File::options().write(true).open(self.path);
                opened.with_context(|| format!("cannot write to {}", self.path.display()))
            }
        }
    }

    fn discard(self) {
        // The caller reports why the dump failed, and the next one replaces a leftover.
        let _ = self.part.map(fs::remove_file);
    }

    fn finish(self) -> anyhow::Result<()> {
        let Some(part) = self.part else { return Ok(()) };
        let renamed = File::open(&part).and_then(|file| file.sync_all()).and_then(|()| fs::rename(&part, self.path));
        renamed.with_context(|| {
            format!("the dump is in {} and cannot be renamed to {}", part.display(), self.path.display())
        })
    }
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let format = args.format(global.json)?;
    if args.spreadsheet && (format == Format::Jsonl || global.hex) {
        return Err(UsageError("--spreadsheet applies only to CSV and TSV, without --hex".to_owned()).into());
    }
    if args.raw && (format != Format::Csv || global.hex) {
        return Err(UsageError("--raw applies only to CSV, without --hex".to_owned()).into());
    }
    let query = ScanQuery { at: args.at, ..ScanQuery::new(args.range.interval(global.notation())?) };
    let client = global.connect().await?;
    let actor = global.actor();
    warn_of_refused_prefixes(global, &client, &query.interval).await;
    let name = format!("dump/{:016x}", rand::random::<u64>());
    let hold = match client.set_hold_for(&query.interval, &name, args.at, LEASE, &actor).await {
        Ok(hold) => hold,
        Err(error) if error.reason == Reason::TimestampInFuture => return Err(error.into()),
        // Even a snapshot that is too old to hold may still be readable.
        Err(error) => {
            let why =
                if error.is_permission_denied() { "holds need the backup grant".to_owned() } else { error.to_string() };
            notice(&format!("warning: the dump has no hold, so it must finish within storage.gc_retention_ms: {why}"));
            return export(global, &args, format, client.scan(query), output).await;
        }
    };
    // The renewals run on a worker thread, while this one may block on its output.
    let keeper = client.keep_hold(&name, LEASE);
    let exported = export(global, &args, format, client.scan(query.at(hold.at)), output).await;
    drop(keeper);
    if let Err(error) = client.release_hold(&name, &actor).await {
        notice(&format!("warning: the hold {name} may remain for {}: {error}", humantime::format_duration(LEASE)));
    }
    exported
}

/// A dump of `default` skips refused prefixes, so a regular export would otherwise shrink unnoticed. Old clusters have no
/// keyspaces, and some users may not list them.
async fn warn_of_refused_prefixes(global: &Global, client: &Client, keys: &Interval) {
    if client.keyspace_id() == 0
        && let Ok(status) = client.keyspaces(false).await
    {
        for keyspace in status.keyspaces.iter().filter(|keyspace| keyspace.refuse) {
            if keys.overlaps(&Interval::prefix(keyspace.prefix.clone())) {
                let prefix = global.notation().format(&keyspace.prefix);
                let name = &keyspace.name;
                notice(&format!("warning: the dump omits the keys under {prefix}; dump them with --keyspace {name}"));
            }
        }
    }
}

async fn export(
    global: &Global,
    args: &Args,
    format: Format,
    mut scan: Scan,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let target = args.output.as_deref().map(Target::of);
    let file = target.as_ref().map(Target::create).transpose()?;
    let mut file = file.map(Output::file);
    let mut writer = Writer::new(format, global.notation(), file.as_mut().unwrap_or(output));
    writer.spreadsheet = args.spreadsheet;
    let spinner = ProgressBar::new_spinner();
    let mut rows = 0;
    let mut read_ts = args.at;
    while let Some(mut page) = scan.next_page().await.map_err(|error| explain(error, rows))? {
        if args.drop_expiry {
            page.entries.iter_mut().for_each(|row| row.version.expire_at = None);
        }
        let refusal = page.entries.iter().find_map(|row| Some((row, args.obstacle(format, global.hex, row)?)));
        if let Some((row, (why, advice))) = refusal {
            target.into_iter().for_each(Target::discard);
            let key = global.notation().format(&row.key);
            anyhow::bail!("the key {key} {why}; the dump stopped after {rows} rows. {advice}");
        }
        page.entries.iter().try_for_each(|row| writer.row(row))?;
        rows += page.count;
        read_ts = Some(page.read_ts);
        spinner.set_message(format!("{rows} rows"));
        spinner.tick();
    }
    writer.finish()?;
    drop(file);
    target.map_or(Ok(()), Target::finish)?;
    spinner.finish_and_clear();
    let as_of = read_ts.map_or_else(String::new, |ts| format!(" as of {ts}"));
    notice(&format!("{rows} rows{as_of}"));
    Ok(Exit::Done)
}

/// Adds advice if the snapshot expired during the dump, because a plain retry may fail the same way.
fn explain(error: Error, rows: u64) -> anyhow::Error {
    if error.reason != Reason::SnapshotTooOld || rows == 0 {
        return error.into();
    }
    let advice = format!(
        "the dump stopped after {rows} rows; if its snapshot expired for lack of a hold, raise \
         storage.gc_retention_ms on all nodes, or dump smaller ranges"
    );
    error.reworded(|message| format!("{message}\n{advice}")).into()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_existing_file_survives_until_a_private_dump_replaces_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keep.tsv");
        fs::write(&path, "the last dump").unwrap();
        let leftover = File::create(dir.path().join("keep.tsv.part")).unwrap();
        leftover.set_permissions(fs::Permissions::from_mode(0o666)).unwrap();
        let target = Target::of(&path);
        let mut file = target.create().unwrap();
        file.write_all(b"half").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "the last dump");
        drop(file);
        target.finish().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "half");
        assert_eq!(
            (path.metadata().unwrap().permissions().mode() & 0o777, leftover.metadata().unwrap().len()),
            (0o600, 0)
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        let null = Target::of(Path::new("/dev/null"));
        null.create().unwrap().write_all(b"gone").unwrap();
        null.finish().unwrap();
        assert!(!Path::new("/dev/null.part").exists());
    }

    #[test]
    fn format_comes_from_the_flag_then_the_extension_then_tsv() {
        let format = |line, json| crate::tests::parsed::<Args>(line).unwrap().format(json).ok();
        assert_eq!(format("", false), Some(Format::Tsv));
        assert_eq!(format("", true), Some(Format::Jsonl));
        assert_eq!(format("-o x.jsonl", false), Some(Format::Jsonl));
        assert_eq!(format("-o x.jsonl --format tsv", true), Some(Format::Tsv));
        assert_eq!(format("-o x.csv", false), Some(Format::Csv));
        assert_eq!(format("-o x", false), None);
    }
}
