//! Patches a stream, whose entries never change once they have an id.
//!
//! An entry stays pending after its deletion, but only an existing one can be made pending. Such an id therefore gets a
//! placeholder, and an entry is removed only after its pending state has been copied. That state is read after the source
//! was seen without the entry, when no consumer can receive it any more.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Patch, Result, Side};
use crate::redis::reader::{FIRST_COUNT, next_count, set_id};
use crate::redis::reply::{bulks, field, format_id, integer, items, pair, parse_id, stream_id, words};

impl Patch<'_> {
    pub(super) async fn stream(&mut self) -> Result<()> {
        let info = self.get(Side::Source, "XINFO STREAM", Vec::new()).await?;
        let length = integer(field(&info, "length")?)?;
        let last = stream_id(field(&info, "last-generated-id")?)?;
        let copied = self.open_stream(last).await?;
        let groups = self.groups().await?;
        self.append(&groups, copied, last).await?;
        self.pending(&groups, 0, last).await?;
        let trim = match length {
            0 => words(["MAXLEN", "0"]),
            _ => words(["MINID", &format_id(stream_id(&pair(field(&info, "first-entry")?)?[0])?)]),
        };
        self.write_one("XTRIM", trim).await?;
        let surplus = self.length(Side::Target, "XLEN").await? - length;
        self.prune(surplus, "XDEL", async |patch, ids| {
            patch.pending(&groups, parse_id(&ids[0])?, parse_id(&ids[ids.len() - 1])?).await
        })
        .await?;
        self.write(&[set_id(self.key, &info)?]).await?;
        // Newer servers cap a group's count of read entries at the stream's count of added ones, which is only now right.
        self.groups().await.map(drop)
    }

    /// Returns the copy's last id. A copy that is beyond `last` belongs to an earlier stream, and is replaced.
    async fn open_stream(&mut self, last: u128) -> Result<u128> {
        if self.length(Side::Target, "EXISTS").await? == 1 {
            let info = self.get(Side::Target, "XINFO STREAM", Vec::new()).await?;
            let copied = stream_id(field(&info, "last-generated-id")?)?;
            if copied <= last {
                return Ok(copied);
            }
        }
        let steps = [("DEL", &[][..]), ("XADD", &["MAXLEN", "0", "0-1", "", ""]), ("XSETID", &["0-0"])];
        self.write(&steps.map(|(verb, args)| self.key.command(verb, words(args)))).await.map(|()| 0)
    }

    /// Adds the entries and placeholders after `copied`, up to `last`.
    async fn append(&mut self, groups: &[Bytes], mut copied: u128, last: u128) -> Result<()> {
        let mut count = FIRST_COUNT;
        while copied < last {
            let range = words([&format_id(copied + 1), &format_id(last), "COUNT", &count.to_string()]);
            let page = self.get(Side::Source, "XRANGE", range).await?;
            let mut entries = BTreeMap::new();
            for entry in items(&page)? {
                let [id, fields] = pair(entry)?;
                entries.insert(stream_id(id)?, bulks(items(fields)?)?);
            }
            let mut end = entries.keys().nth(count - 1).copied().unwrap_or(last);
            for group in groups {
                for id in self.deliveries(Side::Source, group, copied + 1, &mut end).await?.into_keys() {
                    entries.entry(id).or_insert_with(|| words(["", ""]));
                }
            }
            let add = |(id, fields)| self.key.command("XADD", [words([format_id(id)]), fields].concat());
            self.write(&entries.into_iter().filter(|(id, _)| *id <= end).map(add).collect::<Vec<_>>()).await?;
            copied = end;
            count = next_count(count, page.memory_bytes());
        }
        Ok(())
    }
}
