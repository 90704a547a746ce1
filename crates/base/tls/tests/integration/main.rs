//! Handshakes over loopback, with files from `drover-ca` and OpenSSL.

#![allow(clippy::unwrap_used)]

mod handshakes;
mod reload;
mod revocation;

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use drover_ca::{Authority, Existing, Holder, valid_for};
use drover_tls::{Certificates, Dialer, Files, Protocol, Stream, Validity};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const DAY: Duration = Duration::from_secs(86_400);

/// A certificate directory with a CA, a node and `root`.
struct Dir(TempDir);

impl Dir {
    fn new() -> Self {
        let dir = Self(tempfile::tempdir().unwrap());
        dir.ca().create(valid_for(100 * DAY)).unwrap();
        dir.issue("node", valid_for(10 * DAY));
        dir.issue("root", valid_for(10 * DAY));
        dir
    }

    fn ca(&self) -> Authority {
        Authority::new(self.0.path(), None)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn issue(&self, name: &str, validity: Validity) {
        let holder = if name == "node" { Holder::node(&["127.0.0.1"]) } else { Holder::user(name) };
        self.ca().issue(&holder.unwrap(), validity, Existing::Replace).unwrap();
    }

    fn files(&self, name: &str) -> Files {
        Files::in_dir(self.0.path(), Some(name))
    }

    /// Loads a pair without the checks that a node applies to its own.
    fn load(&self, name: &str) -> Arc<Certificates> {
        Certificates::for_client(self.files(name)).unwrap()
    }

    /// Runs a script in which `sign NAME SUBJECT ISSUER IS_CA` makes `NAME.crt` for the existing `NAME.key`.
    fn bash(&self, script: &str) {
        let sign = r#"sign() { openssl req -x509 -key $1.key -out $1.crt -subj "$2" -CA $3.crt -CAkey $3.key \
            -addext basicConstraints=CA:$4 -addext subjectAltName=IP:127.0.0.1 "${@:5}"; }"#;
        let output = Command::new("bash").args(["-ec", &format!("{sign}\n{script}")]).current_dir(&self.0).output();
        assert!(output.as_ref().unwrap().status.success(), "{script}: {output:?}");
    }
}

/// Returns the client's end and the server's, or the errors of both.
async fn connect(client: &Arc<Certificates>, server: &Arc<Certificates>) -> Result<[Stream; 2], [String; 2]> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let dialer = Dialer::new(Arc::clone(client));
    let accept = async {
        let mut stream = server.accept(listener.accept().await?.0, Protocol::Grpc).await?;
        stream.write_u8(1).await?;
        Ok(stream)
    };
    match tokio::join!(dialer.open(&address, Protocol::Grpc), accept) {
        (Ok(mut dialed), Ok(accepted)) => {
            assert_eq!(dialed.read_u8().await.unwrap(), 1);
            Ok([dialed, accepted])
        }
        (dialed, accepted) => Err([dialed, accepted].map(|end| end.err().expect("both ends fail").to_string())),
    }
}
