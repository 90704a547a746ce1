//! Runs the `queue` workload. A completion's `elements` are those that it popped, or that remain, oldest first.

use drover_checkers::history::Completion;
use drover_client::Error;
use drover_resp::Reply;

use super::connection::{number, numbers};
use super::{RedisClient, element};
use crate::workload::Request;

pub async fn queue(client: &RedisClient, Request { f, value }: &Request) -> Result<Completion, Error> {
    let mut node = client.connect().await?;
    let mut completion = Completion::ok(value.clone());
    let key = value["key"].as_str().expect("keys are strings");
    let elements = match *f {
        "push" => {
            let pushed = element(value["element"].as_u64().expect("a push has an element"));
            return node.call(&["RPUSH", key, &pushed]).await.map(|_| completion);
        }
        "pop" if value["blocks"] == true => match &node.call(&["BLPOP", key, "0.3"]).await? {
            Reply::Array(pair) if pair.len() == 2 => Vec::from_iter(number(&pair[1])?),
            reply => Vec::from_iter(number(reply)?),
        },
        "pop" => Vec::from_iter(number(&node.call(&["LPOP", key]).await?)?),
        _ => numbers(&node.read(&["LRANGE", key, "0", "-1"]).await?)?,
    };
    completion.value["elements"] = elements.into();
    Ok(completion)
}
