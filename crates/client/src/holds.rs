//! Holds, which keep old snapshots readable.

use std::time::Duration;

use drover_types::{Error, Interval, Reason, Timestamp};
use drover_wire::proto::v1;
use tokio::sync::watch;

use crate::node::Node;
use crate::request::millis;
use crate::{Client, Keyspace};

/// Bounds on the timeout of a renewal, so that one hung node cannot use up the lease.
const MIN_RENEW_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_RENEW_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Keeps all snapshots from a timestamp on readable until its lease ends.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hold {
    /// The unique name.
    pub name: String,
    /// The oldest snapshot that it keeps.
    pub at: Timestamp,
    /// The cluster time at which its lease ends.
    pub expires_at: Timestamp,
    /// The actor who set it.
    pub actor: String,
    /// The keyspaces that it covers. Empty if it covers all.
    pub keyspaces: Vec<String>,
}

/// The holds of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holds {
    /// The unexpired holds, ordered by name.
    pub holds: Vec<Hold>,
    /// The oldest timestamp that can still be held.
    pub gc_floor: Timestamp,
    /// The cluster time during the call.
    pub now: Timestamp,
}

/// Renews a hold in the background. Dropping it stops the renewals, but does not release the hold.
#[derive(Debug)]
#[must_use = "dropping it stops the renewals"]
pub struct HoldKeeper {
    /// Closed when the task ends. The task ends when this is dropped.
    running: watch::Receiver<()>,
}

impl HoldKeeper {
    /// Whether a renewal has found the hold expired or released, or its name or lease invalid.
    pub fn is_lost(&self) -> bool {
        self.running.has_changed().is_err()
    }

    /// Waits until [`HoldKeeper::is_lost`].
    pub async fn lost(&self) {
        // Nothing is ever sent, so this returns when the channel closes.
        let _ = self.running.clone().changed().await;
    }

    fn spawn<F>(period: Duration, renew: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<bool, Error>> + Send,
    {
        let (task, running) = watch::channel(());
        let renewing = async move {
            loop {
                let pause = match renew().await {
                    Ok(true) => period,
                    Ok(false) | Err(Error { reason: Reason::InvalidArgument, .. }) => return,
                    Err(error) => {
                        tracing::debug!(%error, "a hold was not renewed; retrying");
                        RETRY_DELAY
                    }
                };
                tokio::time::sleep(pause).await;
            }
        };
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = task.closed() => {}
                () = renewing => {}
            }
        });
        Self { running }
    }
}

impl Client {
    /// Creates or replaces a hold on the snapshot at `at`, or on the current one, in all keyspaces.
    ///
    /// # Errors
    /// `SNAPSHOT_TOO_OLD`, `TIMESTAMP_IN_FUTURE`, `INVALID_ARGUMENT`, or `FAILED_PRECONDITION` at the limit on holds.
    /// Unknown if a response was lost.
    pub async fn set_hold(
        &self,
        name: &str,
        at: Option<Timestamp>,
        lease: Duration,
        actor: &str,
    ) -> Result<Hold, Error> {
        self.set_hold_in(&[], name, at, lease, actor).await
    }

