//! `drover cert`: creates, revokes and lists the files of a certificate directory.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use drover_ca::{Authority, Existing, Holder, valid_for};
use drover_tls::pem::Pem;
use drover_tls::{Certificate, Certificates, Files};
use serde::Serialize;

use super::Global;
use super::exit::{Exit, UsageError};
use super::output::Output;

const MAX_LIFETIME: Duration = Duration::from_secs(36_525 * 86_400);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create the certificate authority: ca.crt, ca.key and cluster.key
    Ca {
        /// Add a new CA to ca.crt, and replace the key with its key
        #[arg(long)]
        rotate: bool,
        /// Remove all CAs but the key's from ca.crt
        #[arg(long, conflicts_with_all = ["rotate", "lifetime"])]
        retire: bool,
        /// How long the CA is valid: 90d, 1y
        #[arg(long, default_value = "10y", value_parser = parse_lifetime, value_name = "DURATION")]
        lifetime: Duration,
        /// The CA's key [default: ca.key in --certs-dir]
        #[arg(long, value_name = "FILE")]
        ca_key: Option<PathBuf>,
    },
    /// Create a node certificate: node.crt and node.key
    Node {
        /// Every host name and IP address at which clients and peers reach the node
        #[arg(required = true, value_name = "NAME", value_delimiter = ',')]
        names: Vec<String>,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Create a user certificate: client.USER.crt and client.USER.key
    Client {
        /// The user; root is the first administrator
        user: String,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Create cluster.key, which every node needs for access keys
    ClusterKey {
        /// Replace an existing one, which ends all access keys
        #[arg(long)]
        overwrite: bool,
    },
    /// Add certificates to the revocation list, ca.crl
    ///
    /// Then copy that file to every node and client.
    Revoke(RevokeArgs),
    /// Show and check the certificates; exit with 1 if one is unusable
    List,
}

#[derive(Debug, Args)]
pub struct IssueArgs {
    /// Replace an existing certificate and key. The old certificate is kept for `cert revoke`
    #[arg(long)]
    overwrite: bool,
    /// How long the certificate is valid, at most until the CA expires: 12h, 90d, 1y
    #[arg(long, default_value = "5y", value_parser = parse_lifetime, value_name = "DURATION")]
    lifetime: Duration,
    /// The CA's key [default: ca.key in --certs-dir]
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// The certificates, such as certs/client.ada.crt
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Revoke even the current node.crt, which cuts off every node that uses it
    #[arg(long)]
    force: bool,
    /// The CA's key [default: ca.key in --certs-dir]
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
}

/// One certificate, or a file that has none.
#[derive(Default, Serialize)]
struct Row {
    file: String,
    subject: Option<String>,
    issuer: Option<String>,
    names: Vec<String>,
    expires: Option<String>,
    problem: Option<String>,
}

pub fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let dir = global.credentials.certs_dir.as_deref();
    let dir = dir.ok_or_else(|| UsageError("name the certificate directory with --certs-dir".to_owned()))?;
    let is_check = matches!(command, Command::List);
    let files = match command {
        Command::Ca { rotate, retire, lifetime, ca_key } => {
            let authority = Authority::new(dir, ca_key);
            match (rotate, retire) {
                (true, _) => authority.rotate(valid_for(lifetime))?,
                (_, true) => retire_unused(dir, &authority)?,
                _ => authority.create(valid_for(lifetime))?,
            }
            vec![authority.bundle().to_owned()]
        }
        Command::Node { names, issue } => vec![issue.run(dir, &Holder::node(&names).map_err(UsageError)?)?],
        Command::Client { user, issue } => vec![issue.run(dir, &Holder::user(&user).map_err(UsageError)?)?],
        Command::ClusterKey { overwrite } => {
            let file = Authority::new(dir, None).create_cluster_key(existing(overwrite))?.display().to_string();
            match global.json {
                true => output.json(&serde_json::json!({ "file": file }))?,
                false => output.line(&format!("created {file}; copy it to every node, beside node.key"))?,
            }
            return Ok(Exit::Done);
        }
        Command::Revoke(revoke) => return revoke.run(global, dir, output),
        Command::List => certificate_files(dir).with_context(|| format!("cannot read {}", dir.display()))?,
    };
    let rows: Vec<Row> = files.iter().flat_map(|path| rows(dir, path)).collect();
    let exit = if is_check && rows.iter().any(|row| row.problem.is_some()) { Exit::No } else { Exit::Done };
    match global.json {
        true => output.json(&serde_json::json!({ "certificates": rows }))?,
        false => {
            let head = ["file", "subject", "issuer", "names", "expires", "problem"];
            output.table(&head, rows.into_iter().map(cells).collect())?;
        }
    }
    Ok(exit)
}

