//! Which certificates pass, and what both sides report about the others.

use std::time::{Duration, Instant, SystemTime};

use drover_tls::pem::Pem;
use drover_tls::{Certificates, Files, Subject, Throttle, Validity};

use crate::{DAY, Dir, connect};

#[tokio::test]
async fn the_common_name_is_the_subject_and_a_client_needs_none() {
    let dir = Dir::new();
    for (name, subject) in
        [(None, None), (Some("node"), Some(Subject::Node)), (Some("root"), Some(Subject::User("root".into())))]
    {
        let client = Certificates::for_client(Files::in_dir(dir.0.path(), name)).unwrap();
        let [_, accepted] = connect(&client, &dir.load("node")).await.unwrap();
        assert_eq!(accepted.subject(), subject.as_ref());
    }
}

#[tokio::test]
async fn both_sides_name_wrong_dates_and_a_wrong_ca_on_either_side() {
    let dir = Dir::new();
    let other = Dir::new();
    let now = SystemTime::now();
    let good = dir.load("node");
    let dated = |from, to| {
        dir.issue("node", Validity::new(from, to));
        dir.load("node")
    };
    let table = [
        (dated(now - 2 * DAY, now - DAY), "expired at"),
        (dated(now + DAY, now + 2 * DAY), "is not valid until"),
        (Certificates::for_client(Files::new(dir.path("ca.crt"), other.files("node").pair)).unwrap(), "not signed by"),
    ];
    for (bad, cause) in table {
        for (client, server) in [(&good, &bad), (&bad, &good)] {
            let errors = connect(client, server).await.err().unwrap();
            assert!(errors.iter().all(|error| error.contains(cause)), "{cause}: {errors:?}");
        }
    }
}

#[tokio::test]
async fn a_user_can_neither_serve_nor_sign() {
    let dir = Dir::new();
    let node = dir.load("node");
    dir.bash(
        "sign client.root /CN=root ca FALSE; sign node /CN=node client.root FALSE; cat client.root.crt >>node.crt",
    );
    let [error, _] = connect(&node, &dir.load("root")).await.err().expect("a user passed as a server");
    assert!(error.contains(r#"its common name is "root""#), "{error}");
    assert!(connect(&dir.load("node"), &node).await.is_err());
}

#[tokio::test]
async fn intermediates_and_all_key_formats_work() {
    let dir = Dir::new();
    let root = dir.load("root");
    dir.bash("openssl genpkey -algorithm ed25519 -out middle.key; sign middle /CN=middle ca TRUE");
    for key in ["genrsa -traditional", "ecparam -genkey -name secp384r1", "genpkey -algorithm ed25519"] {
        dir.bash(&format!(
            "openssl {key} >node.key; sign node /O=Shop/CN=node middle FALSE; cat middle.crt >>node.crt"
        ));
        let node = Certificates::for_node(dir.files("node")).unwrap();
        connect(&root, &node).await.unwrap();
        connect(&node, &node).await.unwrap();
    }
    dir.bash("cp middle.crt ca.crt");
    connect(&dir.load("node"), &dir.load("node")).await.unwrap();
    assert!(connect(&root, &dir.load("node")).await.is_err(), "only the intermediate is trusted");
}

#[tokio::test]
async fn an_unusable_file_is_named_with_its_fault() {
    let table = [
        ("sign node /CN=root/CN=node ca FALSE", "node.crt is not valid: its subject needs one common name"),
        ("sign node /CN=root+CN=node ca FALSE", "but has 2"),
        ("sign node /O=node ca FALSE", "but has 0"),
        ("sign node /CN=Node ca FALSE", "ambiguous"),
        ("sign node /CN=node ca TRUE", "node.crt starts with a CA"),
        ("sign node /CN=node ca FALSE -addext extendedKeyUsage=serverAuth", "usage for client authentication"),
        ("openssl pkey -in ca.key -aes128 -passout pass:word -out node.key", "node.key has a passphrase"),
        ("openssl ecparam -genkey -name secp521r1 >node.key", "node.key has an unsupported key"),
        ("cat client.root.crt >>ca.crt", "ca.crt has a certificate that is not a CA"),
        ("rm ca.crt; mkfifo ca.crt", "ca.crt is not a regular file"),
    ];
    let checks = table.map(|(script, fault)| {
        tokio::task::spawn_blocking(move || {
            let dir = Dir::new();
            dir.bash(script);
            let error = Certificates::for_node(dir.files("node")).unwrap_err().to_string();
            assert!(error.contains(fault), "{script}: {error}");
        })
    });
    futures::future::try_join_all(checks).await.unwrap();
}

#[test]
fn a_bundle_survives_editors_but_not_truncation() {
    let one = std::fs::read_to_string(Dir::new().path("ca.crt")).unwrap();
    let count = |bytes: &[u8]| Pem::new("ca.crt".as_ref(), bytes).certificates().map(|all| all.len());
    let windows = format!("\u{feff}{}", one.replace('\n', " \r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [one.trim().as_bytes(), windows.as_bytes(), &utf16, format!("# A CA\n{one}").as_bytes()] {
        assert_eq!(count(&saved.repeat(2)), Ok(2));
    }
    for cut in 1..one.trim().len() {
        assert!(count((one.clone() + &one[..cut]).as_bytes()).is_err(), "{cut}");
    }
}

#[test]
fn the_log_gets_each_cause_once_a_minute_and_few_in_all() {
    let throttle = Throttle::default();
    let start = Instant::now();
    let allowed = |kinds: u32, seconds| {
        (0..100).filter(|n| throttle.allows((n % kinds).to_string(), start + Duration::from_secs(seconds))).count()
    };
    assert_eq!([allowed(2, 0), allowed(2, 59), allowed(100, 60)], [2, 0, 16]);
}

#[test]
fn the_expiry_warning_starts_after_an_automatic_renewal_is_due() {
    let now = SystemTime::now();
    for (age, left, warns) in [(300, 31, false), (300, 29, true), (61, 29, false), (70, 20, true)] {
        assert_eq!(Validity::new(now - age * DAY, now + left * DAY).warning(now).is_some(), warns, "{age} {left}");
    }
}
