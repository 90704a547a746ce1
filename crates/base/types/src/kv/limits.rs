use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{Error, Expectation, Interval, Mutation, ReadSet, Reason, Update, WriteKind, escape};

/// Request size limits, in bytes unless stated otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum key size.
    pub key_bytes: usize,
    /// Maximum value size.
    pub value_bytes: usize,
    /// Maximum size of a request, or of one response page.
    pub batch_bytes: usize,
    /// Maximum idempotency key size.
    pub idempotency_key_bytes: usize,
    /// Maximum number of keys that a transaction writes.
    pub txn_mutations: usize,
    /// Maximum number of keys and intervals in a transaction's read set, and of keys in one read request.
    pub txn_reads: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            key_bytes: 4 << 10,
            value_bytes: 8 << 20,
            batch_bytes: 16 << 20,
            idempotency_key_bytes: 64,
            txn_mutations: 100_000,
            txn_reads: 100_000,
        }
    }
}

impl Limits {
    /// Refuses empty and oversized keys.
    ///
    /// # Errors
    /// [`Reason::KeyEmpty`], [`Reason::KeyTooLarge`]; definite.
    pub fn check_key(&self, key: &[u8]) -> Result<(), Error> {
        if key.is_empty() {
            return Err(Error::definite(Reason::KeyEmpty, "the key is empty; keys have at least 1 byte"));
        }
        check_size(Reason::KeyTooLarge, "the key", key.len(), self.key_bytes)
    }

    /// Refuses oversized values.
    ///
    /// # Errors
    /// [`Reason::ValueTooLarge`]; definite.
    pub fn check_value(&self, value: &[u8]) -> Result<(), Error> {
        check_size(Reason::ValueTooLarge, "the value", value.len(), self.value_bytes)
    }

    /// Refuses requests that are too large as a whole.
    ///
    /// # Errors
    /// [`Reason::BatchTooLarge`]; definite.
    pub fn check_batch(&self, bytes: usize) -> Result<(), Error> {
        check_size(Reason::BatchTooLarge, "the request", bytes, self.batch_bytes)
    }

    /// Checks the number and size of the keys in a read request.
    ///
    /// # Errors
    /// [`Reason::KeyEmpty`], [`Reason::KeyTooLarge`], [`Reason::BatchTooLarge`]; definite.
    pub fn check_read_keys(&self, keys: &[Bytes]) -> Result<(), Error> {
        if keys.len() > self.txn_reads {
            let count = keys.len();
            let limit = self.txn_reads;
            let message = format!("the request has {count} keys, the limit is {limit}; request fewer keys at a time");
            return Err(Error::definite(Reason::BatchTooLarge, message));
        }
        keys.iter().try_for_each(|key| self.check_key(key))?;
        self.check_batch(keys.iter().map(Bytes::len).sum())
    }

    /// Refuses a response that does not fit in one message.
    ///
    /// # Errors
    /// [`Reason::BatchTooLarge`]; definite.
    pub fn check_response(&self, bytes: usize) -> Result<(), Error> {
        check_size(Reason::BatchTooLarge, "the response", bytes, self.batch_bytes)
            .map_err(|error| Error { message: format!("{}; request fewer keys at a time", error.message), ..error })
    }

    /// Refuses oversized bounds. An empty bound is valid and means the start of the key space.
    ///
    /// # Errors
    /// [`Reason::KeyTooLarge`]; definite.
    pub fn check_interval(&self, interval: &Interval) -> Result<(), Error> {
        self.check_bound(interval.start())?;
        interval.end().as_key().map_or(Ok(()), |end| self.check_bound(end))
    }

    pub(crate) fn check_bound(&self, bound: &[u8]) -> Result<(), Error> {
        // The successor of a maximum-length key is one byte longer.
        check_size(Reason::KeyTooLarge, "a range bound", bound.len(), self.key_bytes + 1)
    }

    /// Checks a write against all limits.
    ///
    /// # Errors
    /// The first limit exceeded; definite.
    pub fn check_write(&self, kind: &WriteKind) -> Result<(), Error> {
        match kind {
            WriteKind::Put { key, value, .. } => {
                self.check_key(key)?;
                self.check_value(value)?;
            }
            WriteKind::Delete { key } => self.check_key(key)?,
            // The settled operation may be a range delete, whose key is a range bound.
            WriteKind::Settle { key } => self.check_bound(key)?,
            WriteKind::CompareAndSet { key, expect, update } => {
                self.check_key(key)?;
                if let Expectation::Value(value) = expect {
                    self.check_value(value)?;
                }
                if let Update::Put { value, .. } = update {
                    self.check_value(value)?;
                }
            }
            WriteKind::Atomic { key, op } => {
                self.check_key(key)?;
                self.check_value(&op.value)?;
            }
            WriteKind::DeleteRange { interval, .. } => self.check_interval(interval)?,
            WriteKind::Txn(step) => step.keys().try_for_each(|key| self.check_key(key))?,
        }
        self.check_batch(kind.payload_bytes())
    }

    /// Checks a transaction's mutations and read set.
    ///
    /// # Errors
    /// The first limit it exceeds, a duplicate key, or bounds that are reversed; definite.
    pub fn check_txn(&self, mutations: &[Mutation], reads: &ReadSet) -> Result<(), Error> {
        let count = |what: &str, count: usize, limit: usize| match count > limit {
            true => Err(Error::definite(
                Reason::BatchTooLarge,
                format!("the transaction {what} {count} keys, the limit is {limit}; nothing was changed"),
            )),
            false => Ok(()),
        };
        count("writes", mutations.len(), self.txn_mutations)?;
        count("has read", reads.keys.len() + reads.intervals.len(), self.txn_reads)?;
        for mutation in mutations {
            self.check_key(&mutation.key)?;
            self.check_value(mutation.update.value())?;
        }
        reads.keys.iter().try_for_each(|key| self.check_key(key))?;
        reads.intervals.iter().try_for_each(|interval| self.check_interval(interval))?;
        let bytes = mutations.iter().map(Mutation::payload_bytes).sum::<usize>() + reads.payload_bytes();
        self.check_batch(bytes)?;
        let mut seen = BTreeSet::new();
        let Some(twice) = mutations.iter().find(|mutation| !seen.insert(&mutation.key)) else { return Ok(()) };
        let message = format!("the transaction writes {} more than once; nothing was changed", escape(&twice.key));
        Err(Error::definite(Reason::InvalidArgument, message))
    }
}

