//! The rows that a call keeps in memory, and those that it leaves for later.

use drover_front::{Memory, Received};
use drover_kv::Reason;
use tonic::Code;

use crate::kv::Deferred;
use crate::{Call, Error, Result, pb};

/// Rows are charged in units of at least this size.
const CHARGE_BYTES: usize = 64 << 10;
/// A call defers the rows of its response beyond this.
const KEPT_BYTES: usize = 4 << 20;
/// A call that holds this much is told that its own size is the problem.
const LARGE_BYTES: usize = 16 << 20;
/// The limit of etcd's server and of its Go client.
const RESPONSE_BYTES: usize = i32::MAX as usize;

#[derive(Default)]
pub(crate) struct Held {
    pub bytes: usize,
    /// Each with the total that it completes.
    charges: Vec<(Received, usize)>,
    /// The memory of the large transaction, which is outside the pools.
    own_bytes: usize,
    /// `None` unless the response goes straight to the port.
    pub deferred: Option<Vec<Deferred>>,
}

impl Held {
    fn charged(&self) -> usize {
        self.charges.last().map_or(self.own_bytes, |(_, total)| *total)
    }

    fn add(&mut self, memory: &Memory, bytes: usize) -> Result<(), drover_kv::Error> {
        let total = self.bytes + bytes;
        if let missing @ CHARGE_BYTES.. = total.saturating_sub(self.charged()) {
            self.charges.push((memory.receive(missing)?, total));
        }
        self.bytes = total;
        Ok(())
    }
}

impl Call {
    /// Charges `bytes` more until the call ends. They count as part of the request, because the call's next read may
    /// wait for the memory of responses.
    pub fn hold(&self, bytes: usize) -> Result<()> {
        let mut held = self.held.lock();
        held.add(self.session.memory(), bytes).map_err(|error| match held.bytes + bytes {
            ..LARGE_BYTES => error.into(),
            total => too_much(total),
        })
    }

    /// Like [`Call::hold`], for rows of the response. Returns false if they must be deferred instead.
    pub fn keep(&self, bytes: usize) -> Result<bool> {
        if let held = &mut *self.held.lock()
            && held.deferred.is_some()
        {
            return Ok(held.bytes + bytes <= KEPT_BYTES && held.add(self.session.memory(), bytes).is_ok());
        }
        self.hold(bytes).map(|()| true)
    }

    /// Returns the last `bytes` that were held.
    pub fn release(&self, bytes: usize) {
        let Held { bytes: total, charges, .. } = &mut *self.held.lock();
        *total -= bytes;
        charges.retain(|(_, completed)| *completed <= *total);
    }

    /// Returns the placeholder for rows that [`Call::keep`] has declined.
    pub fn defer(&self, rows: Deferred) -> Result<pb::KeyValue> {
        self.check_response(rows.bytes)?;
        let mut held = self.held.lock();
        let deferred = held.deferred.as_mut().expect("any other call keeps its rows");
        deferred.push(rows);
        Ok(pb::KeyValue { version: deferred.len() as i64, ..Default::default() })
    }

    /// Refuses to defer `bytes` more if no client could receive them.
    pub fn check_response(&self, bytes: usize) -> Result<()> {
        if self.held.lock().deferred.iter().flatten().map(|rows| rows.bytes).sum::<usize>() + bytes <= RESPONSE_BYTES {
            return Ok(());
        }
        tracing::warn!(user = ?self.session.caller().name(), "refused an etcd response of over 2 GiB");
        let message = "etcdserver: the response would exceed 2 GiB; request fewer keys with a limit";
        Err(Error::new(Code::ResourceExhausted, message))
    }

    /// Allows placeholders in the response.
    pub fn deferring(&self) -> &Self {
        self.held.lock().deferred = Some(Vec::new());
        self
    }

    /// Lets the call hold `bytes` before it charges any.
    pub fn with_own_memory(mut self, bytes: usize) -> Self {
        self.held.get_mut().own_bytes = bytes;
        self
    }

    /// Takes over the rows of a call that has built this one's response, or its first part.
    pub fn adopt(&self, other: Self) {
        let (held, other) = (&mut *self.held.lock(), other.held.into_inner());
        let total = held.charged();
        held.charges.extend(other.charges.into_iter().map(|(charge, _)| (charge, total)));
        held.deferred = other.deferred;
    }
}

fn too_much(bytes: usize) -> Error {
    let message = format!(
        "the request reads over {} MiB, which is more than this node has free; nothing was changed; request fewer keys, \
         or raise limits.inflight_bytes",
        bytes >> 20
    );
    let error = Error::new(Code::ResourceExhausted, format!("etcdserver: {message}"));
    Error { cause: Some(Box::new(drover_kv::Error::definite(Reason::BatchTooLarge, message))), ..error }
}
