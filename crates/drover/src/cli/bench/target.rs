use drover_bench::generator::Target;
use drover_client::IdempotencyKeys;

use super::{ClientKind, System};
use crate::cli::{Global, UsageError};

/// Connects to the system that the flags name.
pub async fn connect(global: &Global, system: System, kind: ClientKind, keyed: bool) -> anyhow::Result<Target> {
    match system {
        System::Drover if kind == ClientKind::Unary && global.credentials.user().is_some() => {
            Err(UsageError("--client unary uses neither TLS nor tokens; nothing was sent".to_owned()).into())
        }
        System::Drover => {
            let keys = if keyed { IdempotencyKeys::On } else { IdempotencyKeys::Off };
            let client = global.connect_with(global.builder().idempotency_keys(keys)).await?;
            Ok(match kind {
                ClientKind::Native => Target::Drover(client),
                ClientKind::Unary => {
                    Target::unary(&global.endpoints, global.timeout, client.keyspace_id()).await.map_err(|error| {
                        let message = format!("{error:#}; nothing was sent, --client unary needs every endpoint");
                        drover_client::Error::definite(drover_client::Reason::Unavailable, message)
                    })?
                }
            })
        }
        System::Etcd if global.credentials.certs_dir.is_some() => {
            Err(UsageError("the etcd benchmark does not use TLS; omit --certs-dir".to_owned()).into())
        }
        System::Etcd if global.keyspace.is_some() => {
            Err(UsageError("etcd has no keyspaces; omit --keyspace and DROVER_KEYSPACE".to_owned()).into())
        }
        System::Etcd => Target::etcd(&global.endpoints, global.timeout).await,
    }
}