/// Retires the old CAs, unless a certificate in the directory still needs one.
fn retire_unused(dir: &Path, authority: &Authority) -> anyhow::Result<()> {
    let mut old = Vec::new();
    for path in certificate_files(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        if holder(&path).is_some() && !authority.has_issued(&path)? {
            old.push(path.display().to_string());
        }
    }
    ensure!(
        old.is_empty(),
        "an old CA issued {}; nothing was changed. Issue each again with --overwrite, or delete it",
        old.join(", ")
    );
    Ok(authority.retire()?)
}

/// Refuses to set up a node that no peer could dial.
pub fn ensure_node_is_named(dir: &Path, address: &str) -> anyhow::Result<()> {
    let chain = Pem::read(&Files::pair_in(dir, "node").0)?.certificates()?;
    ensure!(
        chain.first().is_some_and(|own| own.covers(address)),
        "node.crt lacks the host name of {address}; nothing was changed. Add it with `drover cert node NAME... --overwrite`"
    );
    Ok(())
}

impl IssueArgs {
    fn run(self, dir: &Path, holder: &Holder) -> anyhow::Result<PathBuf> {
        Ok(Authority::new(dir, self.ca_key).issue(holder, valid_for(self.lifetime), existing(self.overwrite))?)
    }
}

impl RevokeArgs {
    fn run(self, global: &Global, dir: &Path, output: &mut Output) -> anyhow::Result<Exit> {
        let leaf = |path: &Path| Pem::read(path).and_then(|pem| pem.certificates()).ok()?.into_iter().next();
        let node = leaf(&Files::pair_in(dir, "node").0);
        ensure!(
            self.force || node.is_none() || self.files.iter().all(|path| leaf(path) != node),
            "revoking the current node.crt cuts off every node that uses it; nothing was changed. Give the nodes a \
             new certificate, and then revoke replaced.node.*.crt. Or pass --force"
        );
        let authority = Authority::new(dir, self.ca_key);
        let revoked = authority.revoke(&self.files)?.into_iter().map(|one| {
            let serial = one.serial.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().concat();
            (one.subject.ok().map(|subject| subject.to_string()), serial)
        });
        let file = authority.revocations().display().to_string();
        if global.json {
            let revoked = revoked.map(|(subject, serial)| serde_json::json!({ "subject": subject, "serial": serial }));
            output.json(&serde_json::json!({ "file": file, "revoked": revoked.collect::<Vec<_>>() }))?;
            return Ok(Exit::Done);
        }
        for (subject, serial) in revoked {
            output.line(&format!("revoked {}, serial number {serial}", subject.as_deref().unwrap_or("-")))?;
        }
        output.line(&format!("copy {file} to every node and client, beside ca.crt, and check `drover health`"))?;
        output.line("any users, tokens and access keys that the holder created still work; review them")?;
        Ok(Exit::Done)
    }
}

fn existing(overwrite: bool) -> Existing {
    if overwrite { Existing::Replace } else { Existing::Refuse }
}

fn parse_lifetime(text: &str) -> Result<Duration, &'static str> {
    let lifetime = humantime::parse_duration(text).ok();
    let lifetime = lifetime.filter(|lifetime| (Duration::from_secs(1)..=MAX_LIFETIME).contains(lifetime));
    lifetime.ok_or("write a duration from 1s to 100y, such as 12h or 90d")
}

/// The bundle, whether or not it exists, and the certificates of the node and the users.
fn certificate_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = dir.read_dir()?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|path| holder(path).is_some());
    files.push(Files::in_dir(dir, None).ca);
    files.sort();
    Ok(files)
}

fn holder(path: &Path) -> Option<&str> {
    let stem = path.file_name()?.to_str()?.strip_suffix(".crt")?;
    if stem == "node" { Some(stem) } else { stem.strip_prefix("client.") }
}

fn rows(dir: &Path, path: &Path) -> Vec<Row> {
    let files = Files::in_dir(dir, holder(path));
    let loaded =
        if holder(path) == Some("node") { Certificates::for_node(files) } else { Certificates::for_client(files) };
    let problem = loaded.and_then(|loaded| loaded.check_as_client()).err().map(|error| error.to_string());
    let file = path.display().to_string();
    let row = |certificate: Certificate| Row {
        file: file.clone(),
        subject: certificate.subject.ok().map(|subject| subject.to_string()),
        issuer: Some(certificate.issuer),
        names: certificate.names,
        expires: Some(humantime::format_rfc3339_seconds(certificate.validity.not_after).to_string()),
        problem: certificate.validity.check(SystemTime::now()).err().or_else(|| problem.clone()),
    };
    match Pem::read(path).and_then(|pem| pem.certificates()) {
        Ok(certificates) => certificates.into_iter().map(row).collect(),
        Err(error) => vec![Row { file, problem: Some(error.to_string()), ..Row::default() }],
    }
}

fn cells(Row { file, subject, issuer, names, expires, problem }: Row) -> Vec<String> {
    let names = (!names.is_empty()).then(|| names.join(","));
    [Some(file), subject, issuer, names, expires, problem].map(|cell| cell.unwrap_or_else(|| "-".to_owned())).into()
}
