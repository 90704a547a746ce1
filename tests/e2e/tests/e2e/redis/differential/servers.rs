//! Sends each pipeline to Drover and to both references, and collects the differences.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_resp::{Client, Reply};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::valkey::ReferenceValkey;
use futures::future::try_join_all;
use rand::RngExt;

use super::equal::equal;
use super::generate::{Command, Generator, padding};
use crate::redis::notifications::drain;
use crate::redis::{Redis, call, show};

pub struct Servers {
    /// Connections to Drover, Valkey and Redis, for each node in RESP2 and then in RESP3.
    connections: Vec<[Client; 3]>,
    current: usize,
    /// One for each server, if notifications are compared too.
    subscribers: Vec<Client>,
    /// The shortest example for each command.
    differences: BTreeMap<String, String>,
    references: [ReferenceValkey; 2],
}

impl Servers {
    pub async fn start(drover: &Redis) -> Self {
        // Blocked commands time out only at these ticks.
        let flags = ["--hz", "100"];
        let (valkey, redis) =
            tokio::try_join!(ReferenceValkey::start(&flags), ReferenceValkey::start_redis(&flags)).unwrap();
        let mut connections = Vec::new();
        for node in drover.cluster.nodes() {
            for hello in ["HELLO 2", "HELLO 3"] {
                let connect = async |address| {
                    let mut client = Client::connect(address).await.unwrap();
                    std::assert_matches!(call(&mut client, hello).await, Reply::Array(_) | Reply::Map(_));
                    client
                };
                let drover = node.redis_address();
                let valkey = valkey.address();
                let redis = redis.address();
                connections.push([connect(drover).await, connect(valkey).await, connect(redis).await]);
            }
        }
        Self {
            connections,
            current: 0,
            subscribers: Vec::new(),
            differences: BTreeMap::new(),
            references: [valkey, redis],
        }
    }

    pub async fn subscribe(&mut self, drover: &Redis) {
        for address in [drover.address(1), self.references[0].address(), self.references[1].address()] {
            let mut client = Client::connect(address).await.unwrap();
            assert_eq!(call(&mut client, "CONFIG SET notify-keyspace-events EAn").await, Reply::OK);
            call(&mut client, "PSUBSCRIBE *").await;
            self.subscribers.push(client);
        }
    }

    /// Each server's notifications since the previous call.
    async fn notifications(&mut self) -> Vec<Vec<String>> {
        let mut all = Vec::new();
        for (publisher, subscriber) in self.connections[0].iter_mut().zip(&mut self.subscribers) {
            let mut events = drain(publisher, subscriber).await;
            // A `BITFIELD` that overflows still extends its string. Only Drover reports that as a change.
            events.retain(|event| !event.ends_with(":setbit unwatched"));
            all.push(events);
        }
        all
    }

    /// The references also differ from each other, so each key's events must equal those of either.
    async fn compare_notifications(&mut self, pipeline: &[Command]) {
        let all = self.notifications().await;
        let [drover, valkey, redis] = &all[..] else { return };
        let matches = |event: &String| {
            let key = &event[event.find(' ').unwrap()..];
            let [own, rest @ ..] =
                [drover, valkey, redis].map(|all| Vec::from_iter(all.iter().filter(|one| one.ends_with(key))));
            rest.contains(&own)
        };
        if (valkey == redis && drover != valkey) || !all.iter().flatten().all(matches) {
            let [drover, valkey, redis] =
                [drover, valkey, redis].map(|all| all.join("; ").replace("__keyevent@0__:", ""));
            let line = describe(pipeline);
            let example =
                format!("{line:.900}\n  Drover: {drover:.600}\n  Valkey: {valkey:.600}\n  Redis:  {redis:.600}");
            self.differences.insert(line, example);
        }
    }

    pub async fn run(&mut self, generator: &mut Generator, pipelines: usize) {
        for _ in 0..pipelines {
            self.current = generator.rng.random_range(0..self.connections.len());
            let pipeline = generator.pipeline();
            let replies = self.send(&pipeline).await;
            let is_explained = self.compare(&replies, &pipeline);
            self.compare_notifications(&pipeline).await;
            let mut keys = BTreeSet::new();
            for command in &pipeline {
                let get_keys = [&["COMMAND".into(), "GETKEYS".into()], &command.words[..]].concat();
                keys.extend(strings(self.valkey().call(get_keys).await.unwrap()));
            }
            self.compare_values(keys, (!is_explained).then_some(&pipeline)).await;
            self.notifications().await;
        }
    }

    /// Sends commands, which semicolons separate, and compares only their replies.
    pub async fn check(&mut self, commands: &str) {
        let lines = commands.split(';').map(|line| Vec::from_iter(line.split_whitespace().map(str::as_bytes)));
        let pipeline: Vec<_> = lines.filter(|words| !words.is_empty()).map(|words| Command::new(&words)).collect();
        for part in pipeline.chunks(200) {
            let replies = self.send(part).await;
            self.compare(&replies, &[]);
        }
    }

