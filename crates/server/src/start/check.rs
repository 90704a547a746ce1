//! `drover server --check`: the checks of a start that need no lock, no port and no write.

use std::net::SocketAddr;

use drover_config::{Config, Startup};
use drover_datadir::{DataDirError, Inspected, StartRecord};
use futures::future::BoxFuture;

use super::{StartError, StartOptions, check_expected, check_security, decide, resolve, unrecorded_start};
use crate::node::{self, NodeError, rejoin};
use crate::tls::NodeTls;

/// What a start would do.
#[derive(Debug)]
pub struct Checked {
    /// Completes "the node would".
    pub action: String,
    /// The setting and the address of each port.
    pub listens: Vec<(&'static str, SocketAddr)>,
    /// Risks that do not prevent a start.
    pub warnings: Vec<String>,
}

/// Validates a start, even while the directory's node runs. Needs a multi-threaded runtime.
///
/// # Errors
/// What [`super::launch`] would report.
pub fn check(startup: Startup, options: StartOptions) -> BoxFuture<'static, Result<Checked, StartError>> {
    Box::pin(async move {
        let mut warnings: Vec<String> = Vec::new();
        let (found, (config, saved, tls)) = match startup {
            Startup::WithIds(config) => {
                let found = with_ids(&config, options)?;
                let tls = NodeTls::new(&config, &config.node.data_dir).map_err(NodeError::Failed)?;
                // Such a start replaces a damaged record.
                let saved = StartRecord::load(&config.node.data_dir).unwrap_or(None);
                (found, (config, saved, tls))
            }
            Startup::WithoutIds(given) => {
                let found = Inspected::read(&given.config.node.data_dir, None)?;
                let resolved = resolve(&given, found.as_ref(), options.expect_cluster).await?;
                warnings.extend(unrecorded_start(&given, found.as_ref(), resolved.1.as_ref()));
                (found, resolved)
            }
        };
        warnings.extend(tls.warnings());
        let action = match found {
            Some(Inspected { identity, known_nodes, .. }) => {
                if let Some(rejoin::Evidence { text: evidence, .. }) =
                    rejoin::find_damage(&config.node.data_dir, identity.cluster)?
                {
                    if known_nodes.max(config.bootstrap.nodes.len()) <= 1 && config.cluster.join.0.is_empty() {
                        return Err(rejoin::alone(&evidence).into());
                    }
                    warnings.push(format!("{evidence}; the node would need new replicas"));
                }
                format!("resume as node {} of cluster {}", identity.node, identity.cluster)
            }
            None if config.cluster.join.0.is_empty() => "start with an empty data directory".to_owned(),
            None => format!("start with an empty data directory, and join {}", decide::list(&config.cluster.join.0)),
        };
        let listens = config.listeners();
        check_distinct(&listens)?;
        warnings.extend(saved.into_iter().flat_map(|saved| saved.omitted(&config)));
        Ok(Checked { action, listens, warnings })
    })
}

fn with_ids(config: &Config, options: StartOptions) -> Result<Option<Inspected>, StartError> {
    check_security(config)?;
    check_expected(config.cluster.id, options.expect_cluster)?;
    let root = config.node.data_dir.clone();
    match Inspected::read(&root, Some((config.cluster.id, config.node.id)))? {
        None if node::is_founder(config) && !options.found => Err(DataDirError::NothingToGoOnWith { root }.into()),
        found => Ok(found),
    }
}

/// The settings were checked against each other before the recorded addresses were known.
fn check_distinct(listens: &[(&str, SocketAddr)]) -> Result<(), NodeError> {
    for (at, (setting, a)) in listens.iter().enumerate().filter(|(_, (_, address))| address.port() != 0) {
        let shares_ip = |b: &SocketAddr| a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
        if let Some((other, _)) = listens[..at].iter().find(|(_, b)| a.port() == b.port() && shares_ip(b)) {
            return Err(NodeError::Failed(format!("{setting} and {other} both use port {}; change one", a.port())));
        }
    }
    Ok(())
}
