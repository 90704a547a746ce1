//! `drover cert`: creates, revokes and lists the files of a certificate directory.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use drover_ca::{Authority, Existing, Holder, valid_for};
use drover_server::tls::{add_names_command, withdraw_revocations};
use drover_tls::pem::Pem;
use drover_tls::{Certificate, Certificates, Files, Revocation, RevocationList, Serial};
use serde::Serialize;
use serde_json::json;

use super::{Exit, Global, Output, UsageError, notice};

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
        /// Replace node.crt and node.key as --overwrite does, but keep the names that node.crt has
        #[arg(long)]
        add: bool,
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
    /// Withdraw revocations from ca.crl, or with --data from a node
    ///
    /// A node refuses every certificate that it has seen revoked, whatever later lists say. So withdraw a revocation
    /// from ca.crl, copy that file to every node and client, and then run this with --data on every node.
    Unrevoke(UnrevokeArgs),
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
    /// Name the certificates by their hexadecimal serial numbers, instead of their files
    #[arg(long)]
    serial: bool,
    /// Revoke even the current node.crt, which cuts off every node that uses it
    #[arg(long)]
    force: bool,
    /// The CA's key [default: ca.key in --certs-dir]
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct UnrevokeArgs {
    /// The hexadecimal serial numbers of the certificates
    #[arg(required = true, value_name = "SERIAL")]
    serials: Vec<Serial>,
    /// The data directory of a node, which may be running. It needs no quorum and no CA's key
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The CA's key [default: ca.key in --certs-dir]
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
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
        Command::Node { mut names, add, mut issue } => {
            if add {
                let kept =
                    node_certificate(dir).context("--add needs the current certificate; nothing was changed")?.names;
                names.retain(|name| !kept.contains(name));
                names = [kept, names].concat();
                issue.overwrite = true;
            }
            vec![issue.run(dir, &Holder::node(&names).map_err(UsageError)?)?]
        }
        Command::Client { user, issue } => vec![issue.run(dir, &Holder::user(&user).map_err(UsageError)?)?],
        Command::ClusterKey { overwrite } => {
            let file = Authority::new(dir, None).create_cluster_key(existing(overwrite))?.display().to_string();
            let text = format!("created {file}; copy it to every node, beside node.key");
            global.print(output, &text, json!({ "file": file }))?;
            return Ok(Exit::Done);
        }
        Command::Revoke(revoke) => return revoke.run(global, dir, output),
        Command::Unrevoke(unrevoke) => return unrevoke.run(global, dir, output),
        Command::List => certificate_files(dir).with_context(|| format!("cannot read {}", dir.display()))?,
    };
    let rows: Vec<Row> = files.iter().flat_map(|path| rows(dir, path)).collect();
    let exit = if is_check && rows.iter().any(|row| row.problem.is_some()) { Exit::No } else { Exit::Done };
    match global.json {
        true => output.json(&json!({ "certificates": rows }))?,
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
    ensure!(
        node_certificate(dir)?.covers(address),
        "node.crt lacks the host name of {address}; nothing was changed. Add it with {}",
        add_names_command(dir, &[address])
    );
    Ok(())
}

fn node_certificate(dir: &Path) -> anyhow::Result<Certificate> {
    Ok(Pem::read(&Files::pair_in(dir, "node").0)?.certificates()?.remove(0))
}

impl IssueArgs {
    fn run(self, dir: &Path, holder: &Holder) -> anyhow::Result<PathBuf> {
        Ok(Authority::new(dir, self.ca_key).issue(holder, valid_for(self.lifetime), existing(self.overwrite))?)
    }
}

impl RevokeArgs {
    fn run(self, global: &Global, dir: &Path, output: &mut Output) -> anyhow::Result<Exit> {
        let leaf = |path: &Path| Pem::read(path).and_then(|pem| pem.certificates()).ok()?.into_iter().next();
        let parse =
            |word: &PathBuf| word.to_string_lossy().parse().map_err(|why| UsageError(format!("{word:?}: {why}")));
        let serials: Vec<Serial> = self.files.iter().filter(|_| self.serial).map(parse).collect::<Result<_, _>>()?;
        let is_named = |node: Certificate| {
            self.files.iter().any(|path| leaf(path).as_ref() == Some(&node)) || serials.contains(&Serial(node.serial))
        };
        ensure!(
            self.force || !node_certificate(dir).is_ok_and(is_named),
            "revoking the current node.crt cuts off every node that uses it; nothing was changed. Give the nodes a \
             new certificate, and then revoke replaced.node.*.crt. Or pass --force"
        );
        let is_ambiguous = self.serial && self.ca_key.is_none();
        let authority = Authority::new(dir, self.ca_key);
        ensure!(
            !is_ambiguous || Pem::read(authority.bundle())?.certificates()?.len() == 1,
            "ca.crt has several CAs, and a serial number does not say which one issued it; nothing was changed. Pass \
             that CA's key with --ca-key"
        );
        let revoked: Vec<_> = if self.serial {
            let issuer = authority.revoke_serials(&serials)?;
            notice(&format!("this revokes only certificates that {issuer} issued"));
            serials.into_iter().map(|serial| (None, serial)).collect()
        } else {
            let named = |one: Certificate| (one.subject.ok().map(|subject| subject.to_string()), Serial(one.serial));
            authority.revoke(&self.files)?.into_iter().map(named).collect()
        };
        let file = authority.revocations().display().to_string();
        let mut lines = Vec::new();
        let mut objects = Vec::new();
        for (subject, serial) in revoked {
            lines.push(format!("revoked {}, serial number {serial}", subject.as_deref().unwrap_or("a certificate")));
            objects.push(json!({ "subject": subject, "serial": serial.to_string() }));
        }
        lines.push(format!("copy {file} to every node and client, beside ca.crt, and check `drover health`"));
        lines.push("any users, tokens and access keys that the holder created still work; review them".to_owned());
        global.print_lines(output, lines, json!({ "file": file, "revoked": objects }))?;
        Ok(Exit::Done)
    }
}

impl UnrevokeArgs {
    fn run(self, global: &Global, dir: &Path, output: &mut Output) -> anyhow::Result<Exit> {
        let authority = Authority::new(dir, self.ca_key);
        let file = authority.revocations();
        let serials = Vec::from_iter(self.serials.iter().map(Serial::to_string));
        let lines = if let Some(data) = &self.data {
            anyhow::ensure!(data.is_dir(), "{} is not a directory; nothing was changed", data.display());
            let lists = RevocationList::read(&file, &[])?;
            let is_listed = |one: &Revocation| {
                lists.iter().any(|list| list.issuer == one.issuer && list.revoked.contains_key(&one.serial.0))
            };
            let withdrawn = withdraw_revocations(data, &self.serials, is_listed)?.into_iter();
            let lines = withdrawn.map(|one| format!("withdrew serial number {} of {}", one.serial, one.issuer));
            let next = [
                "the node accepts them within 2 s, or at its next start; repeat this on every node",
                "if the node's own ca.crl still lists them, it revokes them again: copy the new list, and run this again",
            ];
            lines.chain(next.map(String::from)).collect()
        } else {
            authority.unrevoke(&self.serials)?;
            vec![
                format!("removed serial number {} from {}", serials.join(", "), file.display()),
                "copy it to every node and client, and then repeat this command with --data on every node".to_owned(),
            ]
        };
        global.print_lines(output, lines, json!({ "unrevoked": serials }))?;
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
