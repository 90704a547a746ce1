//! A connection's access to the memory budget.

use std::sync::Arc;

use drover_types::Error;
use tokio::sync::SemaphorePermit;

use crate::Ingress;
use crate::activity::Client;
use crate::budget::{Charge, Pool, SMALL_BYTES};

/// The memory that each key or other list item of a request takes once it is decoded and routed, besides its bytes.
pub(crate) const ITEM_BYTES: usize = 256;

/// Charges the messages of one connection. Clones share its part of the budget.
#[derive(Clone)]
pub struct Memory(Arc<Shared>);

struct Shared {
    ingress: Arc<Ingress>,
    responses: Arc<Pool>,
    /// `None` for the node's own work.
    client: Option<Client>,
}

/// The charge of an incoming message. All requests in the message share it.
#[derive(Clone)]
pub struct Received {
    message: Arc<Charge>,
    /// The list items of one request, if they are many.
    items: Option<Arc<Charge>>,
}

impl Memory {
    pub(crate) fn new(ingress: Arc<Ingress>, client: Option<Client>) -> Self {
        Self(Arc::new(Shared { responses: Arc::new(ingress.budget().connection_responses()), ingress, client }))
    }

    /// Charges an incoming message. Call it as soon as the length is known, before reading the message.
    ///
    /// # Errors
    /// `OVERLOADED` if the message does not fit now.
    pub fn receive(&self, bytes: usize) -> Result<Received, Error> {
        self.received(self.evicting(|| self.requests().try_charge(bytes)))
    }

    /// Like [`Memory::receive`], but waits for memory. The `buffered` bytes that the transport may take in meanwhile are
    /// charged during the wait.
    ///
    /// # Errors
    /// `OVERLOADED` if too many messages wait already.
    pub async fn receive_or_wait(&self, bytes: usize, buffered: usize) -> Result<Received, Error> {
        if let Some(charge) = self.evicting(|| self.requests().try_charge(bytes)) {
            return self.received(Some(charge));
        }
        let _buffered = self.backlog().try_charge(buffered).ok_or_else(|| self.requests().refuse())?;
        self.received(Box::pin(self.requests().charge(bytes)).await)
    }

    /// Charges an ingestion's rows and their table file, once the earlier ingestions leave memory for them.
    pub(crate) async fn receive_ingestion(&self, bytes: usize) -> Result<(Received, SemaphorePermit<'_>), Error> {
        let turn = self.ingress().budget().ingestion_turn(bytes).await;
        Ok((self.receive(turn.num_permits() << 10)?, turn))
    }

    /// Charges a request without a wait, and ends idle streams for as long as `try_charge` fails.
    fn evicting(&self, try_charge: impl Fn() -> Option<Charge>) -> Option<Charge> {
        loop {
            let charge = try_charge();
            if charge.is_some() || !self.ingress().budget().idle.evict_largest() {
                return charge;
            }
        }
    }

    /// Awaits an idle `client`, and meanwhile lets other requests take the `charges` of its stream, which amount to
    /// `bytes`. Returns `None` if they did, and the stream must then end.
    pub async fn while_idle<T>(
        &self,
        charges: &mut Vec<Received>,
        bytes: usize,
        client: impl Future<Output = T>,
    ) -> Option<T> {
        let holders = &self.ingress().budget().idle;
        let idle = holders.add(std::mem::take(charges), bytes);
        // The requests that wait already have found no holder to evict.
        if self.requests().waiting() > 0 {
            holders.evict_largest();
        }
        let done = idle.evicted.run_until_cancelled(client).await?;
        *charges = idle.resume()?;
        Some(done)
    }

    fn received(&self, charge: Option<Charge>) -> Result<Received, Error> {
        let charge = charge.ok_or_else(|| self.requests().refuse())?;
        Ok(Received { message: Arc::new(charge), items: None })
    }

    /// Adds the list items of a request to the charge of its message, unless that covers them already. Many short keys
    /// take far more memory than their encoding, so a port calls this before it decodes them.
    ///
    /// # Errors
    /// `OVERLOADED` if the items do not fit now.
    pub fn receive_items(&self, received: Received, items: usize) -> Result<Received, Error> {
        let bytes = items * ITEM_BYTES;
        if bytes <= SMALL_BYTES || received.items.is_some() {
            return Ok(received);
        }
        let pool = self.requests();
        let charge = self.evicting(|| pool.try_charge_more(&received.message, bytes)).ok_or_else(|| pool.refuse())?;
        Ok(Received { items: Some(Arc::new(charge)), ..received })
    }

    /// Charges a response that must not be refused or delayed, such as an acknowledgement or an error.
    pub fn charge_response(&self, bytes: usize) -> Charge {
        self.responses().force(bytes)
    }

    /// Like [`Memory::charge_response`], for a response that a protocol may have computed without reading anything. A
    /// full response pool holds back only reads, so any excess is charged as a request, which refuses further work.
    pub fn charge_computed_response(&self, bytes: usize) -> Charge {
        if self.are_responses_overdrawn() { self.requests().force(bytes) } else { self.charge_response(bytes) }
    }

    /// Refuses work that takes no charge while it runs, once unread responses have filled both pools.
    pub(crate) fn admit_uncharged(&self) -> Result<(), Error> {
        let is_full = self.are_responses_overdrawn() && self.are_requests_exhausted();
        if is_full { Err(self.requests().refuse()) } else { Ok(()) }
    }

