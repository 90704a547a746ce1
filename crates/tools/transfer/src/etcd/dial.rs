//! Connects to etcd. Drover's own dialer would accept only a node's certificate.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::codegen::http::uri::Authority;
use tonic::transport::{Channel, Endpoint};

use super::member::MemberOptions;
use crate::connect::tls_config;
use crate::error::{Result, invalid, local};

/// How long to wait for the alert with which a TLS 1.3 server refuses a certificate after the handshake.
const ALERT_TIMEOUT: Duration = Duration::from_secs(2);
/// The watch is not read while the import writes. `h2` closes a connection that has more than one small unread frame
/// per 512 bytes of this window, so it is large enough that the watch's own window of 2 MiB fills first.
const CONNECTION_WINDOW_BYTES: u32 = 128 << 20;

/// A channel that connects on first use, and again after a failure.
pub fn channel(options: &MemberOptions) -> Result<Channel> {
    let address = address(&options.url, options.ca_file.is_some()).map_err(invalid)?;
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(local)?
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_local_error_reset_streams(None);
    let Some(ca) = &options.ca_file else { return Ok(endpoint.connect_lazy()) };
    let mut config = tls_config(ca, options.cert_file.as_deref().zip(options.key_file.as_deref()))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    let connector = TlsConnector::from(Arc::new(config));
    let name = ServerName::try_from(address.host().trim_matches(['[', ']']).to_owned()).map_err(local)?;
    // etcd takes the user from a certificate only if the requests have this scheme.
    let endpoint = endpoint.origin(format!("https://{address}").parse().map_err(local)?);
    Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
        let connector = connector.clone();
        let name = name.clone();
        let address = address.to_string();
        async move {
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            let mut tls = connector.connect(name, tcp).await?;
            tokio::time::timeout(ALERT_TIMEOUT, tls.fill_buf()).await.ok().transpose()?;
            Ok::<_, io::Error>(TokioIo::new(tls))
        }
    })))
}

/// The error does not quote the URL, which may contain a password.
fn address(url: &str, has_ca: bool) -> Result<Authority, &'static str> {
    let address = match (url.split_once("://"), has_ca) {
        (Some(("https", _)), false) => return Err("an https URL needs --etcd-cacert"),
        (Some(("http", _)), true) => return Err("--etcd-cacert needs an https URL"),
        (Some(("http" | "https", address)), _) => address,
        _ => url,
    };
    let address = address.trim_end_matches('/').parse::<Authority>().ok();
    address
        .filter(|address| !address.host().is_empty() && address.port().is_some() && !url.contains(['@', ',']))
        .ok_or("give the URL of one etcd member, as http://HOST:PORT or https://HOST:PORT")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_one_member_and_agrees_with_the_tls_flags() {
        for (url, has_ca) in [("http://[::1]:1/", false), ("https://[::1]:1", true), ("[::1]:1", true)] {
            assert_eq!(address(url, has_ca).unwrap(), "[::1]:1");
        }
        for url in ["", "a", ":1", "https://a:1", "unix://a:1", "http://a:1/v3", "a:1,b:1", "http://root:secret@a:1"] {
            assert!(address(url, false).is_err(), "{url}");
        }
        assert!(address("http://a:1", true).is_err());
    }
}
