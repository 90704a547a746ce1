//! Changes ConfigMaps in rounds, and checks every response against what it has written.

use std::collections::BTreeMap;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::server::ApiServer;

pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const EVENTS: &str = "/api/v1/namespaces/default/events";
/// Each round writes before, between and after these keys.
pub const SPLITS: [&str; 2] = ["/registry/configmaps/default/c", "/registry/configmaps/default/e"];
const LAST: &str = "last";

/// The changes of each object in order: the type of the event, and the object's text.
pub type Changes = BTreeMap<String, Vec<(String, String)>>;

#[derive(Default)]
pub struct Workload {
    rounds: usize,
    objects: BTreeMap<String, Value>,
    changes: Changes,
}

pub fn version(object: &Value) -> i64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

fn text(object: &Value) -> &str {
    object["data"]["text"].as_str().unwrap()
}

fn record(changes: &mut Changes, kind: &str, name: &str, text: &str) {
    changes.entry(name.to_owned()).or_default().push((kind.to_owned(), text.to_owned()));
}

impl Workload {
    pub async fn round(&mut self, server: &ApiServer) {
        self.rounds += 1;
        let names = ["a", "b", "c", "d", "e", "f"].map(|letter| format!("{letter}{}", self.rounds));
        for name in &names {
            self.create(server, name).await;
        }
        self.contend(server, &names[2]).await;
        self.list_while_deleting(server, &[&names[1], &names[3], &names[5]]).await;
        let event = json!({ "metadata": { "generateName": "event-" }, "involvedObject": { "namespace": "default" } });
        let reply = server.send("POST", EVENTS, Some(&event)).await;
        assert_eq!(reply.status, 201, "{reply:?}");
    }

    /// Makes the change at which [`watch`] ends, and returns all changes.
    pub async fn finish(&mut self, server: &ApiServer) -> Changes {
        self.create(server, LAST).await;
        self.changes.clone()
    }

    /// Reads all objects again, for their new resource versions.
    pub async fn reload(&mut self, server: &ApiServer) {
        for (name, object) in &mut self.objects {
            *object = server.get(&format!("{MAPS}/{name}")).await;
        }
    }

    async fn create(&mut self, server: &ApiServer, name: &str) {
        let object = json!({ "metadata": { "name": name }, "data": { "text": "" } });
        let reply = server.send("POST", MAPS, Some(&object)).await;
        let created = match reply.status {
            201 => reply.body,
            409 if reply.was_retried => server.get(&format!("{MAPS}/{name}")).await,
            _ => panic!("{reply:?}"),
        };
        assert!(self.objects.values().all(|earlier| version(earlier) < version(&created)), "{created}");
        assert_eq!(server.send("POST", MAPS, Some(&object)).await.body["reason"], "AlreadyExists");
        record(&mut self.changes, "ADDED", name, "");
        self.objects.insert(name.to_owned(), created);
    }

    /// Three writers each append a letter to an empty object. All start from the version that created it.
    pub async fn contend(&mut self, server: &ApiServer, name: &str) {
        let path = format!("{MAPS}/{name}");
        let append = async |letter: char| {
            let mut object = self.objects[name].clone();
            let mut conflicts = 0;
            while !text(&object).contains(letter) {
                object["data"]["text"] = format!("{}{letter}", text(&object)).into();
                let reply = server.send("PUT", &path, Some(&object)).await;
                if reply.status != 200 {
                    assert_eq!(reply.body["reason"], "Conflict", "{reply:?}");
                    conflicts += 1;
                    object = server.get(&path).await;
                }
            }
            (conflicts, letter)
        };
        let writers = join_all(['x', 'y', 'z'].map(append)).await;
        assert!(writers.iter().filter(|(conflicts, _)| *conflicts == 0).count() <= 1, "{writers:?}");
        let object = server.get(&path).await;
        assert_eq!(text(&object).len(), writers.len(), "an update was lost: {object}");
        for length in 1..=writers.len() {
            record(&mut self.changes, "MODIFIED", name, &text(&object)[..length]);
        }
        self.objects.insert(name.to_owned(), object);
    }

    /// The later pages must still show the objects that are deleted after the first.
    async fn list_while_deleting(&mut self, server: &ApiServer, names: &[&String]) {
        let content = |object: &Value| (object["metadata"].clone(), object["data"].clone());
        let expected: Vec<_> = self.objects.values().map(content).collect();
        let path = format!("{MAPS}?limit={}", expected.len() / 3);
        let mut page = server.get(&path).await;
        let mut listed = Vec::new();
        assert_eq!(page["metadata"]["remainingItemCount"], expected.len() - expected.len() / 3);
        for name in names {
            let reply = server.send("DELETE", &format!("{MAPS}/{name}"), None).await;
            assert!(reply.status == 200 || (reply.status == 404 && reply.was_retried), "{reply:?}");
            record(&mut self.changes, "DELETED", name, text(&self.objects.remove(*name).unwrap()));
        }
        loop {
            listed.extend(page["items"].as_array().unwrap().iter().map(content));
            let Some(token) = page["metadata"]["continue"].as_str() else { break };
            assert_eq!(page["metadata"]["remainingItemCount"], expected.len() - listed.len());
            page = server.get(&format!("{path}&continue={token}")).await;
        }
        assert_eq!(listed, expected);
    }
}

/// Returns the changes after a resource version, up to [`Workload::finish`]. Resumes a watch that ends, as an informer
/// does, but never lists again.
pub async fn watch(server: &ApiServer, mut after: i64) -> Changes {
    let mut changes = Changes::new();
    loop {
        let mut kubectl = server.kubectl(&["get", "--raw", &format!("{MAPS}?watch=1&resourceVersion={after}")]);
        let mut lines = BufReader::new(kubectl.stdout.take().unwrap()).lines();
        while let Some(line) = lines.next_line().await.unwrap() {
            let event: Value = serde_json::from_str(&line).unwrap();
            let kind = event["type"].as_str().unwrap();
            let object = &event["object"];
            if kind == "ERROR" && line.contains("no leader") {
                break;
            }
            assert!(kind != "ERROR" && version(object) > after, "after {after}: {event}");
            after = version(object);
            record(&mut changes, kind, object["metadata"]["name"].as_str().unwrap(), text(object));
            if changes.contains_key(LAST) {
                return changes;
            }
        }
    }
}
