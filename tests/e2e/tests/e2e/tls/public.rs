//! A company's certificate on the ports, and the minimum version of TLS. The clients are OpenSSL and curl.

use std::path::Path;

use drover_ca::{Existing, Holder};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Certs, TIMEOUT};
use drover_tls::Validity;
use drover_types::NodeId;
use tokio::process::Command;

use super::{DAY, health_omits, metrics, shows};
use crate::cli::Cli;
use crate::http::token;
use crate::port::{wait_all_serving, with_all_ports};

/// No test resolves it.
const HOST: &str = "db.company.test";

/// Runs a script in `dir`, and returns whether it succeeded and what it printed. `issue NAME SUBJECT ISSUER HOST
/// [OPTION...]` makes `NAME.crt`, followed by its issuer, and `NAME.key`.
async fn bash(dir: &Path, script: &str) -> (bool, String) {
    let prelude = r#"exec 2>&1 </dev/null
        new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 90'
        issue() { $new -subj "$2" -CA $3.crt -CAkey $3.key -addext basicConstraints=CA:FALSE \
            -addext subjectAltName=DNS:$4 -keyout $1.key -out $1.crt "${@:5}"; cat $3.crt >>$1.crt; }"#;
    let output = Command::new("bash").args(["-ec", &format!("{prelude}\n{script}")]).current_dir(dir).output();
    let output = output.await.unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

async fn succeeds(dir: &Path, script: &str) -> String {
    let (succeeded, text) = bash(dir, script).await;
    assert!(succeeded, "{script}: {text}");
    text
}

/// Makes a root, an intermediate, and a certificate with the common name of a node.
async fn create_company(dir: &Path) {
    let script = "$new -subj /CN=Company -keyout company.key -out company.crt
        $new -subj /CN=Issuing -CA company.crt -CAkey company.key -keyout issuing.key -out issuing.crt
        issue public /CN=node issuing '*.company.test' -days 10";
    succeeds(dir, script).await;
}

fn public_flags(dir: &Path, name: &str) -> String {
    format!("--tls-public-cert {0}.crt --tls-public-cert-key {0}.key", dir.join(name).display())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_port_presents_the_companys_certificate_by_name_and_it_grants_nothing() {
    let cluster = with_all_ports(Cluster::builder().nodes(1).with_tls()).prepare_without_ids().unwrap();
    let node = cluster.node(NodeId(1));
    let cli = Cli::of(&cluster);
    let dir = cluster.dir();
    create_company(dir).await;
    let advertised = node.redis_address().replace("127.0.0.1", HOST);
    let flags = format!("{} --tls-min-version 1.3 --redis-advertise {advertised}", public_flags(dir, "public"));
    node.add_flags(&Vec::from_iter(flags.split(' ')));
    node.start_and_wait().await.unwrap();
    wait_all_serving(&cluster).await;
    health_omits(&cli, "cert").await;

    let own_ca = cluster.certs().ca_file().display().to_string();
    let admin = node.admin_address();
    let company = format!("-CAfile company.crt -servername {HOST} -verify_hostname {HOST}");
    let connect = |address: &str| format!("openssl s_client -brief -verify_return_error -connect {address}");
    let ports = [node.etcd_address(), node.redis_address(), node.aws_address(), node.s3_address()];
    for address in ports.iter().chain([&node.grpc_address(), &admin]) {
        let connect = connect(address);
        let script = format!(
            "{connect} {company}
            {connect} -CAfile {own_ca} -servername localhost -verify_hostname localhost
            {connect} -CAfile {own_ca} -noservername -verify_ip 127.0.0.1"
        );
        succeeds(dir, &script).await;
        let (succeeded, text) = bash(dir, &format!("{connect} {company} -tls1_2")).await;
        assert!(!succeeded && text.contains("protocol version"), "{address}: {text}");
    }
    node.wait_log("offers only versions of TLS below tls.min_version", TIMEOUT).await.unwrap();

    let curl = format!("curl -sS --noproxy '*' --cacert company.crt --connect-to ::{admin} https://{HOST}/v1/session");
    let token = token(&cluster.client().await.unwrap().with_deadline(TIMEOUT), "mona", "monitor").await;
    let session = succeeds(dir, &format!("{curl} -H 'authorization: Bearer {token}'")).await;
    assert!(session.contains(r#""user":"mona""#), "{session}");
    succeeds(dir, "issue root /CN=root issuing other.test").await;
    for holder in ["public", "root"] {
        let (succeeded, text) = bash(dir, &format!("{curl} --cert {holder}.crt --key {holder}.key")).await;
        assert!(!succeeded && !text.contains("user"), "{holder}: {text}");
    }
    node.wait_log("the client's certificate is not signed by a trusted CA", TIMEOUT).await.unwrap();
    let exported = metrics(&cluster, node).await.unwrap();
    assert!(exported.contains("drover_tls_lifetime_seconds{file=\"tls.public_cert\"} 864000\n"), "{exported}");

    succeeds(dir, "cp root.key public.key").await;
    shows(&cli, "health", 0, "public.key does not match its certificate; its last usable version is in use").await;
    succeeds(dir, &format!("{} {company}", connect(&admin))).await;
    // Public CAs may leave out the common name.
    succeeds(dir, "issue public /O=Company issuing new.company.test").await;
    shows(&cli, "health", 0, &format!("advertised address {advertised} (redis.advertise)")).await;
    succeeds(dir, &format!("{} {}", connect(&admin), company.replace(HOST, "new.company.test"))).await;
    shows(&cli, "audit", 0, "tls.public_cert is ").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_refuses_a_certificate_that_is_unusable_or_would_grant_rights_and_warns_of_others() {
    let cluster = Cluster::builder().nodes(1).with_tls().prepare_without_ids().unwrap();
    let cli = Cli::plaintext(&cluster);
    let dir = cluster.dir();
    let certs = cluster.certs().dir().display();
    create_company(dir).await;
    let script = format!(
        "issue trusted /CN=root {certs}/ca {HOST}
        issue client /CN=db issuing {HOST} -addext extendedKeyUsage=clientAuth
        issue shadowed /CN=db issuing localhost
        issue shared /CN=db issuing {HOST} -key {certs}/node.key"
    );
    succeeds(dir, &script).await;
    let now = std::time::SystemTime::now();
    let old = Certs::create(dir.join("old"));
    let past = Validity::new(now - 2 * DAY, now - DAY);
    old.authority().issue(&Holder::node(&[HOST]).unwrap(), past, Existing::Replace).unwrap();

    let check = format!("server --check --data {}", dir.join("data").display());
    let with = |name| format!("--certs-dir {certs} {}", public_flags(dir, name));
    for (flags, is_usable, message) in [
        (with("absent"), false, "absent.crt cannot be read"),
        (with("trusted"), false, "trusted.crt chains to ca.crt"),
        (with("shared"), false, "shared.key is also the key of node.crt"),
        (with("client"), false, "lacks the extended key usage serverAuth"),
        (public_flags(dir, "public"), false, "Pass --certs-dir"),
        ("--tls-public-cert public.crt".to_owned(), false, "set tls.public_cert_key"),
        ("--tls-min-version 1.1".to_owned(), false, "write 1.2 or 1.3"),
        (with("shadowed"), true, "no client gets tls.public_cert"),
        (with("old/node"), true, "tls.public_cert expired at"),
        // Peers do not accept it.
        (format!("{} --advertise {HOST}:7400", with("public")), true, ":7400 (node.grpc_advertise)"),
    ] {
        let result = cli.run(&format!("{check} {flags}")).await;
        assert!((result.code == 0) == is_usable && result.err.contains(message), "{flags}: {}", result.err);
    }
}
