//! Revocation lists from `drover-ca` and OpenSSL.

use std::sync::Arc;
use std::time::SystemTime;

use drover_ca::{Authority, valid_for};
use drover_tls::pem::Pem;
use drover_tls::{Certificates, Files, RevocationList};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{DAY, Dir, connect};

/// Defines `ca ISSUER ARGUMENT...`, with an empty database.
const OPENSSL_CA: &str = r#"
    printf '%s\n' [main] database=index default_md=default [v2] authorityKeyIdentifier=keyid \
        [part] issuingDistributionPoint=critical,onlyuser:TRUE [delta] 2.5.29.27=critical,DER:020101 >ca.cnf
    ca() { openssl ca -config ca.cnf -name main -cert $1.crt -keyfile $1.key -crldays 1 "${@:2}"; }
    : >index"#;

impl Dir {
    fn revoke(&self, name: &str) {
        self.ca().revoke(&[Files::pair_in(self.0.path(), name).0]).unwrap();
    }

    fn lists(&self) -> Vec<RevocationList> {
        RevocationList::read(&self.path("ca.crl"), &[]).unwrap()
    }
}

async fn assert_revoked(client: &Arc<Certificates>, server: &Arc<Certificates>) {
    let errors = connect(client, server).await.err().expect("a revoked certificate passed");
    assert!(errors.iter().all(|error| error.contains("has been revoked")), "{errors:?}");
}

#[tokio::test]
async fn a_revocation_closes_and_refuses_only_that_certificate_on_either_side() {
    let dir = Dir::new();
    dir.bash("mkdir old; cp ca.crt node.* old");
    let old_files = Files::in_dir(&dir.path("old"), Some("node"));
    dir.issue("node", valid_for(DAY));
    let old = Certificates::for_node(old_files.clone()).unwrap();
    let new = dir.load("node");
    let [_old_client, from_old] = connect(&old, &new).await.unwrap();
    let [to_old, _old_server] = connect(&new, &old).await.unwrap();
    let [mut to_new, mut from_new] = connect(&new, &new).await.unwrap();
    dir.ca().revoke(&[dir.path("old/node.crt")]).unwrap();
    new.refresh(SystemTime::now());
    for mut stream in [from_old, to_old] {
        assert!(stream.write_u8(2).await.unwrap_err().to_string().contains("has been revoked"));
    }
    assert_revoked(&old, &new).await;
    assert_revoked(&new, &old).await;
    to_new.write_u8(2).await.unwrap();
    assert_eq!(from_new.read_u8().await.unwrap(), 2);
    dir.bash("cp ca.crl old");
    assert!(Certificates::for_node(old_files).unwrap_err().to_string().contains("node.crt has been revoked"));
}

#[tokio::test]
async fn a_broken_file_takes_back_no_revocation_and_is_not_overwritten() {
    let dir = Dir::new();
    dir.revoke("root");
    dir.bash("cp ca.crl good");
    let node = dir.load("node");
    let root = dir.load("root");
    for (script, fault) in [
        ("head -c 99 good >ca.crl", "is incomplete"),
        (": >ca.crl", "has no revocation list"),
        ("ln -sf nowhere ca.crl", "cannot be read"),
    ] {
        dir.bash(script);
        node.refresh(SystemTime::now());
        assert!(node.summary().problems[0].to_string().contains(fault), "{script}");
        assert_revoked(&root, &node).await;
        assert!(Certificates::for_node(dir.files("node")).unwrap_err().to_string().contains(fault));
        assert!(dir.ca().revoke(&[dir.path("node.crt")]).unwrap_err().to_string().contains(fault));
    }
    dir.bash("mv good ca.crl");
    node.refresh(SystemTime::now());
    assert_eq!(node.summary().problems, []);
}

#[tokio::test]
async fn no_list_takes_back_a_revocation_and_only_an_unlisted_one_can_be_withdrawn() {
    let dir = Dir::new();
    dir.issue("ada", valid_for(DAY));
    dir.revoke("ada");
    dir.bash("cp ca.crl same_number");
    dir.revoke("ada");
    dir.bash("mv ca.crl higher_number");
    dir.revoke("root");
    let node = dir.load("node");
    let root = dir.load("root");
    let ada = dir.load("ada");
    let of_root = Vec::from_iter(node.revocations().iter().cloned());
    for script in ["rm ca.crl", "cp same_number ca.crl", "cp higher_number ca.crl"] {
        dir.bash(script);
        node.refresh(SystemTime::now());
        assert_eq!(node.summary().unlisted, of_root, "{script}");
        assert_revoked(&root, &node).await;
    }
    node.change_revocations(|all| all.clear());
    connect(&root, &node).await.unwrap();
    assert_revoked(&ada, &node).await;
}

#[test]
fn no_flipped_bit_changes_what_a_trusted_ca_has_revoked() {
    let dir = Dir::new();
    dir.revoke("root");
    let good = dir.lists().remove(0);
    let authorities = Pem::read(&dir.path("ca.crt")).unwrap().certificates().unwrap();
    for index in 0..good.der.len() {
        let mut der = good.der.clone();
        der[index] ^= 1;
        for list in RevocationList::parse_file("ca.crl".as_ref(), &der, &authorities).unwrap_or_default() {
            assert!(list.issuer != good.issuer || list.revoked == good.revoked, "{index}");
        }
    }
}

