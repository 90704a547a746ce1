//! Charges the rows that a call holds to the node's memory budget. Rows of a response that do not fit are *deferred*:
//! they are read later, while the response is being sent.

use drover_front::{Memory, Received};
use drover_types::Reason;
use tonic::Code;

use crate::kv::Deferred;
use crate::{Call, Error, Result, pb};

/// Rows are charged in units of at least this size.
const CHARGE_BYTES: usize = 64 << 10;
/// Once a call holds this many bytes, further rows of its response are deferred.
const KEPT_BYTES: usize = 4 << 20;
/// A call that runs out of memory at this size or above is told to request fewer keys. A smaller one gets
/// `too many requests`.
const LARGE_BYTES: usize = 16 << 20;
/// The largest response, as in etcd's server and its Go client.
const RESPONSE_BYTES: usize = i32::MAX as usize;

#[derive(Default)]
pub(crate) struct HeldRows {
    pub bytes: usize,
    /// The charges taken so far, each with the cumulative number of bytes that it and the earlier ones cover.
    charges: Vec<(Received, usize)>,
    /// Bytes that need no charge. A large transaction has its own allowance, outside the shared memory pools.
    own_bytes: usize,
    /// The deferred rows. `None` forbids deferring, because only the port can replace their placeholders.
    pub deferred: Option<Vec<Deferred>>,
}

impl HeldRows {
    fn charged(&self) -> usize {
        self.charges.last().map_or(self.own_bytes, |(_, total)| *total)
    }

    fn add(&mut self, memory: &Memory, bytes: usize) -> Result<(), drover_types::Error> {
        let total = self.bytes + bytes;
        if let missing @ CHARGE_BYTES.. = total.saturating_sub(self.charged()) {
            self.charges.push((memory.receive(missing)?, total));
        }
        self.bytes = total;
        Ok(())
    }
}

impl Call {
    /// Charges `bytes` more until the call ends. They go to the memory pool for requests: reads wait for the pool for
    /// responses, so a call that held memory there could wait for itself.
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

    /// Releases the `bytes` that were most recently held.
    pub fn release(&self, bytes: usize) {
        let HeldRows { bytes: total, charges, .. } = &mut *self.held.lock();
        *total -= bytes;
        charges.retain(|(_, completed)| *completed <= *total);
    }

    /// Defers rows that [`Call::keep`] has declined, and returns the placeholder to put in the response.
    pub fn defer(&self, rows: Deferred) -> Result<pb::KeyValue> {
        self.check_response(rows.bytes)?;
        let mut held = self.held.lock();
        let deferred = held.deferred.as_mut().expect("any other call keeps its rows");
        deferred.push(rows);
        Ok(pb::KeyValue { version: deferred.len() as i64, ..Default::default() })
    }

    /// Fails if deferring `bytes` more would make the response larger than any client can receive.
    pub fn check_response(&self, bytes: usize) -> Result<()> {
        if self.held.lock().deferred.iter().flatten().map(|rows| rows.bytes).sum::<usize>() + bytes <= RESPONSE_BYTES {
            return Ok(());
        }
        tracing::warn!(user = ?self.session.caller().name(), "refused an etcd response of over 2 GiB");
        let message = "etcdserver: the response would exceed 2 GiB; request fewer keys with a limit";
        Err(Error::new(Code::ResourceExhausted, message))
    }

    /// Allows this call to defer rows. Its response must then go straight to the port.
    pub fn deferring(&self) -> &Self {
        self.held.lock().deferred = Some(Vec::new());
        self
    }

    /// Lets the call hold `bytes` before it charges any.
    pub fn with_own_memory(mut self, bytes: usize) -> Self {
        self.held.get_mut().own_bytes = bytes;
        self
    }

    /// Takes over the memory charges and deferred rows of `other`, a call that has built all or part of this one's
    /// response.
    pub fn adopt(&self, other: Self) {
        let held = &mut *self.held.lock();
        let other = other.held.into_inner();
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
    Error { cause: Some(Box::new(drover_types::Error::definite(Reason::BatchTooLarge, message))), ..error }
}
