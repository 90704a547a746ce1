//! The arguments of `drover etcd`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use drover_transfer::etcd::MemberOptions;
use drover_types::Step;

use crate::cli::backup::quoted;
use crate::cli::notation::parse_duration;
use crate::cli::transfer::Confirmation;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Copy a live etcd with its revisions, follow it, and cut over
    #[command(after_help = "The keyspace is `etcd` unless --keyspace names another. It must be new or empty.")]
    Import(ImportArgs),
    /// Copy Drover's etcd keys and leases into an empty etcd, and verify them
    #[command(after_help = "Stop the clients first. etcd must have compacted a revision above Drover's.")]
    Export(ExportArgs),
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    #[command(flatten)]
    pub target: MemberArgs,
    /// The etcd port of a Drover node [default: port 2379 of the first endpoint]
    #[arg(long, value_name = "HOST:PORT")]
    pub from: Option<String>,
    /// The least time for which Drover must get no writes; an idle kube-apiserver writes every 10s
    #[arg(long, default_value = "12s", value_parser = parse_duration, value_name = "DURATION")]
    pub quiet_for: Duration,
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    #[command(flatten)]
    pub source: MemberArgs,
    /// Cut over right after the copy; etcd's clients have already stopped
    #[arg(long, conflicts_with = "cut_over_when")]
    pub cut_over: bool,
    /// Follow etcd until this file exists, instead of asking at the terminal
    #[arg(long, value_name = "FILE")]
    pub cut_over_when: Option<PathBuf>,
    /// How long the cut-over checks that etcd gets no writes; an idle kube-apiserver writes every 10s
    #[arg(long, default_value = "12s", value_parser = parse_duration, value_name = "DURATION")]
    pub quiet_for: Duration,
    /// The cluster's etcd.timestamp_step, if it has never had an etcd keyspace
    #[arg(long, default_value = "512", value_parser = parse_step, value_name = "N")]
    pub timestamp_step: Step,
}

#[derive(Debug, Args)]
pub struct MemberArgs {
    /// The client URL of one etcd member, such as https://10.0.0.1:2379
    #[allow(rustdoc::bare_urls, reason = "this is help text")]
    pub url: String,
    /// Use TLS, and verify etcd with the CAs in this file
    #[arg(long, value_name = "FILE")]
    pub etcd_cacert: Option<PathBuf>,
    /// The client certificate for etcd
    #[arg(long, requires_all = ["etcd_key", "etcd_cacert"], value_name = "FILE")]
    pub etcd_cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, requires = "etcd_cert", value_name = "FILE")]
    pub etcd_key: Option<PathBuf>,
    /// An etcd user with access to all keys
    #[arg(long, requires = "etcd_password_file", value_name = "NAME")]
    pub etcd_user: Option<String>,
    /// A file whose first line is that user's password
    #[arg(long, requires = "etcd_user", value_name = "FILE")]
    pub etcd_password_file: Option<PathBuf>,
}

impl ImportArgs {
    pub fn confirmation(&self) -> Confirmation {
        match &self.cut_over_when {
            Some(file) => Confirmation::File(file.clone()),
            None if self.cut_over => Confirmation::Given,
            None => Confirmation::Terminal,
        }
    }
}

impl MemberArgs {
    pub fn options(&self) -> MemberOptions {
        MemberOptions {
            url: self.url.clone(),
            ca_file: self.etcd_cacert.clone(),
            cert_file: self.etcd_cert.clone(),
            key_file: self.etcd_key.clone(),
            user: self.etcd_user.clone(),
            password_file: self.etcd_password_file.clone(),
        }
    }

    /// The flags with which `etcdctl` reaches this member. Its default address may be Drover's own port.
    pub fn etcdctl_flags(&self) -> String {
        let files = [("cacert", &self.etcd_cacert), ("cert", &self.etcd_cert), ("key", &self.etcd_key)];
        let files = files.map(|(flag, file)| (flag, file.as_ref().map(|file| file.display().to_string())));
        let all = [("endpoints", Some(self.url.clone())), ("user", self.etcd_user.clone())].into_iter().chain(files);
        Vec::from_iter(all.filter_map(|(flag, value)| Some(format!("--{flag} {}", quoted(&value?))))).join(" ")
    }
}

fn parse_step(text: &str) -> Result<Step, String> {
    text.parse().ok().and_then(Step::new).ok_or_else(|| format!("expected a power of two up to {}", Step::MAX.get()))
}
