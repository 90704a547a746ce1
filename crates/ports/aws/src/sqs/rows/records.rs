//! The values of the rows.

use bytes::Bytes;

use super::codec::{Field, fields};

/// A random id in the keys of a queue's messages. A purge replaces it, which drops them all at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generation(pub [u8; 8]);
fields!(Generation: 0);

/// Numbers the messages of a queue in order of their commits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence(pub u64);
fields!(Sequence: 0);

/// A random id of one delivery, or of one step of a move task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Token(pub [u8; 8]);
fields!(Token: 0);

/// A position in the index of due rows: when a message or group can be received, and a sequence number to break ties.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    pub at_ms: u64,
    pub sequence: Sequence,
}
fields!(Due: at_ms, sequence);

impl Due {
    /// The first position that is not yet due at `at_ms`.
    pub fn after(at_ms: u64) -> Self {
        Self { at_ms: at_ms + 1, sequence: Sequence(0) }
    }
}

/// The value of a queue's metadata row.
pub(crate) struct QueueMeta {
    pub generation: Generation,
    pub next: Sequence,
    /// A lower bound on the due rows. Scans start here, and so skip the tombstones of received messages.
    pub floor: Due,
    /// An upper bound on the times of the due rows. Once the floor has passed it, polling needs no scan and no write.
    pub ceiling_ms: u64,
    pub created_ms: u64,
    pub modified_ms: u64,
    pub settings: Settings,
}
fields!(QueueMeta: generation, next, floor, ceiling_ms, created_ms, modified_ms, settings);

#[derive(Clone, PartialEq)]
pub(crate) struct Settings {
    pub delay_s: u64,
    pub max_message_bytes: u64,
    pub retention_s: u64,
    pub wait_s: u64,
    pub visibility_s: u64,
    pub deduplicates_content: bool,
    pub deduplicates_per_group: bool,
    /// `FifoThroughputLimit`. It is only reported, because Drover has no such limit.
    pub throughput_per_group: bool,
    pub redrive: Option<Redrive>,
    pub allowed_sources: Option<Sources>,
}
fields!(
    Settings: delay_s, max_message_bytes, retention_s, wait_s, visibility_s, deduplicates_content, deduplicates_per_group,
    throughput_per_group, redrive, allowed_sources
);

#[derive(Clone, PartialEq)]
pub(crate) struct Redrive {
    pub target_arn: String,
    pub max_receives: u64,
}
fields!(Redrive: target_arn, max_receives);

/// The queues that may send their dead letters to this one.
#[derive(Clone, PartialEq)]
pub(crate) struct Sources {
    pub all: bool,
    pub arns: Vec<String>,
}
fields!(Sources: all, arns);

/// A queue's tags, as keys and values. They have their own row to keep the metadata row small, since every commit
/// rewrites that.
pub(crate) type Tags = Vec<(String, String)>;

pub(crate) struct Message {
    pub id: [u8; 16],
    pub sent_ms: u64,
    pub sender: String,
    pub group: Option<String>,
    pub deduplication_id: Option<String>,
    /// The queue that a dead letter came from.
    pub source: Option<String>,
    pub system_attributes: Vec<Attribute>,
    /// In order of their names.
    pub attributes: Vec<Attribute>,
    pub body: String,
    pub earlier: EarlierReceives,
}
fields!(Message: id, sent_ms, sender, group, deduplication_id, source, system_attributes, attributes, body, earlier);

/// How often a dead letter was received from other queues. It ends its row, and zero takes no bytes, as before 0.6.
pub(crate) struct EarlierReceives(pub u64);

