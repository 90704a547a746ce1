//! Reads one key in pieces, and says how to write and to verify each piece. It does no I/O.

use std::collections::BTreeSet;

use drover_resp::Reply;

use super::reply::{Result, Words, bulk, field, format_id, integer, items, number, pair, size, stream_id, text, words};
use super::server::Key;

/// The size that a piece aims at.
const PIECE_BYTES: usize = 256 << 10;
/// Only a piece of one element is larger.
pub const MAX_PIECE_BYTES: usize = 2 * PIECE_BYTES;
/// Redis limits a reply only by its number of elements, so that number starts low and follows their size.
pub const FIRST_COUNT: usize = 16;
const MAX_COUNT: usize = 1000;
/// The most that Drover adds to a string or an element in its row, besides four bytes for each part and a long name.
const ROW_OVERHEAD: usize = 32;
pub const TOO_LARGE: &str = "an element exceeds limits.value_bytes";
/// What a stream has besides its entries. Redis 7.0 added the last two.
const STREAM_FIELDS: [&str; 4] = ["length", "last-generated-id", "entries-added", "max-deleted-entry-id"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    String,
    List,
    Set,
    Hash,
    SortedSet,
    Stream,
}

/// A part of a value.
pub struct Piece {
    /// These add it to the target, after the earlier pieces.
    pub writes: Vec<Words>,
    /// This reads it back.
    pub probe: Words,
    expected: Reply,
}

impl Piece {
    pub fn matches(&self, found: &Reply) -> bool {
        // Servers print the same score with different digits.
        let scores = |reply| items(reply)?.iter().map(number).collect::<Result<Vec<f64>>>();
        // No command can reset the greatest deleted id, which a placeholder may have raised.
        let is_unset = |name, value: &Reply| name == "max-deleted-entry-id" && *value == Reply::bulk("0-0");
        let has_field = |name| {
            field(&self.expected, name)
                .ok()
                .is_none_or(|value| field(found, name) == Ok(value) || is_unset(name, value))
        };
        match &self.probe[0][..] {
            b"ZMSCORE" => scores(found).is_ok_and(|found| Ok(found) == scores(&self.expected)),
            b"XINFO" => STREAM_FIELDS.into_iter().all(has_field),
            _ => *found == self.expected,
        }
    }

    /// The write of only those fields or members that differ in `found`.
    pub fn correction(&self, found: &Reply) -> Result<Option<Words>> {
        let (head, args) = self.writes[0].split_at(2);
        let expected = items(&self.expected)?;
        let mut write = head.to_vec();
        for ((element, expected), found) in args.chunks(args.len() / expected.len()).zip(expected).zip(items(found)?) {
            if found != expected && (head[0] != "ZADD" || number::<f64>(found) != number(expected)) {
                write.extend_from_slice(element);
            }
        }
        Ok((write.len() > head.len()).then_some(write))
    }

    /// The fields, members or ids that `found` lacks.
    pub fn absent(&self, found: &Reply) -> Result<Words> {
        if self.probe[0] == "XRANGE" {
            let ids = items(found)?.iter().map(|entry| bulk(&pair(entry)?[0])).collect::<Result<BTreeSet<_>>>()?;
            return Ok(self.writes.iter().map(|add| add[2].clone()).filter(|id| !ids.contains(id)).collect());
        }
        let elements = self.probe[2..].iter().zip(items(found)?);
        Ok(elements
            .filter(|(_, found)| matches!(found, Reply::Null | Reply::Integer(0)))
            .map(|(name, _)| name.clone())
            .collect())
    }
}

pub struct Reader<'a> {
    pub key: &'a Key,
    kind: Kind,
    /// The next offset, index, cursor or stream id. After the last one comes the summary.
    position: Option<u128>,
    count: usize,
    /// A string that reaches this length is written as a bitmap, which Drover stores in pages.
    paged_from: usize,
    /// An upper bound on the largest row that Drover needs for what was read.
    pub row_bytes: usize,
    pub is_done: bool,
}

impl<'a> Reader<'a> {
    /// `None` for a type that Drover does not have.
    pub fn new(key: &'a Key) -> Option<Self> {
        let kind = match key.kind.as_str() {
            "string" => Kind::String,
            "list" => Kind::List,
            "set" => Kind::Set,
            "hash" => Kind::Hash,
            "zset" => Kind::SortedSet,
            "stream" => Kind::Stream,
            _ => return None,
        };
        let count = if kind == Kind::String { PIECE_BYTES } else { FIRST_COUNT };
        Some(Self { key, kind, position: Some(0), count, paged_from: usize::MAX, row_bytes: 0, is_done: false })
    }

