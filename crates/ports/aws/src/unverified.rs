//! Keeps the bodies of connections that have not sent a valid signature yet.
//!
//! A signature covers the body, so the body must be read before it is verified. Anyone who knows an access key's id,
//! for example from a presigned URL, can send one, so it must not hold memory that other requests wait for.
//!
//! These bodies therefore share a fixed buffer outside the node's memory budget. They take space only as their bytes
//! arrive, and the oldest are evicted when the buffer is full.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::body::MAX_BODY_BYTES;

const TOTAL_BYTES: usize = 2 * MAX_BODY_BYTES;

/// The buffer that all unverified bodies of a port share.
#[derive(Default)]
pub(crate) struct UnverifiedBodies(Mutex<Bodies>);

#[derive(Default)]
struct Bodies {
    by_age: BTreeMap<u64, Vec<u8>>,
    last_id: u64,
    /// The sum of their capacities.
    bytes: usize,
}

impl UnverifiedBodies {
    /// Starts a body of at most `max_bytes`.
    pub fn start(&self, max_bytes: usize) -> UnverifiedBody<'_> {
        let mut bodies = self.0.lock();
        bodies.last_id += 1;
        let id = bodies.last_id;
        bodies.by_age.insert(id, Vec::new());
        UnverifiedBody { unverified: self, id, max_bytes }
    }
}

/// A handle to one buffered body, which may be evicted at any time.
pub(crate) struct UnverifiedBody<'a> {
    unverified: &'a UnverifiedBodies,
    id: u64,
    max_bytes: usize,
}

impl UnverifiedBody<'_> {
    pub fn append(&self, part: &[u8]) {
        let bodies = &mut *self.unverified.0.lock();
        let Some(text) = bodies.by_age.get_mut(&self.id) else { return };
        let before = text.capacity();
        let capacity = (text.len() + part.len()).next_power_of_two().min(self.max_bytes);
        text.reserve_exact(capacity.saturating_sub(text.len()));
        text.extend_from_slice(part);
        bodies.bytes += text.capacity() - before;
        while bodies.bytes > TOTAL_BYTES
            && let Some((_, oldest)) = bodies.by_age.pop_first()
        {
            bodies.bytes -= oldest.capacity();
        }
    }

    pub fn kept_bytes(&self) -> usize {
        self.unverified.0.lock().by_age.get(&self.id).map_or(0, Vec::len)
    }

    /// Returns `None` if the body was discarded.
    pub fn take(&self) -> Option<Vec<u8>> {
        let mut bodies = self.unverified.0.lock();
        bodies.by_age.remove(&self.id).inspect(|text| bodies.bytes -= text.capacity())
    }
}

impl Drop for UnverifiedBody<'_> {
    fn drop(&mut self) {
        self.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_that_arrive_displace_a_body_and_the_oldest_goes_first() {
        let unverified = UnverifiedBodies::default();
        let bodies = [(); 4].map(|()| unverified.start(MAX_BODY_BYTES));
        bodies.iter().for_each(|body| body.append(b"{"));
        bodies[0].append(&vec![0; MAX_BODY_BYTES - 1]);
        assert_eq!(bodies.each_ref().map(UnverifiedBody::kept_bytes), [MAX_BODY_BYTES, 1, 1, 1]);
        bodies[2].append(&vec![0; MAX_BODY_BYTES - 1]);
        bodies[..2].iter().for_each(|body| body.append(b"}"));
        assert_eq!([bodies[0].take(), bodies[1].take()], [None, Some(b"{}".to_vec())]);
        drop(bodies);
        assert_eq!(unverified.0.lock().bytes, 0);
    }
}
