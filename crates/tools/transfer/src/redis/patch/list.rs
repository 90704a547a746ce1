//! Patches the ends of a list.
//!
//! Pushes and pops shift the indexes between two reads, so each read continues from an *anchor*: the copy's outermost
//! element that the source still has. A change in the middle goes unnoticed, and equal elements can be mistaken for
//! each other.

use drover_resp::Reply;

use super::{Patch, Result, Side, Stop};
use crate::redis::reader::{FIRST_COUNT, MAX_PIECE_BYTES, next_count};
use crate::redis::reply::{Words, bulk, bulks, items, words};

/// Redis looks this far beyond an anchor's last position. It serves no other client meanwhile.
const MAX_SHIFT: i64 = 100_000;
/// How often an anchor may move away between its search and the next read.
const MAX_SEARCHES: u32 = 8;

/// The end that is patched. Positions count towards it, from the other end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Left,
    Right,
}

impl End {
    fn range(self, first: i64, last: i64) -> Words {
        words(if self == End::Right { [first, last] } else { [-1 - last, -1 - first] })
    }
}

impl Patch<'_> {
    pub(super) async fn list(&mut self) -> Result<()> {
        let length = self.length(Side::Source, "LLEN").await?;
        // Mistaken anchors must not let the copy grow forever.
        if self.length(Side::Target, "LLEN").await? > 2 * length || !self.extend(End::Right, 0, length).await? {
            // Consumers at either end reach the middle last.
            let middle = bulk(&self.element(Side::Source, End::Right, length / 2).await?)?;
            self.write(&[self.key.command("DEL", Vec::new()), self.key.command("RPUSH", vec![middle])]).await?;
            self.extend(End::Right, length / 2, length).await?;
        }
        self.extend(End::Left, 0, length).await.map(drop)
    }

    /// Trims the copy to an anchor, and adds about `budget` elements at most. Returns whether there was an anchor.
    /// The source's positions are expected to be `offset` higher.
    async fn extend(&mut self, end: End, offset: i64, mut budget: i64) -> Result<bool> {
        let last = self.length(Side::Target, "LLEN").await? - 1;
        let mut dropped = 0;
        let mut count = FIRST_COUNT;
        let mut next = None;
        while next.is_none() && dropped <= last {
            let anchor = self.element(Side::Target, end, last - dropped).await?;
            next = self.after(end, &anchor, last - dropped + offset, count).await?;
            if next.is_none() {
                dropped = 2 * dropped + 1;
            }
        }
        if next.is_none() {
            return Ok(false);
        }
        self.write_one("LTRIM", end.range(0, last - dropped)).await?;
        while let Some((at, elements)) = next.take()
            && let Some(anchor) = elements.last()
        {
            let largest = elements.iter().map(Reply::memory_bytes).max().unwrap_or(1);
            let verb = if end == End::Right { "RPUSH" } else { "LPUSH" };
            let mut pushes = Vec::new();
            for chunk in elements.chunks((MAX_PIECE_BYTES / largest).max(1)) {
                pushes.push(self.key.command(verb, bulks(chunk)?));
            }
            self.write(&pushes).await?;
            budget -= elements.len() as i64;
            if budget > 0 && elements.len() >= count {
                count = next_count(elements.len(), elements.iter().map(Reply::memory_bytes).sum());
                next = self.after(end, anchor, at + elements.len() as i64, count).await?;
            }
        }
        Ok(true)
    }

    /// Finds an anchor in the source, preferably near `at`. Returns its position and the elements after it, which are
    /// fewer than `count` only at the end.
    async fn after(
        &mut self,
        end: End,
        anchor: &Reply,
        mut at: i64,
        count: usize,
    ) -> Result<Option<(i64, Vec<Reply>)>> {
        for search in 0..MAX_SEARCHES {
            let margin = (count.div_ceil(2) as i64) << search;
            let first = (at - margin).max(0);
            let mut window = self.elements(Side::Source, end, first, at + margin + count as i64).await?;
            let matches = (first..=at + margin).zip(&window).filter(|(_, element)| *element == anchor);
            if let Some((found, _)) = matches.min_by_key(|(position, _)| position.abs_diff(at)) {
                return Ok(Some((found, window.split_off((found - first) as usize + 1))));
            }
            let length = self.length(Side::Source, "LLEN").await?;
            let rank = if end == End::Right { "-1" } else { "1" };
            let limit = (length - at).max(0) + MAX_SHIFT;
            let args = [vec![bulk(anchor)?], words(["RANK", rank, "MAXLEN", &limit.to_string()])].concat();
            let Reply::Integer(index) = self.get(Side::Source, "LPOS", args).await? else { return Ok(None) };
            at = if end == End::Right { index } else { (length - 1 - index).max(0) };
        }
        Err(Stop::Differs)
    }

    async fn element(&mut self, side: Side, end: End, at: i64) -> Result<Reply> {
        self.elements(side, end, at, at).await?.pop().ok_or(Stop::Differs)
    }

    async fn elements(&mut self, side: Side, end: End, first: i64, last: i64) -> Result<Vec<Reply>> {
        let mut elements = items(&self.get(side, "LRANGE", end.range(first, last)).await?)?.to_vec();
        if end == End::Left {
            elements.reverse();
        }
        Ok(elements)
    }
}