#[tokio::test]
async fn each_ca_keeps_its_list_until_it_is_retired() {
    let dir = Dir::new();
    dir.bash("cp ca.key old.key");
    dir.ca().rotate(valid_for(DAY)).unwrap();
    dir.issue("node", valid_for(DAY));
    dir.issue("ada", valid_for(DAY));
    let of_old = [dir.path("client.root.crt")];
    assert!(dir.ca().revoke(&of_old).unwrap_err().to_string().contains("issued by another CA"));
    Authority::new(dir.0.path(), Some(dir.path("old.key"))).revoke(&of_old).unwrap();
    dir.revoke("ada");
    dir.bash("mkdir host; cp ca.cr? node.* host");
    let node = Certificates::for_node(Files::in_dir(&dir.path("host"), Some("node"))).unwrap();
    let root = dir.load("root");
    let ada = dir.load("ada");
    assert_revoked(&root, &node).await;

    dir.ca().retire().unwrap();
    dir.bash("cp ca.crl host");
    node.refresh(SystemTime::now());
    assert_eq!(node.summary().unlisted.len(), 1);
    assert_revoked(&root, &node).await;
    dir.bash("cp ca.crt host");
    node.refresh(SystemTime::now());
    let summary = node.summary();
    assert!(summary.unlisted.is_empty() && summary.revocation_warnings.is_empty(), "{summary:?}");
    assert_eq!(summary.revocations_id, dir.load("node").summary().revocations_id, "a new node agrees");
    assert_revoked(&ada, &node).await;
}

#[test]
fn concurrent_and_repeated_revocations_add_up() {
    let dir = &Dir::new();
    let users = ["a", "b", "c", "d", "a"];
    users.iter().for_each(|user| dir.issue(user, valid_for(DAY)));
    std::thread::scope(|scope| {
        for user in users {
            scope.spawn(move || dir.revoke(user));
        }
    });
    let lists = dir.lists();
    assert_eq!((lists.len(), lists[0].revoked.len(), lists[0].number.clone()), (1, 4, vec![5]));
}

#[tokio::test]
async fn the_lists_of_openssl_apply_and_openssl_accepts_their_extension() {
    let dir = Dir::new();
    dir.bash("openssl req -x509 -key ca.key -subj /O=Shop/CN=CA -out ca.crt");
    dir.bash("sign node /CN=node ca FALSE; sign client.root /CN=root ca FALSE -set_serial 128");
    let revoke = format!("{OPENSSL_CA}; ca ca -gencrl >empty; ca ca -revoke client.root.crt");
    let write = |script: &str| dir.bash(&format!("{revoke}; ({script}) >ca.crl"));
    for (script, fault) in [
        ("ca ca -gencrl -crlexts delta", "use a full list"),
        ("openssl crl -in empty -badsig", "not signed by the trusted CA"),
        ("for n in 1 2; do openssl crl -in empty -outform DER; done", "has data after a list"),
    ] {
        write(script);
        assert!(Certificates::for_node(dir.files("node")).unwrap_err().to_string().contains(fault), "{script}");
    }
    for (script, warnings) in [
        ("ca ca -gencrl -crlexts v2 | openssl crl -outform DER", 0),
        ("ca ca -gencrl -crlexts part | openssl crl -text", 0),
        ("ca ca -gencrl -crl_lastupdate 200101000000Z -crl_nextupdate 200102000000Z", 1),
        ("cat empty; ca ca -gencrl", 0),
    ] {
        write(script);
        let node = Certificates::for_node(dir.files("node")).unwrap();
        assert_revoked(&dir.load("root"), &node).await;
        assert_eq!(node.summary().revocation_warnings.len(), warnings, "{script}");
    }
    dir.issue("ada", valid_for(DAY));
    dir.revoke("ada");
    dir.bash(
        "verify='openssl verify -crl_check -CAfile ca.crt -CRLfile ca.crl'; $verify node.crt
         for user in root ada; do $verify client.$user.crt 2>&1 | grep 'certificate revoked'; done",
    );
}

#[test]
fn no_list_is_written_under_a_name_that_differs_from_the_cas() {
    let dir = Dir::new();
    dir.bash("openssl req -x509 -key ca.key -subj /OU=a/OU=b/CN=CA -out ca.crt; sign node /CN=node ca FALSE");
    assert!(dir.ca().revoke(&[dir.path("node.crt")]).unwrap_err().to_string().contains("cannot be signed"));
    assert!(dir.lists().is_empty());
}

#[tokio::test]
async fn an_intermediate_can_revoke_and_be_revoked() {
    let dir = Dir::new();
    dir.bash(&format!(
        "{OPENSSL_CA}; openssl genpkey -algorithm ed25519 -out middle.key; sign middle /CN=middle ca TRUE
         sign client.root /CN=root middle FALSE -set_serial 7; cat middle.crt >>client.root.crt
         sign node /CN=node ca FALSE -set_serial 7; ca middle -revoke client.root.crt; ca middle -gencrl >ca.crl"
    ));
    let node = Certificates::for_node(dir.files("node")).expect("a serial number counts only with its issuer");
    assert!(node.summary().revocation_warnings[0].contains("unverified list of CN=middle"));
    assert_revoked(&dir.load("root"), &node).await;
    dir.bash("rm ca.crl");
    dir.ca().revoke(&[dir.path("middle.crt")]).unwrap();
    assert_revoked(&dir.load("root"), &dir.load("node")).await;
    dir.bash("cat middle.crt >>ca.crt");
    assert!(dir.load("node").summary().revocation_warnings[0].contains("revokes CN=middle"));
}
