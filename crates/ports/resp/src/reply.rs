//! A server's reply, in the types of RESP3.

use bytes::Bytes;

/// A reply. Each variant says how RESP2 shows it, if that differs.
#[derive(Debug, Clone, PartialEq, derive_more::From)]
pub enum Reply {
    /// One line of text.
    Simple(Bytes),
    /// One line that starts with a code, such as `ERR`.
    Error(Bytes),
    /// A signed integer.
    #[from]
    Integer(i64),
    /// Any bytes.
    #[from]
    Bulk(Bytes),
    /// Text for people. A bulk string in RESP2.
    Verbatim(Bytes),
    /// A bulk string in RESP2.
    #[from]
    Double(f64),
    /// Decimal digits. A bulk string in RESP2.
    BigNumber(Bytes),
    /// 1 or 0 in RESP2.
    Boolean(bool),
    /// The null bulk string in RESP2.
    Null,
    /// Null, which is the null array in RESP2.
    NullArray,
    /// An ordered list.
    Array(Vec<Reply>),
    /// An array in RESP2.
    Set(Vec<Reply>),
    /// A flat array in RESP2.
    Map(Vec<(Reply, Reply)>),
    /// A message that answers no command. An array in RESP2.
    Push(Vec<Reply>),
    /// Several replies to one command, sent one after another.
    Many(Vec<Reply>),
}

impl Reply {
    /// `+OK`.
    pub const OK: Self = Self::simple("OK");

    /// A simple string.
    pub const fn simple(text: &'static str) -> Self {
        Self::Simple(Bytes::from_static(text.as_bytes()))
    }

    /// A bulk string.
    pub fn bulk(bytes: impl Into<Bytes>) -> Self {
        Self::Bulk(bytes.into())
    }

    /// An array.
    pub fn array(items: impl IntoIterator<Item = impl Into<Reply>>) -> Self {
        Self::Array(items.into_iter().map(Into::into).collect())
    }

    /// The approximate memory of the reply. Shared bytes count each time that they appear.
    pub fn memory_bytes(&self) -> usize {
        let contents = match self {
            Self::Simple(bytes)
            | Self::Error(bytes)
            | Self::Bulk(bytes)
            | Self::Verbatim(bytes)
            | Self::BigNumber(bytes) => bytes.len(),
            Self::Integer(_) | Self::Double(_) | Self::Boolean(_) | Self::Null | Self::NullArray => 0,
            Self::Array(items) | Self::Set(items) | Self::Push(items) | Self::Many(items) => {
                items.iter().map(Self::memory_bytes).sum()
            }
            Self::Map(pairs) => pairs.iter().map(|(key, value)| key.memory_bytes() + value.memory_bytes()).sum(),
        };
        size_of::<Self>() + contents
    }
}

impl From<u64> for Reply {
    fn from(count: u64) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }
}

impl From<usize> for Reply {
    fn from(count: usize) -> Self {
        (count as u64).into()
    }
}

/// Commands answer yes or no with an integer, even in RESP3.
impl From<bool> for Reply {
    fn from(yes: bool) -> Self {
        Self::Integer(yes.into())
    }
}

impl<T: Into<Reply>> From<Option<T>> for Reply {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}