    pub async fn finish(mut self) {
        let list = [Command::new(&[b"KEYS", b"*"])];
        let (_, keys) = self.send(&list).await.remove(0);
        self.compare_values(keys.into_iter().flat_map(strings).collect(), Some(&list)).await;
        let report: Vec<String> = self.differences.into_values().collect();
        assert!(report.is_empty(), "{} commands differ:\n\n{}", report.len(), report.join("\n\n"));
    }

    fn valkey(&mut self) -> &mut Client {
        &mut self.connections[0][1]
    }

    /// Reads the keys back after `pipeline`, and deletes them if they differ, so that a difference does not spread.
    async fn compare_values(&mut self, keys: BTreeSet<Bytes>, pipeline: Option<&[Command]>) {
        let mut reads = Vec::new();
        for key in &keys {
            reads.push(match &*show(&self.valkey().call([b"TYPE", &key[..]]).await.unwrap()) {
                "hash" => Command::new(&[b"HGETALL", key]),
                "list" => Command::new(&[b"LRANGE", key, b"0", b"-1"]),
                "set" => Command::new(&[b"SMEMBERS", key]),
                "zset" => Command::new(&[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"]),
                "stream" => Command::new(&[b"XRANGE", key, b"-", b"+"]),
                _ => Command::new(&[b"GET", key]),
            });
            reads.push(Command::new(&[b"PEXPIRETIME", key]));
        }
        let replies = self.send(&reads).await;
        if let Some(pipeline) = pipeline {
            self.compare(&replies, pipeline);
        }
        let differ =
            replies.iter().filter(|(read, [drover, rest @ ..])| rest.iter().any(|other| !equal(read, drover, other)));
        self.send(&differ.map(|(read, _)| Command::new(&[b"DEL", &read.words[1]])).collect::<Vec<_>>()).await;
    }

    /// Returns each command with its replies. The queued commands take the place of an `EXEC` that ran them.
    async fn send(&mut self, pipeline: &[Command]) -> Vec<(Command, [Reply; 3])> {
        let clients = self.connections[self.current].iter_mut();
        let sent = try_join_all(clients.map(|client| client.pipeline(pipeline.iter().map(Command::request))));
        let replies = match tokio::time::timeout(3 * TIMEOUT, sent).await {
            Ok(Ok(replies)) => replies,
            failure => panic!("{failure:?} after {}", describe(pipeline)),
        };
        let mut results = Vec::new();
        let mut queued = Vec::<&Command>::new();
        for (at, command) in pipeline.iter().enumerate() {
            match (command.name(), [0, 1, 2].map(|server| replies[server][at].clone())) {
                ("EXEC", [Reply::Array(a), Reply::Array(b), Reply::Array(c)]) if a.len() == b.len() => {
                    let replies = a.into_iter().zip(b).zip(c).map(|((a, b), c)| [a, b, c]);
                    results.extend(queued.drain(..).cloned().zip(replies));
                }
                (_, replies) => {
                    queued.extend((replies[1] == Reply::simple("QUEUED")).then_some(command));
                    results.push((command.clone(), replies));
                }
            }
        }
        results
    }

    /// Records the first reply that neither reference gave. Returns whether there was one.
    fn compare(&mut self, replies: &[(Command, [Reply; 3])], pipeline: &[Command]) -> bool {
        let wrong = replies
            .iter()
            .find(|(command, [drover, rest @ ..])| !rest.iter().any(|other| equal(command, drover, other)));
        let Some((command, replies)) = wrong else { return false };
        let [drover, valkey, redis] = replies.each_ref().map(|reply| format!("{reply:?}").replace(&padding(), "~"));
        let line = describe(std::slice::from_ref(command));
        let pipeline = describe(pipeline);
        let example = format!(
            "{line}\n  RESP{}:  {pipeline}\n  Drover: {drover:.600}\n  Valkey: {valkey:.600}\n  Redis:  {redis:.600}",
            2 + self.current % 2
        );
        if self.differences.get(command.name()).is_none_or(|known| example.len() < known.len()) {
            self.differences.insert(command.name().to_owned(), example);
        }
        true
    }
}

/// The strings of an array.
fn strings(reply: Reply) -> impl Iterator<Item = Bytes> {
    let items = if let Reply::Array(items) = reply { items } else { Vec::new() };
    items.into_iter().filter_map(|item| if let Reply::Bulk(bytes) = item { Some(bytes) } else { None })
}

fn describe(pipeline: &[Command]) -> String {
    let word = |word: &Bytes| if word.is_empty() { r#""""#.to_owned() } else { drover_types::escape(word) };
    let lines = pipeline.iter().map(|command| command.request().iter().map(word).collect::<Vec<_>>().join(" "));
    lines.collect::<Vec<_>>().join("; ").replace(&padding(), "~")
}
