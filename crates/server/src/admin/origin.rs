//! Decides where requests may come from. Does no I/O.
//!
//! A browser lends its place in the network and its client certificate to every page that it shows. The `Origin` and
//! `Sec-Fetch-Site` checks stop pages of other origins. The `Host` check stops a page that points its own name at this
//! node (DNS rebinding), which is impossible for an IP address.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use drover_config::Config;

use crate::tls::ConnectionInfo;

/// Where requests for the API and the console may come from.
#[derive(Debug, Default)]
pub(crate) struct OriginPolicy {
    allow_remote: bool,
    allow_remote_keys: bool,
    hosts: Vec<String>,
}

impl OriginPolicy {
    pub fn new(config: &Config) -> Self {
        let advertised = [config.advertised_admin(), config.advertised_grpc()];
        let advertised = advertised.iter().map(|address| address.host_and_port().0.to_owned());
        let hosts = advertised.chain(config.admin.hosts.iter().map(str::to_owned)).collect();
        Self { allow_remote: config.admin.allow_remote, allow_remote_keys: config.admin.allow_remote_keys, hosts }
    }

    /// Checks the caller's address and the `Host` header. `certified` are the names in the node's certificate.
    pub fn check(&self, info: &ConnectionInfo, headers: &HeaderMap, certified: &[String]) -> Result<(), &'static str> {
        if !(info.enforces || self.allow_remote || info.is_loopback()) {
            return Err("this node does not authenticate callers, so it serves the API and the console only on \
                        loopback: require TLS, set admin.allow_remote, or use an SSH tunnel if node.admin_listen \
                        includes loopback");
        }
        let authority = authority(headers).ok_or("the request needs exactly one valid Host header")?;
        let host = authority.host().trim_end_matches('.');
        let mut names = self.hosts.iter().chain(certified).map(String::as_str).chain(["localhost"]);
        match host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || names.any(|name| covers(name, host)) {
            true => Ok(()),
            false => Err("this node does not know the name in the Host header: add it to admin.hosts"),
        }
    }

    /// Without authentication, keys are only for callers on this machine, unless `admin.allow_remote_keys` is set. A
    /// proxy that publishes the console must not publish the data, so the request must also be addressed to loopback.
    pub fn check_may_reach_keys(&self, info: &ConnectionInfo, headers: &HeaderMap) -> Result<(), &'static str> {
        let names_loopback = authority(headers).is_some_and(|authority| {
            let host = authority.host().trim_matches(['[', ']']);
            host.parse::<IpAddr>().map_or_else(|_| covers(host, "localhost"), |address| address.is_loopback())
        });
        let is_forwarded = ["forwarded", "x-forwarded-for", "x-real-ip"].iter().any(|name| headers.contains_key(*name));
        match info.enforces || ((info.is_loopback() || self.allow_remote_keys) && names_loopback && !is_forwarded) {
            true => Ok(()),
            false => Err("this node does not authenticate callers, so it serves keys only at 127.0.0.1 or localhost, \
                          and not through a proxy: require TLS, or use an SSH tunnel; for a container's published \
                          port, see admin.allow_remote_keys"),
        }
    }
}

/// Refuses a request that a page of another origin has caused.
pub(crate) fn check_same_origin(info: &ConnectionInfo, headers: &HeaderMap) -> Result<(), &'static str> {
    let is_own = |origin: &[u8]| {
        // A proxy may add TLS in front of a plaintext node, but a plaintext page must not use a TLS connection.
        let rest = origin.strip_prefix(b"https://").or(origin.strip_prefix(b"http://").filter(|_| !info.is_tls));
        rest.zip(headers.get(header::HOST)).is_some_and(|(rest, host)| rest.eq_ignore_ascii_case(host.as_bytes()))
    };
    let is_same = headers.get_all(header::ORIGIN).iter().all(|origin| is_own(origin.as_bytes()))
        && headers.get_all("sec-fetch-site").iter().all(|site| site == "same-origin" || site == "none");
    if is_same { Ok(()) } else { Err("cross-origin requests are refused") }
}

