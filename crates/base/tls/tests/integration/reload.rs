//! Changing files and passing time.

use std::time::SystemTime;

use drover_ca::valid_for;
use drover_tls::{Certificates, Validity};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{DAY, Dir, connect};

#[tokio::test]
async fn a_broken_file_keeps_the_last_good_one_until_a_link_is_swapped() {
    let dir = Dir::new();
    dir.bash("mkdir old; mv ca.crt node.* old; ln -s old ..data; ln -s ..data/* .");
    let node = Certificates::for_node(dir.files("node")).unwrap();
    let root = dir.load("root");
    for (script, problems) in [("cp client.root.key node.key", 1), ("truncate -s 99 ca.crt", 2), ("rm old/*", 2)] {
        dir.bash(script);
        node.refresh(SystemTime::now());
        assert_eq!(node.summary().problems.len(), problems, "{script}");
        connect(&root, &node).await.unwrap();
    }
    let new = Dir::new();
    dir.bash(&format!("ln -sfn '{}' ..data", new.0.path().display()));
    node.refresh(SystemTime::now());
    assert_eq!(node.summary().problems, []);
    connect(&new.load("root"), &node).await.unwrap();
}

#[tokio::test]
async fn a_postdated_certificate_waits_for_its_time() {
    let dir = Dir::new();
    let now = SystemTime::now();
    let node = Certificates::for_node(dir.files("node")).unwrap();
    dir.issue("node", Validity::new(now + DAY, now + 3 * DAY));
    for (time, is_used) in [(now, false), (now + 2 * DAY, true)] {
        node.refresh(time);
        assert_eq!(node.summary().chain.unwrap().not_before > now, is_used);
    }
}

#[tokio::test]
async fn removing_a_ca_closes_only_its_connections_even_if_the_pair_is_broken() {
    let dir = Dir::new();
    dir.ca().rotate(valid_for(DAY)).unwrap();
    dir.issue("node", valid_for(DAY));
    let node = dir.load("node");
    let old = dir.load("root");
    let [_old_client, mut from_old] = connect(&old, &node).await.unwrap();
    let [mut new_client, mut from_new] = connect(&node, &node).await.unwrap();
    dir.bash("rm node.key");
    dir.ca().retire().unwrap();
    node.refresh(SystemTime::now());
    assert!(from_old.write_u8(2).await.unwrap_err().to_string().contains("not signed by a trusted CA"));
    assert!(connect(&old, &node).await.is_err());
    new_client.write_u8(2).await.unwrap();
    assert_eq!(from_new.read_u8().await.unwrap(), 2);
}

#[tokio::test]
async fn expiry_wakes_and_closes_an_idle_connection_on_either_side() {
    let dir = Dir::new();
    let sides = [dir.load("root"), dir.load("node")];
    for side in 0..2 {
        let mut ends = Vec::from(connect(&sides[0], &sides[1]).await.unwrap());
        let mut end = ends.remove(side);
        let reader = tokio::spawn(async move { end.read_u8().await });
        tokio::task::yield_now().await;
        sides[side].refresh(SystemTime::now() + 11 * DAY);
        let read = tokio::time::timeout(std::time::Duration::from_secs(60), reader).await.unwrap().unwrap();
        assert!(read.unwrap_err().to_string().contains("expired at"));
    }
}

#[tokio::test]
async fn a_trusted_ca_above_the_issuer_is_reported_for_as_long_as_it_admits_a_sibling_issuer() {
    let dir = Dir::new();
    assert_eq!(dir.load("node").summary().ca_above_issuer, None);
    dir.bash(
        "for ca in own sibling; do openssl genpkey -algorithm ed25519 -out $ca.key; sign $ca /CN=$ca ca TRUE; done
         sign node /CN=node own FALSE; cat own.crt >>node.crt
         sign client.root /CN=root sibling FALSE; cat sibling.crt >>client.root.crt; cp ca.crt company.crt",
    );
    let node = Certificates::for_node(dir.files("node")).unwrap();
    let sibling = dir.load("root");
    for (bundle, is_open) in [("company.crt", true), ("own.crt company.crt", true), ("own.crt", false)] {
        dir.bash(&format!("cat {bundle} >ca.crt"));
        node.refresh(SystemTime::now());
        assert_eq!(node.summary().ca_above_issuer.is_some(), is_open, "{bundle}");
        assert_eq!(connect(&sibling, &node).await.is_ok(), is_open, "{bundle}");
    }
}
