//! Names from release 0.2.

use drover_coordinator::ParkingEvent;

use crate::ParkingMetrics;

#[doc(hidden)]
impl ParkingMetrics {
    pub fn note(&self, event: ParkingEvent) {
        self.record(event)
    }
}
