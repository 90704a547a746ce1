//! The end of a token's life: warnings, extensions, and its return from a backup.

use drover_wire::proto::v1::ListAccessResponse;
use prost::Message;

use super::*;
use crate::cli::Cli;
use crate::redis::{Redis, dial, text};

const IDENTITY: &str = include_str!("../../../../../crates/tools/backup/src/format/golden/identity");

async fn serve() -> (Redis, Cli, Client) {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let cli = Cli::of(&redis.cluster);
    let root = as_user(&redis.cluster, 1, "root").await;
    (redis, cli, root)
}

/// The arguments of a backup, and the command that restores it.
pub fn encrypted_repository(cluster: &Cluster) -> (String, String) {
    let dir = cluster.dir().display();
    let recipient = IDENTITY.split_whitespace().find(|word| word.starts_with("age1"));
    std::fs::write(format!("{dir}/key"), IDENTITY).unwrap();
    let repository = format!("{dir}/backups --timeout 60s");
    (format!("{repository} --recipient {}", recipient.unwrap()), format!("restore {repository} --identity {dir}/key"))
}

async fn create_shop(root: &Client) {
    create(root, "shop", &[Grant::ReadIn, Grant::WriteIn].map(|grant| grant("redis".into(), "".into()))).await;
}

async fn log_in(redis: &Redis, token: &str) -> Option<drover_resp::Client> {
    let mut client = dial(&redis.cluster.certs().dialer(None), &redis.address(1)).await;
    (text(&mut client, &format!("AUTH shop {token}")).await == "OK").then_some(client)
}

async fn warnings(cli: &Cli) -> String {
    cli.run("health").await.out.lines().filter(|line| line.contains("token ")).collect()
}

