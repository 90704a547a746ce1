use std::time::SystemTime;

use drover_tls::Summary;
use prometheus::{IntCounter, IntGauge, IntGaugeVec};

use super::{Families, gauge_value};

/// Certificates and the connections that lack them.
pub struct TlsMetrics {
    pub refusals: IntCounter,
    plaintext: IntGauge,
    expiry: IntGaugeVec,
    lifetime: IntGaugeVec,
    reload_failing: IntGauge,
}

/// Counts an open plaintext connection until it is dropped.
pub struct Plaintext(IntGauge);

impl TlsMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let by_file = |name, help| families.gauges(name, help, &["file"]);
        Self {
            refusals: families.counter("drover_tls_refusals_total", "Refused handshakes and plaintext requests"),
            plaintext: families
                .gauge("drover_tls_plaintext_connections", "Open connections without TLS, except on the admin port"),
            expiry: by_file("drover_tls_expiry_timestamp_seconds", "Unix time of the first expiry of a certificate"),
            lifetime: by_file("drover_tls_lifetime_seconds", "Lifetime of the certificate that expires first"),
            reload_failing: families.gauge("drover_tls_reload_failing", "1 while a certificate file is unusable"),
        }
    }

    pub fn observe(&self, summary: &Summary) {
        self.reload_failing.set((!summary.problems.is_empty() || !summary.unlisted.is_empty()).into());
        for (file, validity) in summary.validities() {
            let expiry = validity.not_after.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            self.expiry.with_label_values(&[file]).set(gauge_value(expiry.as_secs()));
            self.lifetime.with_label_values(&[file]).set(gauge_value(validity.lifetime().as_secs()));
        }
    }

    pub fn plaintext(&self) -> Plaintext {
        self.plaintext.inc();
        Plaintext(self.plaintext.clone())
    }
}

impl Drop for Plaintext {
    fn drop(&mut self) {
        self.0.dec();
    }
}
