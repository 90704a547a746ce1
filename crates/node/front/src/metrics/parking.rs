use drover_coordinator::ParkingEvent;
use prometheus::{Histogram, IntCounter, IntGauge};

use super::{Families, latency_buckets};

/// Writes parked during a cutover.
pub struct ParkingMetrics {
    parked: IntGauge,
    total: IntCounter,
    refused: IntCounter,
    seconds: Histogram,
}

impl ParkingMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            parked: families.gauge("drover_parked_requests", "Writes currently parked for a cutover"),
            total: families.counter("drover_parked_requests_total", "Times that a write was parked for a cutover"),
            refused: families
                .counter("drover_parking_refused_total", "Writes refused because the parking limit was reached"),
            seconds: families.histogram(
                "drover_parked_seconds",
                "Time that writes spent parked for a cutover",
                latency_buckets(),
            ),
        }
    }

    /// Records a parking event.
    pub fn record(&self, event: ParkingEvent) {
        match event {
            ParkingEvent::Parked => {
                self.parked.inc();
                self.total.inc();
            }
            ParkingEvent::Left { waited } => {
                self.parked.dec();
                self.seconds.observe(waited.as_secs_f64());
            }
            ParkingEvent::Refused => self.refused.inc(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn parked_and_refused_writes_are_counted_separately() {
        let metrics = Metrics::new();
        let waited = Duration::from_millis(30);
        for event in [ParkingEvent::Parked, ParkingEvent::Parked, ParkingEvent::Left { waited }, ParkingEvent::Refused]
        {
            metrics.parking.record(event);
        }
        let text = metrics.render().unwrap();
        for line in [
            "drover_parked_requests 1\n",
            "drover_parked_requests_total 2\n",
            "drover_parking_refused_total 1\n",
            "drover_parked_seconds_sum 0.03\n",
            "drover_parked_seconds_count 1\n",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }
}
