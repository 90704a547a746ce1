//! Several histories in one repository. `crates/tools/backup/src/tests/lineage.rs` has the other combinations.

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_site_that_is_founded_again_from_its_files_erases_nothing_and_is_followed_only_when_it_is_chosen() {
    let (site, standby, new) = tokio::join!(Site::start(one_node()), Site::start(one_node()), Site::start(one_node()));
    let [standby, new] = [standby, new].map(|other| Site { repository: site.repository.clone(), ..other });
    site.run(&["put a 1", "put b 2"]).await;
    let old = site.json("backup create REPO").await;
    let expected = site.rows(None).await;
    let mut follower = standby.follow("");
    standby.wait_applied(&site).await;

    site.cluster.kill_all().unwrap();
    std::fs::remove_dir_all(site.cluster.nodes()[0].data_dir()).unwrap();
    site.cluster.nodes()[0].set_found(true);
    site.cluster.start_all(TIMEOUT).await.unwrap();
    let site = Site::of(site.cluster).await;
    eventually("the cluster version to allow holds", async || site.client.holds().await).await;
    let mut schedule = site.command("backup schedule REPO --every 1s --full-every 1d --keep-for 1ms");
    let mut schedule = schedule.stdout(Stdio::null()).stderr(Stdio::inherit()).spawn().unwrap();
    let has_stopped = async || {
        let output = standby.command("standby status").output().await.unwrap();
        let status = String::from_utf8(output.stdout).unwrap();
        if output.status.code() == Some(1) && status.contains("stopped following") { Ok(()) } else { Err(status) }
    };
    eventually("the standby to say why it has stopped", has_stopped).await;
    standby.wait_status(1, "state          failing").await;
    assert_eq!(standby.rows(None).await, expected);
    assert_eq!(site.json("backup show REPO").await["cluster"], old["cluster"]);

    let source = format!("--source {}", text(&old["source"]));
    for (target, line) in
        [(&site, "restore REPO"), (&new, "standby follow REPO"), (&standby, "standby promote REPO --yes")]
    {
        target.expect(line, 4, &format!("{source} for 2 rows")).await;
    }
    schedule.kill().await.unwrap();
    site.run(&[&format!("restore REPO {source}"), "put c 3"]).await;
    let expected = site.rows(None).await;
    // The restored site may be a drill.
    let restored = format!("--source {}", text(&site.json("backup create REPO").await["source"]));
    for (target, line) in [(&new, "restore REPO"), (&standby, "standby promote REPO --yes")] {
        assert!(target.expect(line, 4, &source).await.contains(&restored));
    }
    follower.kill().await.unwrap();
    let _follower = standby.follow(&restored);
    let has_followed = async || (standby.rows(None).await == expected).then_some(()).ok_or(0);
    eventually("the standby to follow the restored site", has_followed).await;
    let is_content =
        async || standby.command("standby status").output().await.unwrap().status.success().then_some(()).ok_or(0);
    eventually("the standby to drop its failure", is_content).await;
    new.run(&[&format!("restore REPO {restored}")]).await;
    assert_eq!(new.rows(None).await, expected);
}
