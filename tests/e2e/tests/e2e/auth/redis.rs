//! Runs every Redis command with exactly the grants that it needs, and without each of them.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};

use super::*;
use crate::redis::{Redis, dial, forwarding, pipeline, text};

/// Commands, and their arguments. `$r` is a key that needs the read grant, `$w` the write grant, and `$b` both.
const DATA: &[(&str, &str)] = &[
    ("type expiretime pexpiretime ttl pttl get strlen hlen hkeys hvals hgetall hrandfield llen keys", "$r"),
    ("smembers scard srandmember zcard zrandmember xlen", "$r"),
    ("exists touch mget sinter sunion sdiff", "$r $r"),
    ("hget hmget hexists hstrlen hscan lindex lpos sismember smismember sscan", "$r 0"),
    ("zscore zmscore zrank zrevrank zscan", "$r 0"),
    ("getrange substr lrange zcount zrange zrevrange zrangebyscore zrevrangebyscore xrange xrevrange", "$r 0 1"),
    ("zlexcount zrangebylex zrevrangebylex", "$r - +"),
    ("sintercard zunion zinter zdiff zintercard", "2 $r $r"),
    ("scan", "0 MATCH $r"),
    ("object", "ENCODING $r"),
    ("memory", "USAGE $r"),
    ("xinfo", "STREAM $r"),
    ("xread", "COUNT 1 STREAMS $r $r 0 0"),
    ("persist", "$w"),
    ("del unlink", "$w $w"),
    ("expire pexpire expireat pexpireat set setnx append hdel lpush rpush lpushx rpushx sadd srem zrem", "$w 1"),
    ("xdel xsetid publish spublish", "$w 1"),
    ("setex psetex setrange hset hsetnx hmset lset lrem ltrim zadd zremrangebyrank zremrangebyscore", "$w 1 1"),
    ("mset msetnx", "$w 1 $w 1"),
    ("linsert", "$w BEFORE 1 1"),
    ("zremrangebylex", "$w - +"),
    ("xgroup", "CREATE $w g 0 MKSTREAM"),
    ("xreadgroup", "GROUP streams c STREAMS $b $b > >"),
    ("xack", "$w g 1"),
    ("xpending", "$r g"),
    ("xclaim xautoclaim", "$b g c 0 1"),
    ("xadd", "$w * f v"),
    ("xtrim", "$w MAXLEN 1"),
    ("getdel getex incr decr lpop rpop spop zpopmin zpopmax", "$b"),
    ("getset incrby decrby incrbyfloat", "$b 1"),
    ("hincrby hincrbyfloat zincrby", "$b 1 1"),
    ("set", "$b 1 GET"),
    ("zadd", "$b INCR 1 1"),
    ("copy", "$r $w"),
    ("rename renamenx rpoplpush", "$b $w"),
    ("smove", "$b $w 1"),
    ("lmove", "$b $w LEFT LEFT"),
    ("lmpop", "2 $b $b LEFT"),
    ("zmpop", "2 $b $b MIN"),
    ("blmpop", "0.01 2 $b $b LEFT"),
    ("bzmpop", "0.01 2 $b $b MIN"),
    ("sinterstore sunionstore sdiffstore", "$w $r $r"),
    ("zunionstore zinterstore zdiffstore", "$w 2 $r $r"),
    ("zrangestore", "$w $r 0 1"),
    ("bitcount sort sort_ro", "$r"),
    ("getbit bitpos", "$r 0"),
    ("bitfield bitfield_ro", "$r GET u8 0"),
    ("bitfield", "$b GET u8 0 INCRBY u8 0 1"),
    ("setbit", "$b 0 1"),
    ("bitop", "OR $w $r $r"),
    ("pfadd", "$w 1"),
    ("pfcount", "$r $r"),
    ("pfmerge", "$b $r $r"),
    ("sort", "$r STORE $w"),
];

/// Like [`DATA`], for the commands that scripts cannot call.
const DIRECT: &[(&str, &str)] = &[
    ("blpop brpop bzpopmin bzpopmax", "$b $b 0.01"),
    ("blmove", "$b $w LEFT LEFT 0.01"),
    ("brpoplpush", "$b $w 0.01"),
    ("watch subscribe psubscribe ssubscribe", "$r"),
];

