//! What an origin and its executor send each other.

use bytes::Bytes;
use prost::Message;

use super::reply_record::Ticket;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Request {
    #[prost(message, required, tag = "1")]
    pub ticket: Ticket,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub reads: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub writes: Vec<Bytes>,
    /// The commands of each client, in the same order as the users that are sent with the request.
    #[prost(message, repeated, tag = "4")]
    pub pipelines: Vec<Commands>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Commands {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub commands: Vec<Bytes>,
}

/// The executor's response. An empty one means that nothing took effect, and the origin must run all commands itself.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Response {
    #[prost(fixed64, tag = "1")]
    pub snapshot: u64,
    /// The outcomes of the leading pipelines. The others did not fit the transaction, and did not run.
    #[prost(message, repeated, tag = "2")]
    pub outcomes: Vec<Outcome>,
    /// Nothing ran, because the executor could not read a command.
    #[prost(bool, tag = "3")]
    pub is_unreadable: bool,
}

/// The result of one pipeline. An empty one means that it had no effect, and the origin must run it itself.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Outcome {
    /// The outputs of the pipeline's leading commands. The others had no effect.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub outputs: Vec<Bytes>,
    /// Whether the pipeline is a blocked command that found no data, and must keep waiting.
    #[prost(bool, tag = "2")]
    pub found_nothing: bool,
    /// The run times of its slower commands, whether or not they had an effect.
    #[prost(message, repeated, tag = "3")]
    pub times: Vec<Time>,
}

/// How long one command ran on the executor.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Time {
    #[prost(uint32, tag = "1")]
    pub index: u32,
    #[prost(uint64, tag = "2")]
    pub run_us: u64,
    #[prost(uint64, tag = "3")]
    pub reads_us: u64,
}

impl Outcome {
    pub fn is_returned(&self) -> bool {
        self.outputs.is_empty() && !self.found_nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_have_these_bytes() {
        let ticket = Ticket { row: "k".into(), time: 1, number: 2, not_after: 3, secret: "s".into() };
        let pipelines = vec![Commands { commands: vec!["c".into()] }];
        let request = Request { ticket, reads: vec!["r".into()], writes: vec!["w".into()], pipelines };
        let bytes = b"\x0a\x0c\x0a\x01k\x10\x01\x18\x02\x20\x03\x2a\x01s\x12\x01r\x1a\x01w\x22\x03\x0a\x01c";
        assert_eq!(request.encode_to_vec(), bytes);
        let times = vec![Time { index: 1, run_us: 2, reads_us: 3 }];
        let outcomes = vec![Outcome { outputs: vec!["o".into()], found_nothing: true, times }];
        let response = Response { snapshot: 1, outcomes, is_unreadable: true };
        assert_eq!(
            response.encode_to_vec(),
            b"\x09\x01\0\0\0\0\0\0\0\x12\x0d\x0a\x01o\x10\x01\x1a\x06\x08\x01\x10\x02\x18\x03\x18\x01"
        );
    }
}
