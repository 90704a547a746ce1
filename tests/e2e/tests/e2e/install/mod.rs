//! The packages of `scripts/package` and the files in `deploy/`, read as they ship and run as plain processes.

mod alerts;
mod application_alerts;
mod chart;
mod compose;
mod image;
mod kubernetes;
mod manual;
mod monitoring;
mod packages;
mod readme;
mod sandbox;
mod standby_clients;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use drover_testkit::cluster::drover_binary;
use serde::Deserialize;
use serde_json::Value;

fn in_checkout(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.as_ref().display()))
}

fn output(command: &mut Command) -> Output {
    command.output().unwrap_or_else(|error| panic!("{command:?}: {error}; run scripts/setup --tests"))
}

/// Returns the standard output, or a description of the failure.
fn try_run(command: &mut Command) -> Result<String, String> {
    let Output { status, stdout, stderr } = output(command);
    let out = String::from_utf8_lossy(&stdout);
    let err = String::from_utf8_lossy(&stderr);
    if status.success() { Ok(out.into_owned()) } else { Err(format!("{command:?}: {status}\n{out}{err}")) }
}

fn run(command: &mut Command) -> String {
    try_run(command).unwrap_or_else(|error| panic!("{error}"))
}

/// Packages the binary under test in one format.
fn package(format: &str, out: &Path) -> PathBuf {
    let mut command = Command::new(in_checkout("scripts/package"));
    command.args([format, "--fast", "--binary"]).arg(drover_binary().unwrap()).arg("--out").arg(out);
    run(&mut command).trim().into()
}

/// The documents of a YAML file in the checkout.
fn yaml(path: &str) -> Vec<Value> {
    documents(&read(in_checkout(path)))
}

fn documents(text: &str) -> Vec<Value> {
    let parse = |document| {
        let mut value = serde_norway::Value::deserialize(document).unwrap();
        value.apply_merge().unwrap();
        serde_json::to_value(value).unwrap()
    };
    serde_norway::Deserializer::from_str(text).map(parse).collect()
}

/// The items of a list that may be absent.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn strings(list: &Value) -> Vec<String> {
    items(list).map(|item| text(item).to_owned()).collect()
}