/// These need a grant on the whole database, or the role for scripts.
const PRIVILEGED: &[(&str, &str)] = &[
    ("randomkey flushdb flushall", ""),
    ("keys", "*"),
    ("scan", "0"),
    ("eval eval_ro evalsha evalsha_ro", "return 0"),
    ("script", "FLUSH"),
];

/// These need only valid credentials.
const KEYLESS: &[(&str, &str)] = &[
    ("ping time info command exec discard unwatch unsubscribe punsubscribe", ""),
    ("role readonly readwrite sunsubscribe", ""),
    ("acl latency module slowlog", "HELP"),
    ("sentinel", "MYID"),
    // It also needs some read grant.
    ("dbsize", ""),
    ("echo select", "0"),
    ("client", "ID"),
    // It hides the channels that the user may not read.
    ("pubsub", "CHANNELS"),
    ("config", "GET save"),
    ("function", "FLUSH"),
    ("wait", "0 0"),
    ("multi", ""),
];

/// Runs the command that follows it, whose keys are thus undeclared.
const IN_SCRIPT: &str = "EVAL return(redis.call(unpack(ARGV))) 0";

fn lines(table: &[(&str, &str)]) -> Vec<String> {
    table.iter().flat_map(|(names, args)| names.split(' ').map(move |name| format!("{name} {args}"))).collect()
}

/// A node, and a client for `root`. The users `plain` and `scripter` may read the prefix `r`, write `w`, and do both on
/// `b`. They also have all rights in `default`.
async fn start() -> (Redis, Client) {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let root = as_user(&redis.cluster, 1, "root").await;
    let reads = ["r", "b"].map(|prefix| Grant::ReadIn("redis".into(), prefix.into()));
    let writes = ["w", "b"].map(|prefix| Grant::WriteIn("redis".into(), prefix.into()));
    create(&root, "plain", &[reads, writes, read_write("")].concat()).await;
    root.create_role("redis-scripts", &[]).await.unwrap();
    root.create_user("scripter", &["plain", "redis-scripts"]).await.unwrap();
    (redis, root)
}

async fn open(redis: &Redis, certificate: Option<&str>) -> drover_resp::Client {
    dial(&redis.cluster.certs().dialer(certificate), &redis.address(1)).await
}

/// Each form of a command in which one key lacks one grant, and then the allowed form.
fn variants(line: &str, id: usize) -> Vec<(String, bool)> {
    let fill = |line: &str| {
        ["r", "w", "b"].iter().fold(line.to_owned(), |line, p| line.replace(&format!("${p}"), &format!("{p}{id}")))
    };
    let mut variants = Vec::new();
    for (at, _) in line.match_indices('$') {
        for weaker in ["$r", "$w"].into_iter().filter(|weaker| !line[at..].starts_with(weaker)) {
            variants.push((fill(&[&line[..at], weaker, &line[at + 2..]].concat()), false));
        }
    }
    variants.push((fill(line), true));
    variants
}

