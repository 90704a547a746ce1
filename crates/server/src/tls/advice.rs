//! Warnings about a node's certificate files, each with the command that fixes the problem.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use drover_config::{Address, Config};
use drover_tls::{Revocation, Summary};

/// The maximum number of serial numbers in a suggested command. Once the operator has run it, the next warning lists
/// the rest.
const MAX_SERIALS: usize = 20;
/// The setting of the address that peers dial.
const PEER_ADDRESS: &str = "node.grpc_advertise";

/// What the warnings need to know of a node's settings.
#[derive(Debug, Default)]
pub(super) struct Advice {
    /// Every address that the node tells peers and clients to dial, with the setting that changes it.
    advertised: Vec<(String, Address)>,
    /// The directories are absolute, because a command may run in any working directory.
    certs_dir: PathBuf,
    data_dir: PathBuf,
}

impl Advice {
    pub fn new(config: &Config, root: &Path) -> Self {
        let own = [(PEER_ADDRESS, config.advertised_grpc()), ("node.admin_advertise", config.advertised_admin())];
        let ports = config.ports().map(|(port, listen)| {
            (format!("{}.advertise", port.name), config.advertised(listen, (port.advertise)(config)))
        });
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Self {
            advertised: own.into_iter().map(|(setting, address)| (setting.to_owned(), address)).chain(ports).collect(),
            certs_dir: config.tls.certs_dir.as_deref().map(absolute).unwrap_or_default(),
            data_dir: absolute(root),
        }
    }

    /// Warns of the advertised addresses at which the node presents no valid certificate. Peers accept only `node.crt`.
    pub fn missing_names(&self, summary: &Summary) -> Option<String> {
        let own = summary.certificate.as_ref()?;
        let missing = self.advertised.iter().filter(|(setting, address)| {
            !(own.covers(address.as_str()) || (setting != PEER_ADDRESS && summary.presents_public(address.as_str())))
        });
        let addresses = missing.clone().map(|(setting, address)| format!("{address} ({setting})"));
        let addresses = addresses.reduce(|all, one| format!("{all}, {one}"))?;
        let command = add_names_command(&self.certs_dir, &Vec::from_iter(missing.map(|(_, address)| address.as_str())));
        Some(format!(
            "node.crt lacks the host name of the advertised address {addresses}, so clients refuse the node there; run \
             {command}, with --ca-key if the CA's key is elsewhere, or advertise a name that node.crt has"
        ))
    }

    /// Warns of the revocations that `ca.crl` lacks, once for each CA. They must be sorted.
    pub fn unlisted(&self, unlisted: &[Revocation]) -> Vec<String> {
        let warning = |of_ca: &[Revocation]| {
            let serials = Vec::from_iter(of_ca.iter().take(MAX_SERIALS).map(|one| one.serial.to_string())).join(" ");
            let count = of_ca.len();
            let plural = if of_ca.len() == 1 { "" } else { "s" };
            format!(
                "ca.crl lacks {count} revocation{plural} of {} that the node has seen and still enforces; run `drover \
                 cert revoke --serial {serials} --certs-dir {}`, with --ca-key if that CA's key is elsewhere or ca.crt \
                 has several CAs, and copy ca.crl to every node and to the CA. To withdraw instead, run {} on \
                 the node",
                of_ca[0].issuer,
                shell_word(&self.certs_dir),
                self.withdrawal(&serials)
            )
        };
        unlisted.chunk_by(|a, b| a.issuer == b.issuer).map(warning).collect()
    }

    /// The command that withdraws the node's revocations of `serials`.
    pub fn withdrawal(&self, serials: &str) -> String {
        let certs_dir = shell_word(&self.certs_dir);
        let data_dir = shell_word(&self.data_dir);
        format!("`drover cert unrevoke {serials} --certs-dir {certs_dir} --data {data_dir}`")
    }
}

/// The command that adds the hosts of `addresses` to the node certificate in `dir`.
pub fn add_names_command(dir: &Path, addresses: &[&str]) -> String {
    let hosts = addresses.iter().filter_map(|address| Some(address.rsplit_once(':')?.0.trim_matches(['[', ']'])));
    let hosts = Vec::from_iter(BTreeSet::from_iter(hosts)).join(" ");
    format!("`drover cert node {hosts} --add --certs-dir {}`", shell_word(dir))
}

fn shell_word(path: &Path) -> String {
    let text = path.display().to_string();
    match text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