async fn expiry_metric(redis: &Redis, id: &str) -> Option<u64> {
    let all = crate::tls::metrics(&redis.cluster, redis.cluster.node(NodeId(1))).await.unwrap();
    let series = format!(r#"drover_token_expiry_timestamp_seconds{{token="{id}",user="shop"}} "#);
    all.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

/// Makes every token a month older, and keeps its expiry.
pub(super) async fn backdate(root: &Client) {
    let mut exported = ListAccessResponse::decode(root.export_access_with_tokens().await.unwrap()).unwrap();
    for token in exported.tokens.iter_mut().flat_map(|token| &mut token.info) {
        token.created_unix_ms -= 30 * 86_400_000;
        root.revoke_token(&token.id).await.unwrap();
    }
    root.import_access_with_tokens(&exported.encode_to_vec()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_of_an_open_connection_is_announced_until_it_is_extended() {
    let (redis, cli, root) = serve().await;
    create_shop(&root).await;
    let old = root.create_token("shop", DAY).await.unwrap();
    let unused = root.create_token("shop", DAY).await.unwrap();
    backdate(&root).await;
    let short = root.create_token("shop", DAY).await.unwrap();
    let _other = log_in(&redis, &short.token).await.unwrap();
    let mut app = log_in(&redis, &old.token).await.unwrap();
    assert!(log_in(&redis, &old.token.replace(&old.id, &unused.id)).await.is_none());

    let shown = warnings(&cli).await;
    assert!(shown.contains(&format!("token {} of user shop is in use and expires in 23h", old.id)), "{shown}");
    assert_eq!(expiry_metric(&redis, &old.id).await, Some(old.expires_unix_ms / 1_000));
    for quiet in [&unused.id, &short.id] {
        assert!(!shown.contains(quiet) && expiry_metric(&redis, quiet).await.is_none(), "{shown}");
    }
    redis.cluster.node(NodeId(1)).wait_log("a token in use expires soon", TIMEOUT).await.unwrap();

    let shop = as_bearer(&redis.cluster, 1, &old.token).await.unwrap();
    let extend = format!("token extend {}", old.id);
    assert_eq!(outcome(shop.extend_token(&old.id, None).await), "PERMISSION_DENIED");
    cli.refused(&format!("{extend} --ttl 367d"), "INVALID_ARGUMENT").await;
    for (ttl, expected) in [("90d", "extended"), ("1h", "unchanged"), ("never", "extended")] {
        assert_eq!(cli.json(&format!("{extend} --ttl {ttl}")).await["outcome"], expected);
    }
    let is_far = async || expiry_metric(&redis, &old.id).await.filter(|at| *at == 7_258_118_400).ok_or("not yet");
    eventually("the new expiry", is_far).await;
    assert!(cli.text("token list").await.contains("2200-01-01"));
    assert_eq!([warnings(&cli).await, text(&mut app, "SET k v").await], ["", "OK"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_token_is_announced_while_a_client_presents_it() {
    let (redis, cli, root) = serve().await;
    create_shop(&root).await;
    let old = root.create_token("shop", Duration::from_secs(1)).await.unwrap();
    let is_exported = async || {
        log_in(&redis, &old.token).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        expiry_metric(&redis, &old.id).await.ok_or("not yet")
    };
    eventually("the metric", is_exported).await;
    cli.refused(&format!("token extend {}", old.id), "FAILED_PRECONDITION").await;

    // A successor does not show that every client has it.
    log_in(&redis, &cli.text("token create shop").await).await.unwrap();
    assert!(warnings(&cli).await.contains(&format!("token {} of user shop is in use but expired", old.id)));
    root.revoke_token(&old.id).await.unwrap();
    let is_quiet = async || expiry_metric(&redis, &old.id).await.map_or(Ok(()), Err);
    eventually("the end of the warning", is_quiet).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_logs_in_to_a_new_cluster_with_its_old_password() {
    let ((source, cli, root), (target, new_cli, new_root)) = tokio::join!(serve(), serve());
    let dir = source.cluster.dir().display();
    let (to, restore) = encrypted_repository(&source.cluster);
    create_shop(&root).await;
    for (cluster, root) in [(&source.cluster, &root), (&target.cluster, &new_root)] {
        create(root, "nightly", &[Grant::Backup, Grant::ReadIn("*".into(), "".into())]).await;
        cluster.certs().issue("nightly");
    }
    cli.refused(&format!("backup create {dir}/backups --with-tokens"), "FAILED_PRECONDITION").await;
    cli.refused(&format!("backup create {to} --with-tokens --prefix a"), "FAILED_PRECONDITION").await;
    assert_eq!(cli.json(&format!("backup create {to} --user nightly")).await["tokens"], false);
    new_cli.refused(&format!("{restore} --with-tokens"), "FAILED_PRECONDITION").await;

    let password = cli.text("token create shop --ttl never").await;
    assert_eq!(text(&mut log_in(&source, &password).await.unwrap(), "SET order paid").await, "OK");
    // More than one call imports.
    for _ in 0..drover_catalog::access::MAX_IMPORTED_TOKENS {
        root.create_token("nightly", DAY).await.unwrap();
    }
    assert_eq!(
        cli.json(&format!("backup create {to} --incremental --with-tokens --user nightly")).await["tokens"],
        true
    );

    // The user that exports tokens cannot import any, which shows before the restore begins.
    new_cli.refused(&format!("{restore} --with-tokens --user nightly"), "PERMISSION_DENIED").await;
    assert!(!cli.text(&format!("backup list {dir}/backups --json")).await.contains("unfinished"));
    assert_eq!(new_cli.run(&format!("{restore} --with-settings --prefix unused")).await.code, 0);
    assert!(log_in(&target, &password).await.is_none());
    new_root.delete_user("shop").await.unwrap();
    let restored = new_cli.run(&format!("{restore} --with-tokens")).await;
    assert!(restored.code == 0 && restored.err.contains("revoked since the backup"), "{}", restored.err);
    let reads = async || {
        let mut app = log_in(&target, &password).await.ok_or("refused")?;
        (text(&mut app, "GET order").await == "paid").then_some(()).ok_or("no order")
    };
    eventually("the restored order", reads).await;
    assert_eq!(new_root.tokens().await.unwrap(), root.tokens().await.unwrap());
}
