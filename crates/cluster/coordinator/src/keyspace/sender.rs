//! Who may write a keyspace, according to one route map.

use drover_catalog::RouteMap;
use drover_catalog::keyspace::{Keyspace, Served};
use drover_catalog::standby::Fence;
use drover_guards::{self as guards, Guard};
use drover_types::{Error, KeyspaceId, Reason};

/// The side from which a request comes. At most one side may write a served keyspace at any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A client of Drover's own API.
    Native,
    /// A protocol's port, which saw the keyspace attached in this [`Served::epoch`].
    Protocol { epoch: u64 },
    /// The process that applies backups to a standby, in this [`Fence::epoch`].
    Follower { epoch: u64 },
}

impl Sender {
    /// Checks that the sender may write `keyspace`. A protocol needs the same right to read it.
    pub(crate) fn check(self, routes: &RouteMap, keyspace: KeyspaceId) -> Result<(), Error> {
        self.check_standby(routes.keyspaces().standby())?;
        let found = routes.keyspaces().get(keyspace.0).and_then(|found| Some((found, found.served.as_ref()?)));
        match (self, found) {
            (Self::Native, None) | (Self::Follower { .. }, _) => Ok(()),
            (Self::Native, Some((keyspace, served))) if served.attached => Err(attached(keyspace, served)),
            (Self::Protocol { .. }, None) => Err(replaced()),
            (Self::Protocol { .. }, Some((keyspace, served))) if !served.attached => Err(detached(keyspace, served)),
            (Self::Protocol { epoch }, Some((_, served))) if epoch != served.epoch => Err(replaced()),
            // A stale node may still serve the other side.
            (_, Some((keyspace, _))) if keyspace.is_legacy_pending() => Err(pending(keyspace)),
            (_, Some(_)) => Ok(()),
        }
    }

    /// Checks that the sender is the follower if the cluster is a standby, and only then.
    ///
    /// # Errors
    /// A definite `FAILED_PRECONDITION`.
    pub fn check_standby(self, fence: Option<Fence>) -> Result<(), Error> {
        let message = match (self, fence) {
            (Self::Native | Self::Protocol { .. }, None) => return Ok(()),
            (_, Some(Fence { is_stop: true, .. })) => {
                "this cluster's writes are stopped; nothing was changed; use the cluster that replaces it, \
                 or run `drover standby resume-writes`"
            }
            (Self::Follower { epoch }, Some(fence)) if fence.epoch == epoch && !fence.is_pending => return Ok(()),
            _ if !guards::on(Guard::StandbyWritesFenced) => return Ok(()),
            (Self::Follower { .. }, _) => {
                "another process has taken over the standby, or has promoted it; nothing was changed"
            }
            (_, Some(_)) => {
                "this cluster is a standby, and serves only native reads until it is promoted; nothing was changed; \
                 see `drover standby status`"
            }
        };
        Err(Error::definite(Reason::FailedPrecondition, message))
    }
}

fn attached(Keyspace { name, .. }: &Keyspace, Served { protocol, .. }: &Served) -> Error {
    let message = format!(
        "keyspace {name:?} accepts writes only from {protocol} clients; nothing was changed; use such a client, \
         work on a detached copy from `drover restore REPO --keyspace {name} --to-keyspace COPY`, or run `drover \
         keyspace detach {name}`"
    );
    Error::definite(Reason::FailedPrecondition, message)
}

fn detached(Keyspace { name, .. }: &Keyspace, served: &Served) -> Error {
    let advice = match served.importing {
        true => "wait for its import or restore to finish".to_owned(),
        false => format!("run `drover keyspace attach {name}`"),
    };
    Error::definite(Reason::FailedPrecondition, format!("keyspace {name:?} is detached; nothing was changed; {advice}"))
}

fn replaced() -> Error {
    Error::definite(Reason::Unavailable, "the keyspace was detached during the request; nothing was changed; retry")
}

fn pending(Keyspace { name, .. }: &Keyspace) -> Error {
    let message = format!("keyspace {name:?} is being attached or detached; nothing was changed; retry");
    Error::definite(Reason::RouteFenced, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hazard H61.
    #[test]
    fn only_the_current_follower_writes_a_standby_and_nothing_else() {
        let fences = [None, Some((1, true)), Some((1, false)), Some((2, false))];
        let admitted = |sender: Sender| {
            fences.map(|fence| {
                sender
                    .check_standby(fence.map(|(epoch, is_pending)| Fence { epoch, is_pending, ..Fence::default() }))
                    .is_ok()
            })
        };
        assert_eq!(admitted(Sender::Native), [true, false, false, false]);
        assert_eq!(admitted(Sender::Protocol { epoch: 1 }), [true, false, false, false]);
        assert_eq!(admitted(Sender::Follower { epoch: 1 }), [false, false, true, false]);
        let stop = Some(Fence { epoch: 1, is_stop: true, ..Fence::default() });
        for sender in [Sender::Native, Sender::Protocol { epoch: 1 }, Sender::Follower { epoch: 1 }] {
            assert!(sender.check_standby(stop).is_err());
        }
    }
}
