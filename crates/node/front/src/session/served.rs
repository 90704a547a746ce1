//! What a session offers once it is bound to a served keyspace.

use std::time::Duration;

use drover_coordinator::keyspace::Sender;
use drover_types::{Error, Interval, KeyspaceId};

use super::Session;
use crate::Caller;
use crate::auth::Footprint;
use crate::describe::Keys;

impl Session {
    /// A session in which a write grant also allows reading, because a protocol reads a row to update it. Call
    /// [`Session::authorize_ranges`] before showing such a row to the client. A session that is not bound gains nothing.
    #[must_use]
    pub fn for_update(&self) -> Session {
        Session { disk_use: self.disk_use, ..Session::new(self.caller_with(true), self.memory.clone()) }
    }

    /// Checks that the caller may read all of `reads` and write all of `writes`. Reading needs a read grant, even after
    /// [`Session::for_update`].
    ///
    /// # Errors
    /// A denial, `UNAVAILABLE` without a current policy, or the end of the attachment. Definite.
    pub async fn authorize_ranges(
        &self,
        keyspace: KeyspaceId,
        reads: &[Interval],
        writes: &[Interval],
        timeout: Option<Duration>,
    ) -> Result<(), Error> {
        let caller = self.caller_with(false);
        let deadline = self.front()?.deadline(0, timeout);
        if reads.is_empty() && writes.is_empty() {
            return caller.authorize(Footprint::Nothing, deadline).await;
        }
        for range in reads {
            caller.authorize(Footprint::Keys(keyspace, Keys::ReadRange(range)), deadline).await?;
        }
        for range in writes {
            caller.authorize(Footprint::Keys(keyspace, Keys::WriteRange(range)), deadline).await?;
        }
        Ok(())
    }

    pub(super) fn sender(&self) -> Sender {
        match (self.caller.binding(), self.follower) {
            (Some(binding), _) => binding.attachment.sender(),
            (None, Some(epoch)) => Sender::Follower { epoch: epoch.get() },
            (None, None) => Sender::Native,
        }
    }

    fn caller_with(&self, for_update: bool) -> Caller {
        let Some(mut binding) = self.caller.binding().cloned() else { return self.caller.clone() };
        binding.for_update = for_update;
        self.caller.bound(binding)
    }
}
