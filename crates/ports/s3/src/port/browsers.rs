//! Tells web pages from other clients. Does no I/O.
//!
//! A browser sends `Origin` with every write and with every cross-origin read whose response the page may see. After
//! DNS rebinding, a read is not cross-origin, and without TLS its only mark is `Accept-Language`. Node's `fetch` sends
//! that header too, as `*`. A page can choose the same value, but its `Host` is then a name that the node does not know.

use std::net::IpAddr;

use drover_config::Config;
use hyper::http::uri::Authority;

use crate::wire::cors::allows;
use crate::wire::head::RequestHead;

pub(super) struct BrowserGuard {
    /// Patterns of the node's own names.
    hosts: Vec<String>,
}

impl BrowserGuard {
    pub fn new(config: &Config, domains: &[String]) -> Self {
        let grpc = config.advertised_grpc();
        let advertised = config.s3.advertise.iter().chain([&grpc]).map(|address| address.host_and_port().0);
        let names = advertised.chain(config.admin.hosts.iter()).chain(["localhost"]);
        let mut hosts: Vec<_> = names.map(|name| name.trim_end_matches('.').to_owned()).collect();
        hosts.extend(domains.iter().flat_map(|domain| [domain.clone(), format!("*.{domain}")]));
        Self { hosts }
    }

    /// With TLS, any host counts as the node's own, because a browser has checked it against the certificate.
    pub fn is_browser(&self, head: &RequestHead, is_tls: bool) -> bool {
        let headers = &head.parts.headers;
        let is_node_js = || head.header("accept-language") == Some("*") && (is_tls || self.is_own_host(head));
        headers.contains_key("origin")
            || headers.contains_key("sec-fetch-site")
            || (headers.contains_key("accept-language") && !is_node_js())
    }

    fn is_own_host(&self, head: &RequestHead) -> bool {
        let Some(Ok(authority)) = head.header("host").map(str::parse::<Authority>) else { return false };
        let host = authority.host().trim_end_matches('.');
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || allows(&self.hosts, host)
    }
}
