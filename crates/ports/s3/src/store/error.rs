//! Why an operation had no effect.

/// The result of an operation.
pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A failure of the store. Only `Cluster` can have an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::From)]
pub(crate) enum Error {
    /// Includes missing grants, quotas and a lack of memory.
    #[from]
    Cluster(drover_types::Error),
    InvalidBucketName,
    /// The key is empty, or longer than 1,024 bytes.
    InvalidKey,
    NoSuchBucket,
    BucketExists,
    BucketNotEmpty,
    NoSuchKey,
    NoSuchUpload,
    /// Has the condition's name, such as `If-Match`.
    PreconditionFailed(&'static str),
    /// A condition compares an ETag, and the user may write the object but not read it.
    ConditionNeedsRead,
    /// A part is absent, or has another ETag or checksum.
    InvalidPart,
    InvalidPartOrder,
    /// A part other than the last is smaller than 5 MiB.
    PartTooSmall,
    /// The parts together exceed the limit of an object.
    TooLarge,
    /// The parts do not have the checksum that the client expects of the object.
    BadDigest,
    /// The parts do not have the size that the client expects of the object.
    WrongSize,
    /// The writer was idle for so long that the sweeper has started to delete its chunks.
    Abandoned,
    /// The object was replaced or deleted during the read, and its chunks are gone.
    Collected,
    /// A chunk is missing at its object's own snapshot, as after a recovery.
    Damaged,
}
