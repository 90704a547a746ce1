//! Runs the requests of a history through a client. The keys that it sends start with `prefix`; the history omits it.

use drover_checkers::history::{ClientInfo, Completion, Recorder, Type};
use drover_checkers::isolation::Datatype;
use drover_checkers::register::{Action, Reply};
use drover_types::Error;
use serde_json::{Value, json};

use crate::{Step, UNEXPECTED_VALUE, WorkloadClient};

/// Runs a request of a [register](drover_checkers::register) history.
///
/// # Errors
/// If the client fails.
pub async fn register(client: &dyn WorkloadClient, prefix: &str, request: &Value) -> Result<Completion, Error> {
    let key = request["key"].as_str().expect("keys are strings");
    let action: Action = serde_json::from_value(request["action"].clone()).expect("the request has an action");
    let answer = client.register(format!("{prefix}{key}"), action).await?;
    let ts = if let Reply::Written { commit_ts } = answer { commit_ts } else { None };
    Ok(Completion { ts, ..Completion::ok(json!({"key": key, "action": action, "answer": answer})) })
}

/// Runs a request of a [transaction](drover_checkers::isolation) history.
///
/// # Errors
/// If the client fails.
pub async fn transaction(
    client: &dyn WorkloadClient,
    prefix: &str,
    datatype: Datatype,
    request: &Value,
) -> Result<Completion, Error> {
    let parse = |step: &Value| {
        let key = format!("{prefix}{}", step[1].as_str().expect("keys are strings"));
        // Only the request of a write has a value.
        match datatype {
            Datatype::List => (key, step[2].as_u64().map_or(Step::ReadList(Vec::new()), Step::Append)),
            Datatype::Register => (key, step[2].as_u64().map_or(Step::Read(None), Step::Write)),
        }
    };
    let mut steps: Vec<_> = request.as_array().expect("the request lists steps").iter().map(parse).collect();
    let ts = client.transact(&mut steps).await?;
    let mut completion = Completion::ok(request.clone());
    for (n, (_, step)) in steps.into_iter().enumerate() {
        match step {
            Step::Read(value) => completion.value[n][2] = value.into(),
            Step::ReadList(list) => completion.value[n][2] = list.into(),
            Step::Write(_) | Step::Append(_) => completion.ts = ts,
        }
    }
    Ok(completion)
}

/// Returns the completion of a request that failed.
pub fn failed(request: &Value, error: &Error) -> Completion {
    let kind = if error.is_unknown() { Type::Info } else { Type::Fail };
    Completion { kind, value: request.clone(), ts: None, error: Some(error.to_string()) }
}

/// Records `operation` under the name of the client's workload. Panics if it reads a malformed value.
pub(crate) async fn record(
    recorder: &Recorder,
    who: ClientInfo,
    request: &Value,
    operation: impl Future<Output = Result<Completion, Error>>,
) -> Result<Completion, Error> {
    recorder.invoke(&who, who.workload, request.clone());
    let result = operation.await;
    recorder.end(&who, who.workload, result.clone().unwrap_or_else(|error| failed(request, &error)));
    result.inspect_err(|error| assert!(!error.message.starts_with(UNEXPECTED_VALUE), "{error}"))
}