    /// Checks that a charged request may wait in a queue. A third of the pool is kept for requests that can run.
    ///
    /// # Errors
    /// `OVERLOADED` otherwise.
    pub fn admit_queued(&self) -> Result<(), Error> {
        let pool = self.requests();
        while pool.used_bytes() > pool.capacity() / 3 * 2 {
            if !self.ingress().budget().idle.evict_largest() {
                return Err(pool.refuse());
            }
        }
        Ok(())
    }

    fn are_responses_overdrawn(&self) -> bool {
        self.responses().used_bytes() > self.responses().capacity()
    }

    /// Waits for the memory of a response that the protocol has assembled. It must be charged as a request meanwhile.
    ///
    /// # Errors
    /// `OVERLOADED` if too many responses wait already.
    pub async fn wait_for_response(&self, bytes: usize) -> Result<Charge, Error> {
        self.responses().charge(bytes).await.ok_or_else(|| self.responses().refuse())
    }

    /// The most that one request should hold. [`Memory::receive`] admits a message of any size while memory is free.
    pub fn request_capacity(&self) -> usize {
        self.requests().large_capacity()
    }

    /// Whether a client that sends slowly keeps memory that others need.
    pub fn are_requests_exhausted(&self) -> bool {
        self.requests().is_exhausted()
    }

    /// Whether a client that reads slowly keeps memory that others need.
    pub fn are_responses_exhausted(&self) -> bool {
        self.responses().is_exhausted()
    }

    /// The pool for input that a protocol buffers before it makes requests of it.
    pub fn backlog(&self) -> &Pool {
        &self.ingress().budget().backlog
    }

    pub(crate) fn ingress(&self) -> &Ingress {
        &self.0.ingress
    }

    pub(crate) fn client(&self) -> Option<&Client> {
        self.0.client.as_ref()
    }

    pub(crate) fn requests(&self) -> &Pool {
        &self.ingress().budget().requests
    }

    pub(crate) fn responses(&self) -> &Arc<Pool> {
        &self.0.responses
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::task::Poll;

    use futures::poll;
    use tokio::sync::oneshot;

    use super::*;
    use crate::Authority;

    const MIB: usize = 1 << 20;

    /// Has 8 MiB for requests, of which 6 MiB are for large ones.
    fn memory() -> Memory {
        Memory::new(Ingress::new(Arc::default(), Authority::new(true), 32 * MIB), None)
    }

    #[tokio::test]
    async fn a_request_that_does_not_fit_ends_only_the_largest_idle_stream() {
        let needs: [fn(&Memory) -> bool; 2] = [|all| all.admit_queued().is_ok(), |all| all.receive(MIB).is_ok()];
        for is_admitted in needs {
            let memory = memory();
            let mut small = vec![memory.receive(MIB).unwrap()];
            let mut large = vec![memory.receive(5 * MIB).unwrap()];
            assert!(!is_admitted(&memory));
            let (wake, woken) = oneshot::channel();
            let mut survivor = Box::pin(memory.while_idle(&mut small, MIB, woken));
            let mut victim = Box::pin(memory.while_idle(&mut large, 5 * MIB, pending::<()>()));
            assert!(poll!(&mut survivor).is_pending() && poll!(&mut victim).is_pending());
            assert!(is_admitted(&memory));
            assert_eq!(poll!(victim), Poll::Ready(None));
            wake.send(()).unwrap();
            assert_eq!(survivor.await, Some(Ok(())));
            assert_eq!((small.len(), memory.requests().used_bytes()), (1, MIB));
        }
    }

    #[tokio::test]
    async fn a_stream_that_becomes_idle_ends_if_a_request_waits_already() {
        let memory = memory();
        let mut charges = vec![memory.receive(6 * MIB).unwrap()];
        let mut waiting = Box::pin(memory.receive_or_wait(MIB, 1));
        assert!(poll!(&mut waiting).is_pending());
        assert_eq!(poll!(Box::pin(memory.while_idle(&mut charges, 6 * MIB, pending::<()>()))), Poll::Ready(None));
        assert!(waiting.await.is_ok());
    }

    #[tokio::test]
    async fn an_ingestion_above_the_capacity_runs_alone_and_can_receive_its_large_rows() {
        let memory = memory();
        let _first = memory.receive_ingestion(8 * MIB).await.unwrap();
        assert!(memory.receive(MIB).is_ok());
        assert!(poll!(Box::pin(memory.receive_ingestion(2 * MIB))).is_pending());
    }

    #[test]
    fn the_items_of_a_request_are_charged_once_and_keep_other_large_requests_out() {
        let memory = Memory::new(Ingress::new(Arc::default(), Authority::new(false), 4 << 20), None);
        let message = memory.receive(1_000).unwrap();
        let few = memory.receive_items(message.clone(), 10).unwrap();
        assert_eq!(memory.requests().used_bytes(), 1_000);

        let decoded = memory.receive_items(message, 100_000).unwrap();
        let running = memory.receive_items(decoded, 100_000).unwrap();
        assert_eq!(memory.requests().used_bytes(), 1_000 + 100_000 * ITEM_BYTES);
        assert!(memory.receive_items(few.clone(), 100_000).is_err());
        drop(running);
        assert!(memory.receive_items(few, 100_000).is_ok());
    }
}
