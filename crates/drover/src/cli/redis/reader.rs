//! Reads one key in pieces, and says how to write and to verify each piece. It does no I/O.

use drover_resp::Reply;

use super::reply::{Result, Words, bulk, field, integer, items, number, pair, text, unexpected, words};
use super::server::Key;

/// The size that a piece aims at.
const PIECE_BYTES: usize = 256 << 10;
/// Only a piece of one element is larger.
pub const MAX_PIECE_BYTES: usize = 2 * PIECE_BYTES;
/// Redis limits a reply only by its number of elements, so that number starts low and follows their size.
const FIRST_COUNT: usize = 16;
const MAX_COUNT: usize = 1000;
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
        let has_field = |name| field(&self.expected, name).ok().is_none_or(|value| field(found, name) == Ok(value));
        match &self.probe[0][..] {
            b"ZMSCORE" => scores(found).is_ok_and(|found| Ok(found) == scores(&self.expected)),
            b"XINFO" => STREAM_FIELDS.into_iter().all(has_field),
            _ => *found == self.expected,
        }
    }
}

pub struct Reader<'a> {
    pub key: &'a Key,
    kind: Kind,
    /// The next offset, index, cursor or stream id. After the last one comes the summary.
    position: Option<u128>,
    count: usize,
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
        Some(Self { key, kind, position: Some(0), count, is_done: false })
    }

    /// The next command for the source.
    pub fn request(&self) -> Words {
        let count = self.count.to_string();
        let range = |at| words([at, at + self.count as u128 - 1]);
        let (verb, args) = match (self.kind, self.position) {
            (Kind::String, Some(at)) => ("GETRANGE", range(at)),
            (Kind::List, Some(at)) => ("LRANGE", range(at)),
            (Kind::SortedSet, Some(at)) => ("ZRANGE", [range(at), words(["WITHSCORES"])].concat()),
            (Kind::Set, Some(at)) => ("SSCAN", words([&at.to_string(), "COUNT", &count])),
            (Kind::Hash, Some(at)) => ("HSCAN", words([&at.to_string(), "COUNT", &count])),
            (Kind::Stream, Some(at)) => {
                ("XRANGE", words([&format!("{}-{}", at >> 64, at as u64), "+", "COUNT", &count]))
            }
            (Kind::String, None) => ("STRLEN", Vec::new()),
            (Kind::List, None) => ("LLEN", Vec::new()),
            (Kind::SortedSet, None) => ("ZCARD", Vec::new()),
            (Kind::Set, None) => ("SCARD", Vec::new()),
            (Kind::Hash, None) => ("HLEN", Vec::new()),
            (Kind::Stream, None) => ("XINFO STREAM", Vec::new()),
        };
        self.key.command(verb, args)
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
            Kind::Set | Kind::Hash => (items(&pair(&reply)?[1])?, number(&pair(&reply)?[0])?),
            _ => (items(&reply)?, 0),
        };
        let elements: Vec<_> = values.chunks_exact(width).collect();
        let pieces = self.split(at, &elements)?;
        let len = if self.kind == Kind::String { bulk(&reply)?.len() } else { elements.len() };
        self.position = match self.kind {
            Kind::Set | Kind::Hash => (cursor != 0).then_some(cursor),
            _ if len < self.count => None,
            Kind::Stream => stream_id(&pair(&values[len - 1])?[0])?.checked_add(1),
            _ => Some(at + len as u128),
        };
        if self.kind != Kind::String {
            self.count = (self.count * PIECE_BYTES / reply.memory_bytes()).clamp(1, MAX_COUNT.min(4 * self.count));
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
            Kind::String => (command("APPEND", &[0])?, self.request(), elements[0][0].clone()),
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

    fn entries(&self, entries: Reply) -> Result<Piece> {
        let add = |entry| {
            let [id, fields] = pair(entry)?;
            Ok(self.key.command("XADD", [id].into_iter().chain(items(fields)?).map(bulk).collect::<Result<_>>()?))
        };
        let writes = items(&entries)?.iter().map(add).collect::<Result<Vec<_>>>()?;
        let ids = [0, writes.len() - 1].map(|index| writes[index][2].clone());
        Ok(Piece { writes, probe: self.key.command("XRANGE", ids.into()), expected: entries })
    }

    /// Keeps the ids of deleted entries from being used again.
    fn stream_state(&self, info: &Reply) -> Result<Vec<Words>> {
        let [length, last, added, deleted] = STREAM_FIELDS.map(|name| field(info, name));
        let mut state = vec![bulk(last?)?];
        if let (Ok(added), Ok(deleted)) = (added, deleted) {
            state.extend(words(["ENTRIESADDED", &integer(added)?.to_string(), "MAXDELETEDID", &text(deleted)?]));
        }
        let create = (integer(length?)? == 0).then(|| self.key.command("XADD", words(["MAXLEN", "0", "0-1", "", ""])));
        Ok(create.into_iter().chain([self.key.command("XSETID", state)]).collect())
    }
}

fn stream_id(id: &Reply) -> Result<u128> {
    let part = |digits: &str| digits.parse::<u64>().ok().map(u128::from);
    text(id)?.split_once('-').and_then(|(ms, sequence)| Some(part(ms)? << 64 | part(sequence)?)).ok_or_else(unexpected)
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
            ("zset", array("a 0.1"), array("0.10000000000000001"), array("0.10000000000000002")),
        ] {
            let key = Key { name: "k".into(), kind: kind.to_owned(), expire_at: None };
            let mut reader = Reader::new(&key).unwrap();
            let [piece, length] = [read, Reply::Integer(1)].map(|reply| reader.advance(reply).unwrap().remove(0));
            assert!(piece.matches(&same) && !piece.matches(&other), "{kind}");
            assert!(reader.is_done && !length.matches(&Reply::Integer(2)), "{kind}");
        }
    }
}
