//! Follows the leader of an election.

use std::collections::VecDeque;

use bytes::Bytes;
use drover_etcdtypes::row::stored_key;
use drover_front::WatchUpdates;
use drover_front::budget::Charge;
use drover_types::watch::Event;
use futures::{StreamExt, stream};

use super::keys;
use crate::pb::election::{LeaderRequest, LeaderResponse};
use crate::{Call, Error, Responses, Result, kv, pb};

/// Reports the leader and each value that it proclaims. As in etcd, a successor that resigns at once may be skipped.
pub(crate) fn observe(call: Call, request: LeaderRequest) -> Responses<LeaderResponse> {
    let observer = Observer { call, read: keys::oldest(&request.name), term: None };
    stream::try_unfold(observer, |mut observer| async move { Ok(Some((observer.next().await?, observer))) }).boxed()
}

struct Observer {
    call: Call,
    read: pb::RangeRequest,
    term: Option<Term>,
}

/// One leader's term of office: a watch that is followed until the leader's key is deleted.
struct Term {
    /// The leader's stored key. If there was no leader, the next key that is put becomes it.
    leader: Option<Bytes>,
    updates: WatchUpdates,
    unsent: Option<(VecDeque<Event>, Charge)>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse> {
        loop {
            if let Some(term) = &mut self.term {
                match term.next().await {
                    Ok(Event { position, version: Some(version), .. }) => {
                        let kv = self.call.store.key_value(&position.key, version)?;
                        return Ok(LeaderResponse { header: self.call.store.header(kv.mod_revision), kv: Some(kv) });
                    }
                    Err(error) if error != Error::COMPACTED => return Err(error),
                    _ => self.term = None,
                }
            }
            let call = self.call.renewed();
            let pb::RangeResponse { header, mut kvs, .. } = Box::pin(kv::range(&call, self.read.clone())).await?;
            let leader = kvs.first().map(|kv| Bytes::copy_from_slice(&stored_key(&kv.key)));
            self.term = Some(Term { leader, updates: keys::watch(&call, &self.read, header).await?, unsent: None });
            if let Some(kv) = kvs.pop() {
                return Ok(LeaderResponse { header, kv: Some(kv) });
            }
        }
    }
}

impl Term {
    /// The next change of the leader's key.
    async fn next(&mut self) -> Result<Event> {
        loop {
            while let Some(event) = self.unsent.as_mut().and_then(|(events, _)| events.pop_front()) {
                let key = &event.position.key;
                if self.leader.get_or_insert_with(|| Bytes::copy_from_slice(key)) == key {
                    return Ok(event);
                }
            }
            // Release the last update's memory charge first, because the next update may be waiting for it.
            self.unsent = None;
            let (update, charge) = self.updates.next().await.ok_or(Error::STOPPED)??;
            self.unsent = Some((update.events.into(), charge));
        }
    }
}
