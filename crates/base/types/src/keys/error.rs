/// An error decoding a key. The bytes are corrupt or use a newer format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input ended inside a field.
    #[error("key ends inside {field} at byte {at}")]
    Truncated { field: &'static str, at: usize },
    /// The input has a byte that no encoder writes at this offset.
    #[error("byte {found:#04x} at {at} is invalid in {field}")]
    Invalid { field: &'static str, at: usize, found: u8 },
    /// Bytes are left after the last field.
    #[error("{count} bytes left over after {field}")]
    Trailing { field: &'static str, count: usize },
}