fn check_size(reason: Reason, what: &str, size: usize, limit: usize) -> Result<(), Error> {
    if size <= limit {
        return Ok(());
    }
    Err(Error::definite(reason, format!("{what} has {size} bytes, the limit is {limit} bytes; nothing was changed")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TxnUpdate;

    fn put(key: usize, value: usize) -> WriteKind {
        WriteKind::Put { key: vec![1; key].into(), value: vec![2; value].into(), ttl_ms: None }
    }

    #[test]
    fn read_requests_are_limited_by_key_count_and_size() {
        let limits = Limits { txn_reads: 2, batch_bytes: 9, ..Limits::default() };
        let refused = |keys: &[&'static str]| {
            let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::from(*key)).collect();
            limits.check_read_keys(&keys).err().map(|error| error.reason)
        };
        assert_eq!(refused(&["a", "b"]), None);
        assert_eq!(refused(&["a", "b", "c"]), Some(Reason::BatchTooLarge));
        assert_eq!(refused(&["a", "123456789"]), Some(Reason::BatchTooLarge));
        assert_eq!(refused(&["a", ""]), Some(Reason::KeyEmpty));
    }

    #[test]
    fn an_oversized_response_is_refused_with_advice() {
        let limits = Limits { batch_bytes: 10, ..Limits::default() };
        assert_eq!(limits.check_response(10), Ok(()));
        let error = limits.check_response(11).unwrap_err();
        assert_eq!((error.reason, error.is_unknown()), (Reason::BatchTooLarge, false));
        assert!(error.message.contains("the limit is 10 bytes") && error.message.contains("fewer keys"), "{error}");
    }

    #[test]
    fn a_transaction_is_checked_as_a_whole_and_key_by_key() {
        let sizes = Limits { key_bytes: 4, value_bytes: 8, batch_bytes: 20, ..Limits::default() };
        let limits = Limits { txn_mutations: 3, txn_reads: 2, ..sizes };
        let put = |key: &'static str, value: &'static str| Mutation {
            key: key.into(),
            update: TxnUpdate::Put { value: value.into(), ttl_ms: None },
        };
        let delete = |key: &'static str| Mutation { key: key.into(), update: TxnUpdate::Delete };
        let reads = |keys: &[&'static str]| ReadSet {
            keys: keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect(),
            intervals: Vec::new(),
        };
        let long = || ReadSet { intervals: vec![Interval::point("abcdef")], ..ReadSet::default() };
        let table = [
            (vec![], ReadSet::default(), Ok(())),
            (vec![put("a", "v"), delete("b"), delete("c")], reads(&["a", "b"]), Ok(())),
            (vec![delete("a"), delete("b"), delete("c"), delete("d")], reads(&[]), Err(Reason::BatchTooLarge)),
            (vec![], reads(&["a", "b", "c"]), Err(Reason::BatchTooLarge)),
            (vec![delete("")], reads(&[]), Err(Reason::KeyEmpty)),
            (vec![delete("abcde")], reads(&[]), Err(Reason::KeyTooLarge)),
            (vec![put("a", "123456789")], reads(&[]), Err(Reason::ValueTooLarge)),
            (vec![put("a", "12345678"), put("b", "12345678")], reads(&["abc"]), Err(Reason::BatchTooLarge)),
            (vec![], reads(&[""]), Err(Reason::KeyEmpty)),
            (vec![], long(), Err(Reason::KeyTooLarge)),
            (vec![put("a", "1"), delete("a")], reads(&[]), Err(Reason::InvalidArgument)),
        ];
        for (mutations, reads, expect) in table {
            let got = limits.check_txn(&mutations, &reads).map_err(|error| error.reason);
            assert_eq!(got, expect, "{mutations:?} {reads:?}");
        }
    }

    #[test]
    fn exceeding_a_limit_by_one_byte_reports_the_limit() {
        let limits = Limits { key_bytes: 4, value_bytes: 8, batch_bytes: 10, ..Limits::default() };
        let table = [
            (put(0, 0), Err(Reason::KeyEmpty)),
            (put(1, 0), Ok(())),
            (put(4, 6), Ok(())),
            (put(5, 0), Err(Reason::KeyTooLarge)),
            (put(1, 9), Err(Reason::ValueTooLarge)),
            (put(4, 7), Err(Reason::BatchTooLarge)),
            (WriteKind::Delete { key: Bytes::new() }, Err(Reason::KeyEmpty)),
            (WriteKind::Settle { key: Bytes::new() }, Ok(())),
            (WriteKind::Settle { key: vec![1; 5].into() }, Ok(())),
            (WriteKind::Settle { key: vec![1; 6].into() }, Err(Reason::KeyTooLarge)),
        ];
        for (kind, expect) in table {
            let got = limits.check_write(&kind);
            assert_eq!(got.clone().map_err(|e| e.reason), expect, "{kind:?}");
            if let Err(error) = got
                && error.reason != Reason::KeyEmpty
            {
                assert!(error.message.contains("limit is"), "{error}");
            }
        }
    }
}