    pub fn with_value_limit(self, value_bytes: usize) -> Self {
        Self { paged_from: value_bytes, ..self }
    }

    pub fn has_elements(&self) -> bool {
        self.position.is_some()
    }

    /// The next command.
    pub fn request(&self) -> Words {
        let Some(at) = self.position else { return self.summary() };
        let count = self.count.to_string();
        let range = || words([at, at + self.count as u128 - 1]);
        let page = || words([&at.to_string(), "COUNT", &count]);
        let (verb, args) = match self.kind {
            Kind::String => ("GETRANGE", range()),
            Kind::List => ("LRANGE", range()),
            Kind::SortedSet => ("ZSCAN", page()),
            Kind::Set => ("SSCAN", page()),
            Kind::Hash => ("HSCAN", page()),
            Kind::Stream => ("XRANGE", words([&format_id(at), "+", "COUNT", &count])),
        };
        self.key.command(verb, args)
    }

    /// The command that reads the length, and the state of a stream.
    pub fn summary(&self) -> Words {
        let verb = match self.kind {
            Kind::String => "STRLEN",
            Kind::List => "LLEN",
            Kind::SortedSet => "ZCARD",
            Kind::Set => "SCARD",
            Kind::Hash => "HLEN",
            Kind::Stream => "XINFO STREAM",
        };
        self.key.command(verb, Vec::new())
    }

    /// Takes the reply to [`Reader::request`].
    pub fn advance(&mut self, reply: Reply) -> Result<Vec<Piece>> {
        let Some(at) = self.position else {
            self.is_done = true;
            let writes = if self.kind == Kind::Stream { self.stream_state(&reply)? } else { Vec::new() };
            return Ok(vec![Piece { writes, probe: self.request(), expected: reply }]);
        };
        let width = if matches!(self.kind, Kind::Hash | Kind::SortedSet) { 2 } else { 1 };
        let (values, cursor) = match self.kind {
            Kind::String => (std::slice::from_ref(&reply), 0),
            Kind::Set | Kind::Hash | Kind::SortedSet => (items(&pair(&reply)?[1])?, number(&pair(&reply)?[0])?),
            _ => (items(&reply)?, 0),
        };
        let elements: Vec<_> = values.chunks_exact(width).collect();
        let pieces = self.split(at, &elements)?;
        let len = if self.kind == Kind::String { bulk(&reply)?.len() } else { elements.len() };
        let largest = elements.iter().map(|element| stored_bytes(element)).max().unwrap_or(0);
        let earlier = if self.kind == Kind::String { at as usize + self.key.name.len() } else { 0 };
        self.row_bytes = self.row_bytes.max(earlier + largest + ROW_OVERHEAD);
        self.position = match self.kind {
            Kind::Set | Kind::Hash | Kind::SortedSet => (cursor != 0).then_some(cursor),
            _ if len < self.count => None,
            Kind::Stream => stream_id(&pair(&values[len - 1])?[0])?.checked_add(1),
            _ => Some(at + len as u128),
        };
        if self.kind != Kind::String {
            self.count = next_count(self.count, reply.memory_bytes());
        }
        Ok(pieces)
    }

    fn split(&self, at: u128, elements: &[&[Reply]]) -> Result<Vec<Piece>> {
        let bytes: usize = elements.iter().copied().flatten().map(Reply::memory_bytes).sum();
        match elements.len() {
            0 => Ok(Vec::new()),
            len @ 2.. if bytes > MAX_PIECE_BYTES => {
                let mut pieces = self.split(at, &elements[..len / 2])?;
                pieces.extend(self.split(at + len as u128 / 2, &elements[len / 2..])?);
                Ok(pieces)
            }
            _ => Ok(vec![self.piece(at, elements)?]),
        }
    }

