//! Reports a node's TLS state in its status, log and metrics.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use drover_config::TlsStage;
use drover_front::metrics::{Metrics, follow_total};
use drover_tls::Summary;
use drover_wire::proto::v1;

use super::NodeTls;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

impl NodeTls {
    /// The stage, or `off` without certificates.
    pub(crate) fn stage_name(&self) -> &'static str {
        self.stage.map_or("off", TlsStage::as_str)
    }

    /// Whether peers accept this node's certificate, if it has one, at its advertised address.
    pub(crate) fn is_named(&self) -> bool {
        let own = self.certificates.as_ref().and_then(|certificates| certificates.summary().certificate);
        own.is_none_or(|own| own.covers(&self.advertised))
    }

    /// A fingerprint of the revoked certificates, which is empty if there are none, and their number.
    pub(crate) fn revocations(&self) -> (String, u64) {
        let summary = self.certificates.as_ref().map(|certificates| certificates.summary());
        summary.map(|summary| (summary.revocations_id, summary.revocations as u64)).unwrap_or_default()
    }

    /// The first of the node's certificates and CAs to expire.
    pub(crate) fn next_expiry(&self) -> Option<v1::CertificateExpiry> {
        let summary = self.certificates.as_ref()?.summary();
        let now = SystemTime::now();
        let (file, validity) = summary.validities().min_by_key(|(_, validity)| validity.not_after)?;
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let remaining_ms = validity.not_after.duration_since(now).map_or_else(|past| -ms(past.duration()), ms);
        Some(v1::CertificateExpiry { file: file.to_owned(), remaining_ms, is_due: validity.warning(now).is_some() })
    }

    /// The risks that an operator should know of.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(
            match self.stage {
                None if self.is_exposed => Some(
                    "there is no TLS or authentication, so anyone who can connect can read and delete everything; see \
                 `drover help cert`",
                ),
                Some(TlsStage::Accept) => {
                    Some("TLS stage `accept` does not enforce authentication; continue with --tls-stage dial")
                }
                Some(TlsStage::Dial) => {
                    Some("TLS stage `dial` does not enforce authentication; finish with --tls-stage require")
                }
                None | Some(_) => None,
            }
            .map(str::to_owned),
        );
        if let Some(certificates) = &self.certificates {
            let summary = certificates.summary();
            warnings.extend(certificate_warnings(&summary, SystemTime::now()));
            warnings.extend(self.advice.missing_names(&summary));
            warnings.extend(self.advice.unlisted(&summary.unlisted));
        }
        warnings.extend(self.save_failure.lock().as_ref().map(|error| {
            format!(
                "cannot update the revocations in the data directory: {error}; a restart may forget one that ca.crl \
                 lacks; correct that, and the node retries"
            )
        }));
        warnings
    }

    /// Exports the metrics. The returned task logs each new warning.
    pub(crate) fn report(self: &Arc<Self>, metrics: &Metrics) -> impl Future<Output = ()> + use<> {
        let tls = Arc::clone(self);
        metrics.on_scrape(move |metrics| {
            follow_total(&metrics.tls.refusals, tls.acceptor.refusals());
            if let Some(certificates) = &tls.certificates {
                metrics.tls.observe(&certificates.summary());
            }
        });
        let tls = Arc::clone(self);
        let mut logged = Vec::new();
        async move {
            loop {
                let warnings = tls.warnings();
                warnings.iter().filter(|one| !logged.contains(*one)).for_each(|warning| tracing::warn!("{warning}"));
                logged = warnings;
                tokio::time::sleep(LOG_INTERVAL).await;
            }
        }
    }
}

fn certificate_warnings(summary: &Summary, now: SystemTime) -> impl Iterator<Item = String> {
    let public = summary.public.as_ref();
    let is_presented = |name: &String| summary.presents_public(&format!("{}:0", name.replace('*', "any-host")));
    let in_use = [
        summary.chain.and_then(|chain| chain.warning(now)).map(|when| format!("node.crt {when}; renew it")),
        public.and_then(|(_, chain)| chain.warning(now)).map(|when| format!("tls.public_cert {when}; renew it")),
        public.filter(|(public, _)| !public.names.iter().any(is_presented)).map(|_| {
            "no client gets tls.public_cert, because it has no host name that node.crt lacks; give it a name of its \
             own, or issue node.crt without that name"
                .to_owned()
        }),
        summary.ca.warning(now).map(|when| format!("a CA in ca.crt {when}; rotate or remove it")),
        summary.ca_above_issuer.as_ref().map(|ca| {
            format!(
                "ca.crt trusts {ca}, a CA above the issuer of node.crt, so any other issuer below it can create nodes \
                 and administrators; put only this cluster's issuer in ca.crt"
            )
        }),
    ];
    let on_disk = summary.problems.iter().map(|problem| format!("{problem}; its last usable version is in use"));
    let lists = summary.revocation_warnings.iter().map(|warning| format!("ca.crl {warning}"));
    in_use.into_iter().flatten().chain(lists).chain(on_disk)
}
