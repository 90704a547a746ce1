//! What an encrypted repository shows, and what a backup by hand inherits.

use super::*;
use crate::auth::tokens::encrypted_repository;

/// The flags with the recipient and with the identity.
fn keys(site: &Site) -> [String; 2] {
    let (to, from) = encrypted_repository(&site.cluster);
    [(to, "--recipient"), (from, "--identity")].map(|(line, flag)| line[line.find(flag).unwrap()..].to_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn no_file_of_an_encrypted_repository_has_a_key_and_only_a_restore_needs_the_identity() {
    let (site, target) = tokio::join!(Site::start(one_node()), Site::start(one_node()));
    let target = Site { repository: site.repository.clone(), ..target };
    let [to, from] = keys(&site);
    site.run(&["put a-secret 1", "put p-secret/k 2", "route split 1 m-secret"]).await;
    site.run(&["keyspace create app --from-prefix p-secret/", "keyspace create own", "put z-secret 3 --keyspace own"])
        .await;
    site.client.put("n-secret", vec![0; 10_000]).await.unwrap();
    for range in ["--prefix n-secret", ""] {
        let mut slow = site.command(&format!("backup create REPO {to} {range} --max-rate 1")).spawn().unwrap();
        let unfinished = async || {
            let output = site.command("backup list REPO --json").output().await.unwrap();
            let listed = serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default();
            let mut backups = listed["backups"].as_array().into_iter().flatten();
            backups.find(|backup| backup["state"] == "unfinished").cloned().ok_or(0)
        };
        let begun = eventually("the backup to begin", unfinished).await;
        slow.kill().await.unwrap();
        assert_eq!(begun["range"].is_null(), !range.is_empty());
        site.run(&[&format!("backup create REPO --resume {} {to}", text(&begun["id"]))]).await;
        site.expect(&format!("backup create REPO {to} {range}"), 0, "closed the previous chain").await;
    }
    site.expect("backup list REPO", 0, "an encrypted range").await;
    site.expect("backup prune REPO --keep-last 1", 0, "deleted the files of 4 backup(s)").await;
    site.run(&["backup verify REPO", "backup repair REPO"]).await;
    target.run(&[&format!("restore REPO {from}")]).await;
    assert_eq!(target.rows(None).await, site.rows(None).await);
    target.expect("get k --keyspace app", 0, "2").await;
    target.expect(&format!("restore REPO {from} --prefix a-secret --to-prefix t-secret"), 0, "1 rows").await;

    let grep = async |text| {
        let output = Command::new("grep").args(["-rlaF", "-e", text, &site.repository]).output().await.unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(grep("restore_begun").await.contains("catalog"), "the search sees the catalog's facts");
    assert_eq!(grep("-secret").await, "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_backup_by_hand_keeps_the_tokens_the_label_the_hold_and_every_moment() {
    let site = Site::start(one_node().with_tls()).await;
    let [to, from] = keys(&site);
    site.run(&[&format!("backup create REPO {to} --with-tokens --label prod --hold 3d")]).await;
    site.expect("backup create REPO --incremental", 4, "pass --recipient").await;
    for (flag, kind) in [("--incremental", "incremental"), ("", "full")] {
        let before = site.client.put("k", kind).await.unwrap();
        site.run(&["del k"]).await;
        let backup = site.json(&format!("backup create REPO {to} {flag}")).await;
        assert_eq!((text(&backup["kind"]), &backup["tokens"]), (kind, &Value::Bool(true)));
        let holds = site.client.holds().await.unwrap();
        let records = site.client.last_backups().await.unwrap();
        assert!(holds.holds[0].expires_at.physical().unix_ms() > holds.now.physical().unix_ms() + 71 * 3_600_000);
        assert_eq!(
            Vec::from_iter(records.iter().map(|last| (&*last.repository, &*last.id))),
            [("prod", text(&backup["id"]))]
        );
        site.run(&[&format!("restore REPO {from} --prefix k --at {before}")]).await;
        site.expect("get k", 0, kind).await;
    }
    // A schedule's hold expires soon after the schedule has stopped.
    for hold in site.client.holds().await.unwrap().holds {
        site.client.release_hold(&hold.name, "test").await.unwrap();
    }
    assert_eq!(site.json(&format!("backup create REPO {to}")).await["tokens"], true);
}