    /// Like [`Client::set_hold`], but lets the garbage of other keyspaces go. The hold still covers all if
    /// `keyspaces` is empty, or has `default` or one whose adoption is not complete.
    ///
    /// # Errors
    /// As for [`Client::set_hold`], and `FAILED_PRECONDITION` if a keyspace does not exist.
    pub async fn set_hold_in(
        &self,
        keyspaces: &[&str],
        name: &str,
        at: Option<Timestamp>,
        lease: Duration,
        actor: &str,
    ) -> Result<Hold, Error> {
        if at == Some(Timestamp::ZERO) {
            let message = "there is no snapshot at timestamp zero; nothing was changed; hold a newer one";
            return Err(Error::definite(Reason::SnapshotTooOld, message));
        }
        let at = at.map_or(0, Timestamp::raw);
        let lease_ms = millis(lease);
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let name = name.to_owned();
            let keyspaces = keyspaces.iter().map(ToString::to_string).collect();
            let request = v1::SetHoldRequest { name, at, lease_ms, request_id, actor, timeout_ms, keyspaces };
            node.history().set_hold(request).await
        });
        call.await.map(decode)
    }

    /// Like [`Client::set_hold_in`], for reading `keys` in this client's keyspace. If they lie in a forwarded prefix
    /// and the snapshot is too old for `default`, it holds the prefix's keyspace, whose history another hold may have
    /// kept.
    ///
    /// # Errors
    /// As for [`Client::set_hold_in`].
    pub async fn set_hold_for(
        &self,
        keys: &Interval,
        name: &str,
        at: Option<Timestamp>,
        lease: Duration,
        actor: &str,
    ) -> Result<Hold, Error> {
        let error = match self.set_hold_in(&[self.keyspace_name()], name, at, lease, actor).await {
            Err(error) if error.reason == Reason::SnapshotTooOld && self.keyspace_id() == 0 => error,
            result => return result,
        };
        let has_keys = |one: &Keyspace| !one.prefix.is_empty() && Interval::prefix(one.prefix.clone()).covers(keys);
        let keyspace = self.cached_keyspaces().into_iter().find(has_keys).ok_or(error)?;
        self.set_hold_in(&[&keyspace.name], name, at, lease, actor).await
    }

    /// Makes a hold last for at least `lease` from now. Returns `None` if it has expired or was released.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`. Unknown if a response was lost; the call is safe to repeat.
    pub async fn renew_hold(&self, name: &str, lease: Duration) -> Result<Option<Hold>, Error> {
        self.update_hold(name, None, lease).await
    }

    /// Raises a hold to `to`, unless it is higher, and makes it end `lease` from now. Returns `None` if it has expired
    /// or was released.
    ///
    /// # Errors
    /// `TIMESTAMP_IN_FUTURE`, or as for [`Client::renew_hold`].
    pub async fn raise_hold(&self, name: &str, to: Timestamp, lease: Duration) -> Result<Option<Hold>, Error> {
        self.update_hold(name, Some(to.raw()), lease).await
    }

    async fn update_hold(&self, name: &str, raise_to: Option<u64>, lease: Duration) -> Result<Option<Hold>, Error> {
        let call = self.call_any_node(|node, timeout_ms| async move {
            let request = v1::RenewHoldRequest { name: name.to_owned(), lease_ms: millis(lease), raise_to, timeout_ms };
            node.history().renew_hold(request).await
        });
        Ok(call.await?.hold.map(decode))
    }

    /// Renews a hold now and after every third of `lease`, in a task of its own. Failed renewals are retried.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn keep_hold(&self, name: &str, lease: Duration) -> HoldKeeper {
        let client = self.with_deadline((lease / 3).clamp(MIN_RENEW_TIMEOUT, MAX_RENEW_TIMEOUT));
        let name = name.to_owned();
        HoldKeeper::spawn(lease / 3, move || {
            let client = client.clone();
            let name = name.clone();
            async move { Ok(client.renew_hold(&name, lease).await?.is_some()) }
        })
    }

    /// Returns a [pinned](Client::pinned) client in `default` whose changes to the catalog fail with `VERSION_MISMATCH`
    /// unless a hold has exactly the timestamp `at`. It opens its own connections to the nodes that this client knows.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a malformed address; definite.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[doc(hidden)]
    pub fn while_held(&self, at: Timestamp) -> Result<Client, Error> {
        let this = self.current();
        let settings = this.inner.settings.clone();
        let mut caller = this.inner.caller.clone();
        caller.hold = Some(at.raw().into());
        let mut nodes = Vec::new();
        for known in this.nodes_in_order() {
            let id = known.id().filter(|_| !known.is_endpoint());
            nodes.push(Node::new(known.address(), id, settings.connect_timeout, &caller)?);
        }
        let topology = this.inner.topology.load().with_nodes(nodes);
        Ok(Client::with_topology(settings, topology, caller).with_deadline(self.deadline()).pinned())
    }

    /// Ends a hold, and returns whether it existed.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`. Unknown if a response was lost.
    pub async fn release_hold(&self, name: &str, actor: &str) -> Result<bool, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = v1::ReleaseHoldRequest { name: name.to_owned(), request_id, actor, timeout_ms };
            node.history().release_hold(request).await
        });
        Ok(call.await?.released)
    }

    /// Lists the current holds.
    ///
    /// # Errors
    /// Always definite.
    pub async fn holds(&self) -> Result<Holds, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.history().list_holds(v1::ListHoldsRequest { timeout_ms }).await
        });
        let v1::ListHoldsResponse { holds, gc_floor, now } = call.await?;
        let holds = holds.into_iter().map(decode).collect();
        Ok(Holds { holds, gc_floor: Timestamp::from_raw(gc_floor), now: Timestamp::from_raw(now) })
    }
}

fn decode(v1::Hold { name, at, expires_at, actor, keyspaces }: v1::Hold) -> Hold {
    Hold { name, at: Timestamp::from_raw(at), expires_at: Timestamp::from_raw(expires_at), actor, keyspaces }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::mpsc;

    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_keeper_outlasts_errors_and_stops_when_the_hold_is_gone() {
        let failed = Err(Error::definite(Reason::Unavailable, "no leader"));
        let replies = std::sync::Arc::new(Mutex::new(vec![Ok(false), Ok(true), failed, Ok(true)]));
        let left = replies.clone();
        let keeper = HoldKeeper::spawn(Duration::ZERO, move || ready(left.lock().pop().unwrap()));
        assert!(!keeper.is_lost());
        keeper.lost().await;
        assert!(keeper.is_lost() && replies.lock().is_empty());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_keeper_renews_while_its_owner_blocks_and_stops_when_dropped() {
        let (renewed, renewals) = mpsc::channel();
        let keeper = HoldKeeper::spawn(Duration::from_millis(1), move || ready(Ok(renewed.send(()).is_ok())));
        assert_eq!(renewals.iter().take(3).count(), 3);
        drop(keeper);
        renewals.try_iter().for_each(drop);
        assert!(renewals.iter().nth(1_000).is_none());
    }
}
