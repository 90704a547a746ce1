//! Lists objects, and reads one or its history.

use bytes::Bytes;
use drover_front::Session;
use drover_kit::objects::{PAGE_BYTES, Result, Snapshot, bad_cursor};
use drover_types::{Change, Interval, Timestamp};
use drover_wire::proto::v1;
use prost::Message;

use super::request::{limit, names, optional};
use super::{ObjectsService, Opened};
use crate::services::versions::{Row, Versions, retry_collected};

/// The kinds whose content is a single value.
const VALUE_KINDS: [&str; 2] = ["string", "key"];

impl ObjectsService {
    /// Lists the parts of the range that the caller may read. It is denied if there is none.
    pub async fn list(&self, session: &Session, request: v1::ListObjectsRequest) -> Result<v1::ListObjectsResponse> {
        let names = names(&request.start, &request.end)?;
        let limit = limit(request.limit, 100, 1_000)? as usize;
        let opened = self.open(session, &request.keyspace, request.at).await?;
        let Opened { view, snapshot, .. } = &opened;
        let rows = opened.rows(&names)?;
        let permissions = session.caller().refreshed_permissions().await?;
        let mut parts: Vec<_> = permissions.keys.of(snapshot.attachment.id()).read.clip(&rows).collect();
        if parts.is_empty() {
            opened.authorize(&names, false).await?;
            parts.push(rows.clone());
        }
        let start = optional(request.cursor).unwrap_or_else(|| rows.start().clone());
        let rest = Interval::new(start, rows.end().clone()).map_err(|_| bad_cursor())?;
        let mut response = v1::ListObjectsResponse { at: snapshot.at.raw(), ..Default::default() };
        for part in parts {
            let Some(part) = part.intersection(&rest) else { continue };
            let (objects, cursor) = match limit.saturating_sub(response.objects.len()) {
                0 => (Vec::new(), Some(part.start().clone())),
                left => view.list(snapshot, part.clone(), left).await?,
            };
            response.objects.extend(objects);
            if let Some(cursor) = cursor.filter(|cursor| part.contains(cursor)) {
                response.cursor = cursor;
                break;
            }
        }
        Ok(response)
    }

    pub async fn read(&self, session: &Session, request: v1::ReadObjectRequest) -> Result<v1::ReadObjectResponse> {
        let limit = limit(request.limit, 100, 1_000)? as usize;
        let opened = self.open(session, &request.keyspace, request.at).await?;
        opened.authorize(&Interval::point(request.name.clone()), false).await?;
        opened.check_item(&request.item)?;
        let item = optional(request.item);
        let cursor = optional(request.cursor);
        let (object, page) = opened.view.read(&opened.snapshot, request.name, item, cursor, limit).await?.unzip();
        let (entries, cursor) = page.unwrap_or_default();
        Ok(v1::ReadObjectResponse { object, entries, cursor: cursor.unwrap_or_default(), at: opened.snapshot.at.raw() })
    }

    pub async fn history(
        &self,
        session: &Session,
        request: v1::ObjectHistoryRequest,
    ) -> Result<v1::ObjectHistoryResponse> {
        let limit = limit(request.limit, 20, 100)?;
        let opened = self.open(session, &request.keyspace, request.at).await?;
        opened.authorize(&Interval::point(request.name.clone()), false).await?;
        opened.check_item(&request.item)?;
        retry_collected(|| {
            self.versions(&opened, &request.keyspace, &request.name, optional(request.item.clone()), limit)
        })
        .await
    }

    async fn versions(
        &self,
        Opened { view, snapshot, .. }: &Opened,
        keyspace: &str,
        name: &Bytes,
        item: Option<Bytes>,
        limit: u32,
    ) -> Result<v1::ObjectHistoryResponse> {
        let Snapshot { attachment, session, at, .. } = snapshot;
        let floor = match attachment.served().revisions {
            // Such a keyspace may keep history below the catalog's floor.
            Some(revisions) => revisions.origin,
            None => Box::pin(self.front.coordinator().oldest_held(keyspace, self.front.deadline(0, None))).await?,
        };
        let past = |at| Snapshot::new(attachment.clone(), session.clone(), at);
        let key = view.history_row(&past(floor.max(*at)), name.clone(), item.clone()).await?;
        let row = Row { session, keyspace: attachment.id(), key };
        let Versions { changes, mut next, oldest } = row.versions(floor, Some(*at), limit).await?;
        let mut versions = Vec::<v1::ObjectVersion>::new();
        let mut bytes = 0;
        for Change { commit_ts, .. } in changes {
            if bytes >= PAGE_BYTES {
                // The next page starts at the last snapshot that has its first version.
                next = versions.last().and_then(|last| Timestamp::from_raw(last.commit_ts).prev());
                break;
            }
            let mut version = v1::ObjectVersion { commit_ts: commit_ts.raw(), ..Default::default() };
            let found = view.read(&past(commit_ts.max(oldest)), name.clone(), item.clone(), None, 1).await?;
            if let Some((object, (mut entries, _))) = found {
                if item.is_some() || VALUE_KINDS.contains(&object.kind.as_str()) {
                    version.value = Some(entries.pop().unwrap_or_default().value);
                }
                version.object = Some(object);
            }
            bytes += version.encoded_len();
            versions.push(version);
        }
        Ok(v1::ObjectHistoryResponse { versions, next: next.map_or(0, Timestamp::raw), oldest: oldest.raw() })
    }
}
