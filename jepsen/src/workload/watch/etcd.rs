//! Watches and lists through the etcd port, as Kubernetes does.

use drover_client::{Error, Timestamp};
use drover_etcdtypes::pb;
use drover_etcdtypes::pb::event::EventType;
use drover_etcdtypes::pb::watch_request::RequestUnion;
use drover_workloads::{UNEXPECTED_VALUE, unexpected_value};
use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, PROGRESS_INTERVAL, SESSION, Watcher};
use crate::check::watch::{Batch, Change, Metadata, Mode, Version};
use crate::workload::etcd::{EtcdClient, bounded, list};

const PAGE_ROWS: i64 = 10;

impl Watcher {
    /// Follows the keys, and continues on the next node whenever a stream breaks or stalls.
    pub(super) async fn follow_etcd(&mut self, client: &EtcdClient) -> Result<(), Error> {
        let until = (self.seen.mode == Mode::Resuming && self.end.get().is_none()).then(|| Instant::now() + SESSION);
        while self.goes_on(until) {
            if let Err(error) = self.stream(client, until).await {
                back_off(error).await?;
            }
        }
        Ok(())
    }

    fn goes_on(&self, until: Option<Instant>) -> bool {
        !self.has_ended() && until.is_none_or(|until| Instant::now() < until)
    }

    /// Runs one stream from the revision after the last header.
    async fn stream(&mut self, client: &EtcdClient, until: Option<Instant>) -> Result<(), Error> {
        let pb::RangeRequest { key, range_end, .. } = list(self.seen.keys.as_bytes());
        let start_revision = client.revision(self.resolved().raw()) + 1;
        let prev_kv = true;
        let progress_notify = true;
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision, prev_kv, progress_notify, ..Default::default() };
        let progress = stream::repeat(()).then(|()| sleep(PROGRESS_INTERVAL));
        let progress = progress.map(|()| RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        let requests = stream::iter([RequestUnion::CreateRequest(create)]).chain(progress);
        let (requests, handle) =
            stream::abortable(requests.map(|union| pb::WatchRequest { request_union: Some(union) }));
        let followed = async {
            let mut responses = bounded(client.next_node().stream(requests)).await?;
            while self.goes_on(until) {
                match bounded(responses.message()).await? {
                    Some(response) if !response.canceled => self.record_etcd(client, response)?,
                    end => return Err(unexpected_value(format!("the watch ended with {end:?}").as_bytes())),
                }
            }
            Ok(())
        };
        let followed = followed.await;
        // The stream stays open as long as its requests do.
        handle.abort();
        followed
    }

    fn record_etcd(&mut self, client: &EtcdClient, response: pb::WatchResponse) -> Result<(), Error> {
        // The header of this response says nothing about the events.
        if response.created {
            return Ok(());
        }
        let mut changes = Vec::new();
        for event in response.events {
            let is_deletion = event.r#type() == EventType::Delete;
            let version = self.key_value(client, &event.kv.unwrap_or_default())?;
            let version = if is_deletion { Version { value: None, etcd: None, ..version } } else { version };
            changes
                .push(Change { version, previous: event.prev_kv.map(|kv| self.key_value(client, &kv)).transpose()? });
        }
        let time = self.recorder.now();
        let resolved = client.at(response.header);
        self.seen.batches.push(Batch { time, resolved, changes, scan: None });
        Ok(())
    }

    /// Lists the keys at the last header, each page through the next node that responds. The counts end the list.
    pub(super) async fn list_etcd(&self, client: &EtcdClient) -> Result<Vec<Version>, Error> {
        let revision = client.revision(self.resolved().raw());
        let mut rows = Vec::new();
        let mut request = pb::RangeRequest { revision, limit: PAGE_ROWS, ..list(self.seen.keys.as_bytes()) };
        loop {
            match client.call(request.clone()).await {
                Err(error) => back_off(error).await?,
                Ok(page) => {
                    for kv in &page.kvs {
                        rows.push(self.key_value(client, kv)?);
                        request.key = [&kv.key[..], b"\0"].concat().into();
                    }
                    if page.count <= PAGE_ROWS {
                        return Ok(rows);
                    }
                }
            }
        }
    }

    pub(super) fn key_value(&self, client: &EtcdClient, kv: &pb::KeyValue) -> Result<Version, Error> {
        let etcd =
            Some(Metadata { created: client.timestamp(kv.create_revision), version: kv.version, lease: kv.lease });
        let ts = Timestamp::from_raw(client.timestamp(kv.mod_revision));
        Ok(Version { etcd, ..self.version(&kv.key, ts, Some(&kv.value), None)? })
    }
}

/// Waits before a retry, unless no fault explains the error.
async fn back_off(error: Error) -> Result<(), Error> {
    if error.message.starts_with(UNEXPECTED_VALUE) {
        return Err(error);
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}
