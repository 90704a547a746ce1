//! Patches or compares the consumer groups of a stream, with their consumers and pending entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_resp::Reply;

use super::{Patch, Result, Side};
use crate::redis::reply::{bulk, field, format_id, integer, items, stream_id, unexpected, words};
use crate::redis::server::time_ms;

const PAGE_ENTRIES: usize = 1000;
/// The error of a time of delivery, which is read as an idle time.
const TOLERANCE_MS: i64 = 1000;

/// The state of a pending entry.
#[derive(PartialEq)]
pub(super) struct Delivery {
    consumer: Bytes,
    count: i64,
    earliest_ms: i64,
    latest_ms: i64,
}

impl Delivery {
    fn matches(&self, other: &Self, tolerance_ms: i64) -> bool {
        let gap_ms = (self.earliest_ms - other.latest_ms).max(other.earliest_ms - self.latest_ms);
        self.consumer == other.consumer && self.count == other.count && gap_ms <= tolerance_ms
    }
}

impl Patch<'_> {
    pub async fn compare_groups(mut self) -> Result<()> {
        self.only_compares = true;
        let groups = self.groups().await?;
        self.pending(&groups, 0, u128::MAX).await
    }

    /// Patches all but the pending entries, and returns the groups' names.
    pub(super) async fn groups(&mut self) -> Result<Vec<Bytes>> {
        let key = self.key;
        let mut writes = Vec::new();
        let groups = self.named(Side::Source, None).await?;
        let mut copies = self.named(Side::Target, None).await?;
        for (name, group) in &groups {
            let mut copied = BTreeMap::new();
            let wanted = position(name, group)?;
            if let Some(copy) = copies.remove(name) {
                copied = self.named(Side::Target, Some(name)).await?;
                writes.extend((position(name, &copy)? != wanted).then(|| key.command("XGROUP SETID", wanted)));
            } else {
                writes.push(key.command("XGROUP CREATE", wanted));
            }
            let consumers = self.named(Side::Source, Some(name)).await?;
            for (verb, these, not_in) in
                [("XGROUP CREATECONSUMER", &consumers, &copied), ("XGROUP DELCONSUMER", &copied, &consumers)]
            {
                let differing = these.keys().filter(|consumer| !not_in.contains_key(*consumer));
                writes.extend(differing.map(|consumer| key.command(verb, vec![name.clone(), consumer.clone()])));
            }
        }
        writes.extend(copies.into_keys().map(|name| key.command("XGROUP DESTROY", vec![name])));
        self.write(&writes).await?;
        Ok(groups.into_keys().collect())
    }

    /// Patches the pending entries from `first` to `last`.
    pub(super) async fn pending(&mut self, groups: &[Bytes], first: u128, last: u128) -> Result<()> {
        for group in groups {
            let mut next = Some(first);
            while let Some(start) = next {
                let mut end = last;
                let wanted = self.deliveries(Side::Source, group, start, &mut end).await?;
                let copied = self.deliveries(Side::Target, group, start, &mut end).await?;
                let acknowledged = words(copied.keys().filter(|id| !wanted.contains_key(id)).map(|id| format_id(*id)));
                let mut writes = Vec::new();
                if !acknowledged.is_empty() {
                    writes.push(self.key.command("XACK", [vec![group.clone()], acknowledged].concat()));
                }
                // The target moves a time in its future to the present.
                let tolerance_ms = TOLERANCE_MS + self.skew_ms;
                let mut stale = Vec::from_iter(wanted.range(..=end));
                stale.retain(|(id, wanted)| !copied.get(id).is_some_and(|copy| copy.matches(wanted, tolerance_ms)));
                for run in stale.chunk_by(|a, b| a.1 == b.1) {
                    let Delivery { consumer, count, earliest_ms, .. } = run[0].1;
                    let options = format!("TIME {} RETRYCOUNT {count} FORCE JUSTID", earliest_ms.max(&0));
                    let ids = words(run.iter().map(|(id, _)| format_id(**id)));
                    let args = [vec![group.clone(), consumer.clone(), "0".into()], ids, words(options.split(' '))];
                    writes.push(self.key.command("XCLAIM", args.concat()));
                }
                self.write(&writes).await?;
                next = (end < last).then(|| end + 1);
            }
        }
        Ok(())
    }

    /// Reads a page of pending entries, and lowers `end` if the page does not reach it.
    pub(super) async fn deliveries(
        &mut self,
        side: Side,
        group: &Bytes,
        start: u128,
        end: &mut u128,
    ) -> Result<BTreeMap<u128, Delivery>> {
        let range = words([format_id(start), format_id(*end), PAGE_ENTRIES.to_string()]);
        let read = self.key.command("XPENDING", [vec![group.clone()], range].concat());
        let replies = self.read_all(side, &[words(["TIME"]), read, words(["TIME"])]).await?;
        let before = time_ms(&replies[0])?;
        let after = time_ms(&replies[2])?;
        let mut page = BTreeMap::new();
        for entry in items(&replies[1])? {
            let [id, consumer, idle, count] = items(entry)? else { return Err(unexpected().into()) };
            let consumer = bulk(consumer)?;
            let idle = integer(idle)?;
            let count = integer(count)?;
            page.insert(
                stream_id(id)?,
                Delivery { consumer, count, earliest_ms: before - idle, latest_ms: after - idle },
            );
        }
        *end = page.keys().nth(PAGE_ENTRIES - 1).copied().unwrap_or(*end);
        Ok(page)
    }

    /// The consumers of a group, or else the groups, by name.
    async fn named(&mut self, side: Side, group: Option<&Bytes>) -> Result<BTreeMap<Bytes, Reply>> {
        let verb = if group.is_some() { "XINFO CONSUMERS" } else { "XINFO GROUPS" };
        let list = self.get(side, verb, Vec::from_iter(group.cloned())).await?;
        items(&list)?.iter().map(|one| Ok((bulk(field(one, "name")?)?, one.clone()))).collect()
    }
}

/// The arguments that give a group its position. Redis may not know how many entries it has read.
fn position(name: &Bytes, group: &Reply) -> Result<Vec<Bytes>> {
    let read = field(group, "entries-read").and_then(integer).unwrap_or(-1);
    Ok(vec![name.clone(), bulk(field(group, "last-delivered-id")?)?, "ENTRIESREAD".into(), read.to_string().into()])
}