#[tokio::test(flavor = "multi_thread")]
async fn every_key_of_every_command_needs_its_grants_also_in_transactions_and_scripts() {
    let (redis, _) = start().await;
    let dialer = redis.cluster.certs().dialer(Some("scripter"));
    let wrap = |line| format!("{line}; {IN_SCRIPT} {line}; MULTI; {line}; EXEC");
    let data = lines(DATA).into_iter().map(|line| (line, true));
    let all = data.chain(lines(DIRECT).into_iter().map(|line| (line, false)));
    // A denial waits for a newer policy, so the commands run side by side.
    let walks = all.enumerate().map(async |(id, (line, is_data))| {
        let mut client = dial(&dialer, &redis.address(1)).await;
        let mut wrong = Vec::new();
        for (line, is_allowed) in variants(&line, id) {
            let (commands, runs) = if is_data { (wrap(line), 3) } else { (line, 1) };
            let replies = pipeline(&mut client, &commands).await;
            if replies.matches("NOPERM").count() != if is_allowed { 0 } else { runs } {
                wrong.push(format!("{commands}: {replies}"));
            }
        }
        wrong
    });
    let wrong = stream::iter(walks).buffer_unordered(24).concat().await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let mut plain = open(&redis, Some("plain")).await;
    let mut root = redis.client(1).await;
    assert_eq!(text(&mut root, "KEYS r*").await, "[]");
    for line in lines(PRIVILEGED) {
        assert!(text(&mut plain, &line).await.starts_with("NOPERM"), "{line}");
        assert!(!text(&mut root, &line).await.starts_with("NOPERM"), "{line}");
    }
    text(&mut root, "MSET r 1 w 1 b 1 other 1").await;
    assert_eq!(text(&mut plain, "DBSIZE").await, "2");
    for line in lines(KEYLESS) {
        assert!(!text(&mut plain, &line).await.starts_with("NO"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn info_counts_the_keys_of_the_databases_that_the_user_may_read() {
    let (redis, _) = start().await;
    let mut root = redis.client(1).await;
    let pairs = Vec::from_iter((0..1500).map(|n| format!("k{n} v"))).join(" ");
    pipeline(&mut root, &format!("MSET {pairs}; HSET h {pairs}; EXPIRE h 99999; SELECT 2; SET a 1")).await;
    let poll = async || {
        let info = text(&mut root, "INFO keyspace").await;
        let lines = ["db0:keys=1501,expires=1,avg_ttl=99", "db2:keys=1,expires=0,avg_ttl=0"];
        lines.iter().all(|line| info.contains(line)).then_some(()).ok_or(info)
    };
    drover_testkit::wait::wait_until("the counts", drover_testkit::cluster::TIMEOUT, poll).await.unwrap();
    assert_eq!(text(&mut open(&redis, Some("plain")).await, "INFO keyspace").await, "# Keyspace\r\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_refuses_a_stranger() {
    let (redis, root) = start().await;
    let all = [DATA, DIRECT, PRIVILEGED, KEYLESS].map(lines).concat();
    let walked = all.iter().filter_map(|line| line.split(' ').next()).chain(["auth", "hello", "quit", "reset"]);
    let listed = text(&mut redis.client(1).await, "COMMAND LIST").await;
    assert_eq!(BTreeSet::from_iter(walked), listed.trim_matches(['[', ']']).split(", ").collect());
    let mut anonymous = open(&redis, None).await;
    for line in &all {
        assert!(text(&mut anonymous, line).await.contains("NOAUTH"), "{line}");
    }
    assert!(text(&mut open(&redis, Some("unknown")).await, "GET r").await.starts_with("NOAUTH"));

    let token = root.create_token("plain", DAY).await.unwrap();
    let mut bearer = anonymous;
    let login = format!("AUTH {}; SET b 1; MULTI; SET b 2", token.token);
    assert_eq!(pipeline(&mut bearer, &login).await, "OK; OK; OK; QUEUED");
    root.revoke_token(&token.id).await.unwrap();
    // A node that knows this token knows the earlier revocation.
    as_bearer(&redis.cluster, 1, &root.create_token("plain", DAY).await.unwrap().token).await.unwrap();
    assert_eq!(pipeline(&mut bearer, "EXEC; GET b; INFO; PING").await.matches("NOAUTH").count(), 4);
    assert_eq!(text(&mut redis.client(1).await, "GET b").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_changes_nothing_and_a_cached_row_is_no_exception() {
    let (redis, root) = start().await;
    let mut plain = open(&redis, Some("plain")).await;
    let replies = pipeline(&mut plain, &format!("HSET w large {}; HSET w f 1; HGET w f", "v".repeat(4096))).await;
    assert!(replies.starts_with("1; 1; NOPERM") && replies.contains("no read grant on the key 'w'"), "{replies}");
    for alone in ["GET w", "SET r 1"] {
        assert!(text(&mut plain, alone).await.starts_with("NOPERM"), "{alone}");
    }
    for denied in ["GET w", "EVAL return 0"] {
        let replies = pipeline(&mut plain, &format!("MULTI; SET b 1; {denied}; EXEC; GET b")).await;
        assert!(replies.contains("EXECABORT") && replies.ends_with("; nil"), "{replies}");
    }
    assert!(pipeline(&mut plain, "WATCH w; MULTI; SET b 1; EXEC").await.ends_with("QUEUED; nil"));

    assert!(pipeline(&mut plain, "SELECT 1; SET b 1").await.contains("database 1 does not exist"));
    create(&root, "everywhere", &[Grant::WriteIn("*".into(), "".into())]).await;
    assert_eq!(pipeline(&mut open(&redis, Some("everywhere")).await, "SELECT 1; SET b 1").await, "OK; OK");
    assert!(text(&mut plain, "GET b").await.contains("no read grant on the key 'b'"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_script_has_only_the_grants_of_its_user() {
    let redis = forwarding::start(Cluster::builder().with_tls()).await;
    let root = as_user(&redis.cluster, 1, "root").await;
    root.create_role("redis-scripts", &[Grant::WriteIn("redis".into(), "w".into())]).await.unwrap();
    root.create_user("scripter", &["redis-scripts"]).await.unwrap();
    let mut client = open(&redis, Some("scripter")).await;
    assert_eq!(text(&mut client, "SET w v").await, "OK");
    forwarding::make_busy(&redis, "w").await;
    let before = forwarding::forwarded(&redis.cluster, 1, "ran").await;
    for (command, expected) in [("SET w2 v", "OK"), ("GET w", "NOPERM"), ("SET other v", "NOPERM")] {
        let reply = text(&mut client, &format!("EVAL return(redis.call(unpack(ARGV))) 1 w {command}")).await;
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
    assert_eq!(forwarding::forwarded(&redis.cluster, 1, "ran").await, before + 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_patterns_of_sort_need_the_read_grant_also_when_it_is_forwarded() {
    let redis = forwarding::start(Cluster::builder().with_tls()).await;
    let grants = [Grant::ReadIn("redis".into(), "r".into()), Grant::WriteIn("redis".into(), "w".into())];
    create(&as_user(&redis.cluster, 1, "root").await, "plain", &grants).await;
    pipeline(&mut redis.client(1).await, "RPUSH r 1; MSET r1 5 w1 6; HSET wh1 f 7").await;
    let mut client = open(&redis, Some("plain")).await;
    assert_eq!(text(&mut client, "SORT r BY nosort GET # GET r*").await, "[1, 5]");
    for options in ["GET r*", "BY w*", "GET w*", "GET wh*->f", "GET absent*"] {
        forwarding::make_busy(&redis, "w").await;
        let before = forwarding::forwarded(&redis.cluster, 1, "ran").await;
        for line in [format!("SORT r {options} STORE w"), format!("SORT_RO r {options}")] {
            let reply = text(&mut client, &line).await;
            assert_eq!(reply.starts_with("NOPERM"), options != "GET r*", "{line}: {reply}");
        }
        assert_eq!(forwarding::forwarded(&redis.cluster, 1, "ran").await, before + 1);
    }
    assert_eq!(text(&mut redis.client(1).await, "LRANGE w 0 -1").await, "[5]");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalidations_name_only_readable_keys_and_stay_within_one_user() {
    let (redis, root) = start().await;
    let [writer, source] = &mut [open(&redis, Some("root")).await, open(&redis, Some("scripter")).await];
    let target = &mut open(&redis, Some("scripter")).await;
    let redirect = format!("CLIENT TRACKING ON BCAST REDIRECT {}", text(target, "CLIENT ID").await);
    assert!(text(writer, &redirect).await.ends_with("does not exist"));
    assert_eq!(text(source, &redirect).await, "OK");
    text(target, "SUBSCRIBE __redis__:invalidate").await;
    let mut next = async || crate::redis::show(&target.receive().await.unwrap());
    pipeline(writer, "MSET w1 1 secret 1; PING; SET r1 1").await;
    assert_eq!(next().await, "[message, __redis__:invalidate, [r1]]");
    root.revoke_roles("scripter", &["plain"]).await.unwrap();
    assert_eq!(next().await, "[message, __redis__:invalidate, nil]");
}