    fn piece(&self, at: u128, elements: &[&[Reply]]) -> Result<Piece> {
        let column = |index: usize| Reply::array(elements.iter().map(|element| element[index].clone()));
        let command = |verb, columns: &[usize]| {
            let args = elements.iter().flat_map(|element| columns.iter().map(|index| bulk(&element[*index])));
            args.collect::<Result<_>>().map(|args| self.key.command(verb, args))
        };
        let (write, probe, expected) = match self.kind {
            Kind::String => return self.substring(at as usize, &elements[0][0]),
            Kind::List => {
                let range = words([at, at + elements.len() as u128 - 1]);
                (command("RPUSH", &[0])?, self.key.command("LRANGE", range), column(0))
            }
            Kind::Set => {
                (command("SADD", &[0])?, command("SMISMEMBER", &[0])?, Reply::array(vec![true; elements.len()]))
            }
            Kind::Hash => (command("HSET", &[0, 1])?, command("HMGET", &[0])?, column(1)),
            Kind::SortedSet => (command("ZADD", &[1, 0])?, command("ZMSCORE", &[0])?, column(1)),
            Kind::Stream => return self.entries(column(0)),
        };
        Ok(Piece { writes: vec![write], probe, expected })
    }

    fn substring(&self, at: usize, part: &Reply) -> Result<Piece> {
        let bytes = bulk(part)?;
        let key = self.key;
        let end = at + bytes.len();
        let writes = if end < self.paged_from || bytes.is_empty() {
            vec![key.command("APPEND", vec![bytes])]
        } else {
            vec![
                key.command("SETBIT", words([8 * end - 1, 0])),
                key.command("SETRANGE", vec![at.to_string().into(), bytes]),
            ]
        };
        Ok(Piece { writes, probe: self.request(), expected: part.clone() })
    }

    fn entries(&self, entries: Reply) -> Result<Piece> {
        let add = |entry| {
            let [id, fields] = pair(entry)?;
            Ok(self.key.command("XADD", [id].into_iter().chain(items(fields)?).map(bulk).collect::<Result<_>>()?))
        };
        let writes = items(&entries)?.iter().map(add).collect::<Result<Vec<_>>>()?;
        let ids = [0, writes.len() - 1].map(|index| writes[index][2].clone());
        Ok(Piece { writes, probe: self.key.command("XRANGE", ids.into()), expected: entries })
    }

    fn stream_state(&self, info: &Reply) -> Result<Vec<Words>> {
        let is_empty = integer(field(info, "length")?)? == 0;
        let create = is_empty.then(|| self.key.command("XADD", words(["MAXLEN", "0", "0-1", "", ""])));
        Ok(create.into_iter().chain([set_id(self.key, info)?]).collect())
    }
}

/// Keeps the ids of a stream's deleted entries from being used again.
pub fn set_id(key: &Key, info: &Reply) -> Result<Words> {
    let [_, last, added, deleted] = STREAM_FIELDS.map(|name| field(info, name));
    let mut state = vec![bulk(last?)?];
    if let (Ok(added), Ok(deleted)) = (added, deleted) {
        state.extend(words(["ENTRIESADDED", &integer(added)?.to_string(), "MAXDELETEDID", &text(deleted)?]));
    }
    Ok(key.command("XSETID", state))
}

/// How many elements to read after `count` of them took `bytes`.
pub fn next_count(count: usize, bytes: usize) -> usize {
    (count * PIECE_BYTES / bytes).clamp(1, MAX_COUNT.min(4 * count))
}

/// Whether a command certainly has an element that the target refuses. It might close the connection for it.
pub fn is_oversized(command: &Words, value_bytes: usize) -> bool {
    size(command) > value_bytes + MAX_PIECE_BYTES
}

fn stored_bytes(parts: &[Reply]) -> usize {
    let bytes = |part: &Reply| match part {
        Reply::Array(parts) => stored_bytes(parts),
        Reply::Bulk(bytes) => 4 + bytes.len(),
        _ => 0,
    };
    parts.iter().map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_matches_only_the_same_value() {
        let array = |line: &str| Reply::array(words(line.split(' ')));
        let page = |line| Reply::array([Reply::bulk("0"), array(line)]);
        for (kind, read, same, other) in [
            ("string", Reply::bulk("a"), Reply::bulk("a"), Reply::bulk("b")),
            ("list", array("a b"), array("a b"), array("b a")),
            ("set", page("a b"), Reply::array([true, true]), Reply::array([true, false])),
            ("hash", page("a 1"), array("1"), array("1.0")),
            ("zset", page("a 0.1"), array("0.10000000000000001"), array("0.10000000000000002")),
        ] {
            let key = Key { name: "k".into(), kind: kind.to_owned(), expire_at: None };
            let mut reader = Reader::new(&key).unwrap();
            let [piece, length] = [read, Reply::Integer(1)].map(|reply| reader.advance(reply).unwrap().remove(0));
            assert!(piece.matches(&same) && !piece.matches(&other), "{kind}");
            assert!(reader.is_done && !length.matches(&Reply::Integer(2)), "{kind}");
        }
    }
}
