//! Decides when a holder renews its lock, and when it must assume that the lock is lost.

use std::time::Duration;

use drover_types::Error;

/// All times are readings of [`uptime`].
#[derive(Debug)]
pub(super) struct Lease {
    ttl: Duration,
    /// When the last confirmed write was first sent. Its TTL cannot have started earlier.
    sent: Duration,
    revoked: bool,
    /// Why the current renewal has not succeeded.
    last_error: Option<Error>,
}

impl Lease {
    pub(super) fn new(ttl: Duration, sent: Duration) -> Self {
        Self { ttl, sent, revoked: false, last_error: None }
    }

    pub(super) fn until_renewal(&self, now: Duration) -> Duration {
        (self.sent + self.ttl / 3).saturating_sub(now)
    }

    /// The last third of the TTL is left for the holder to stop its work.
    pub(super) fn remaining(&self, now: Duration) -> Duration {
        if self.revoked { Duration::ZERO } else { (self.sent + self.ttl * 2 / 3).saturating_sub(now) }
    }

    /// Records the result of a renewal: whether the key was still this holder's. A lost lease stays lost.
    pub(super) fn record(&mut self, sent: Duration, result: Result<bool, Error>, now: Duration) {
        match result {
            _ if self.remaining(now).is_zero() => {}
            Ok(true) => *self = Self::new(self.ttl, sent),
            Ok(false) => self.revoke(),
            Err(error) => self.last_error = Some(error),
        }
    }

    /// Records that the key is no longer this holder's.
    pub(super) fn revoke(&mut self) {
        self.revoked = true;
    }

    /// Why the lease is lost, if it is.
    pub(super) fn loss(&self, now: Duration) -> Option<String> {
        self.remaining(now).is_zero().then(|| match &self.last_error {
            _ if self.revoked => "its key has expired, or was deleted or replaced".to_owned(),
            Some(error) => format!("it was not renewed in time ({error})"),
            None => "it was not renewed in time".to_owned(),
        })
    }
}

/// A monotonic clock that, unlike `Instant`, also runs while the machine is suspended.
#[cfg(target_os = "linux")]
pub(super) fn uptime() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    now.try_into().expect("the time since boot is not negative")
}

/// A monotonic clock. It may stop while the machine is suspended.
#[cfg(not(target_os = "linux"))]
pub(super) fn uptime() -> Duration {
    static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    START.get_or_init(std::time::Instant::now).elapsed()
}

#[cfg(test)]
mod tests {
    use drover_types::Reason;

    use super::*;

    const S: fn(u64) -> Duration = Duration::from_secs;

    #[test]
    fn a_lease_counts_from_when_the_confirmed_write_was_sent() {
        let mut lease = Lease::new(S(15), S(100));
        assert_eq!((lease.until_renewal(S(101)), lease.remaining(S(101))), (S(4), S(9)));
        lease.record(S(105), Ok(true), S(109));
        assert_eq!((lease.until_renewal(S(109)), lease.remaining(S(109))), (S(1), S(6)));
        lease.record(S(110), Err(Error::unknown(Reason::Unavailable, "no leader")), S(111));
        assert_eq!(lease.loss(S(114)), None);
        assert!(lease.loss(S(115)).unwrap().contains("no leader"));
    }

    #[test]
    fn a_lost_lease_stays_lost() {
        let mut late = Lease::new(S(15), S(0));
        let mut replaced = Lease::new(S(15), S(0));
        late.record(S(5), Ok(true), S(10));
        replaced.record(S(5), Ok(false), S(6));
        replaced.record(S(6), Ok(true), S(7));
        assert!(late.loss(S(10)).is_some() && replaced.loss(S(7)).is_some());
    }
}