fn authority(headers: &HeaderMap) -> Option<Authority> {
    let mut hosts = headers.get_all(header::HOST).iter();
    let host = hosts.next().filter(|_| hosts.next().is_none())?.as_bytes();
    Authority::try_from(host).ok().filter(|_| !host.contains(&b'@'))
}

/// A wildcard stands for one label, as in a certificate.
fn covers(name: &str, host: &str) -> bool {
    let name = name.trim_end_matches('.');
    match name.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => host.eq_ignore_ascii_case(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(remote: &str, is_tls: bool, enforces: bool) -> ConnectionInfo {
        ConnectionInfo { remote: remote.parse().ok(), is_tls, subject: None, enforces }
    }

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_remote_caller_needs_authentication_or_the_setting() {
        let claims = headers(&[("host", "localhost"), ("x-forwarded-for", "127.0.0.1")]);
        for (info, allow_remote, passes) in [
            (from("127.0.0.1:1", false, false), false, true),
            (from("[::1]:1", false, false), false, true),
            (from("192.0.2.1:1", false, false), false, false),
            (from("192.0.2.1:1", true, false), false, false),
            (from("192.0.2.1:1", false, false), true, true),
            (from("192.0.2.1:1", true, true), false, true),
        ] {
            let policy = OriginPolicy { allow_remote, ..OriginPolicy::default() };
            assert_eq!(policy.check(&info, &claims, &[]).is_ok(), passes, "{info:?} {allow_remote}");
        }
    }

    #[test]
    fn keys_need_authentication_or_a_direct_request_to_loopback() {
        for (remote, sent, passes) in [
            ("127.0.0.1:1", &[("host", "localhost:7401")][..], true),
            ("[::1]:1", &[("host", "[::1]:7401")], true),
            ("192.0.2.1:1", &[("host", "localhost")], false),
            ("127.0.0.1:1", &[("host", "192.0.2.1")], false),
            ("127.0.0.1:1", &[("host", "db.example")], false),
            ("127.0.0.1:1", &[("host", "localhost"), ("x-forwarded-for", "192.0.2.1")], false),
        ] {
            let policy = OriginPolicy { allow_remote: true, ..OriginPolicy::default() };
            let check = |enforces| policy.check_may_reach_keys(&from(remote, true, enforces), &headers(sent)).is_ok();
            assert_eq!([check(false), check(true)], [passes, true], "{remote} {sent:?}");
        }
    }

    #[test]
    fn a_host_is_an_address_or_a_known_name() {
        let policy = OriginPolicy { hosts: vec!["db.example".to_owned()], ..OriginPolicy::default() };
        let info = from("127.0.0.1:1", true, true);
        let certified = ["*.pods.example".to_owned()];
        let passes = |pairs: &[(&str, &str)]| policy.check(&info, &headers(pairs), &certified).is_ok();
        for good in ["localhost:7401", "192.0.2.1", "[::1]:7401", "DB.example.:80", "a.pods.example"] {
            assert!(passes(&[("host", good)]), "{good}");
        }
        for bad in ["", "localhost.example", "127.0.0.1.example", "x@localhost", "pods.example", "a.b.pods.example"] {
            assert!(!passes(&[("host", bad)]), "{bad}");
        }
        assert!(!passes(&[]) && !passes(&[("host", "localhost"), ("host", "other.example")]));
    }

    #[test]
    fn another_port_or_a_plaintext_page_is_another_origin() {
        for (header, is_tls, passes) in [
            (("origin", "http://localhost:7401"), false, true),
            (("origin", "https://localhost:7401"), true, true),
            (("origin", "http://localhost:7401"), true, false),
            (("origin", "http://localhost:8080"), false, false),
            (("origin", "null"), false, false),
            (("sec-fetch-site", "none"), false, true),
            (("sec-fetch-site", "same-site"), false, false),
        ] {
            let headers = headers(&[("host", "localhost:7401"), header]);
            assert_eq!(check_same_origin(&from("127.0.0.1:1", is_tls, false), &headers).is_ok(), passes, "{header:?}");
        }
    }
}