impl Field for EarlierReceives {
    fn write(&self, out: &mut Vec<u8>) {
        if self.0 > 0 {
            self.0.write(out);
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if input.is_empty() { Some(Self(0)) } else { u64::read(input).filter(|count| *count > 0).map(Self) }
    }
}

impl Message {
    /// The size that SQS's limits apply to.
    pub fn bytes(&self) -> usize {
        self.body.len() + self.attributes.iter().map(Attribute::bytes).sum::<usize>()
    }
}

pub(crate) struct Attribute {
    pub name: String,
    pub data_type: String,
    pub value: Bytes,
}
fields!(Attribute: name, data_type, value);

/// The latest delivery of a message.
pub(crate) struct Delivery {
    pub token: Token,
    pub count: u64,
    pub first_received_ms: u64,
    /// When the message was received. It is set to `until_ms` if no consumer holds the message, as after a timeout of
    /// zero or a postponement.
    pub received_ms: u64,
    /// When the visibility timeout ends. Release 0.4 stored the expiry if that was earlier.
    pub until_ms: u64,
    pub expiry_ms: u64,
    /// Only in a FIFO queue.
    pub group: Option<String>,
}
fields!(Delivery: token, count, first_received_ms, received_ms, until_ms, expiry_ms, group);

impl Delivery {
    /// Postpones the message until `until_ms` of cluster time. No consumer holds it then.
    pub fn released_at(self, until_ms: u64) -> Self {
        Self { received_ms: until_ms, until_ms, ..self }
    }
}

/// A message group of a FIFO queue.
pub(crate) struct Group {
    pub id: String,
    /// The position of the group's due row. Its sequence number is that of the message that created the group.
    pub due: Due,
    /// Inclusive bounds on the sequence numbers of its messages.
    pub first: Sequence,
    pub last: Sequence,
    /// The number of messages that were not deleted. Some may have expired.
    pub count: u64,
    /// Lower and upper bounds on the expiries of its messages.
    pub first_expiry_ms: u64,
    pub last_expiry_ms: u64,
    /// An upper bound on the times at which its messages' delays end.
    pub delayed_until_ms: u64,
    /// The messages at the front of the group that consumers have received, in order, and when each times out or
    /// expires.
    pub held: Vec<(Sequence, u64)>,
}
fields!(Group: id, due, first, last, count, first_expiry_ms, last_expiry_ms, delayed_until_ms, held);

/// The result of a send, which its duplicates get too.
pub(crate) struct Sent {
    pub id: [u8; 16],
    pub sequence: Sequence,
}
fields!(Sent: id, sequence);

/// The deliveries of a receive that has a `ReceiveRequestAttemptId`.
pub(crate) type Attempt = Vec<(Sequence, Token)>;

/// The starts and ends of key ranges.
pub(crate) type Ranges = Vec<(Bytes, Bytes)>;

/// A message move task. It is stored with its source queue.
pub(crate) struct Task {
    pub id: [u8; 16],
    pub status: Status,
    /// The destination queue. Without one, each message returns to the queue that it came from.
    pub destination: Option<String>,
    /// Messages per second.
    pub rate: Option<u64>,
    pub started_ms: u64,
    pub total: u64,
    pub moved: u64,
    /// The queue's next sequence number when the task started. Only earlier messages are moved.
    pub end: Sequence,
    /// The key at which the scan continues.
    pub cursor: Bytes,
    /// Identifies the last step.
    pub stamp: Option<Token>,
    /// When the rate allows the next step.
    pub next_ms: u64,
}
fields!(Task: id, status, destination, rate, started_ms, total, moved, end, cursor, stamp, next_ms);

impl Task {
    pub fn is_running(&self) -> bool {
        matches!(self.status, Status::Running)
    }
}

pub(crate) enum Status {
    Running,
    Completed,
    Cancelled,
    Failed(String),
}

impl Field for Status {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Running => out.push(0),
            Self::Completed => out.push(1),
            Self::Cancelled => out.push(2),
            Self::Failed(reason) => (3, reason.clone()).write(out),
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        match u64::read(input)? {
            0 => Some(Self::Running),
            1 => Some(Self::Completed),
            2 => Some(Self::Cancelled),
            3 => String::read(input).map(Self::Failed),
            _ => None,
        }
    }
}
