//! Compiles `proto/` in pure Rust, so that no `protoc` is needed.

mod default_methods;

/// The messages that the HTTP API and `drover --json` print as they are, each with its name in `/openapi.json`.
const JSON_MESSAGES: [(&str, &str); 9] = [
    ("AuditEvent", "AuditEvent"),
    ("BlockedAction", "Blocked"),
    ("Explanation", "Explanation"),
    ("MoveRefusal", "Refusal"),
    ("ObjectAttribute", "ObjectAttribute"),
    ("PlannedAction", "Action"),
    ("Quota", "Quota"),
    ("SlowPhase", "SlowPhase"),
    ("UnansweredNode", "UnansweredNode"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read the variable at run time, because several checkouts may share a target directory.
    let root = std::path::PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../../../proto");
    println!("cargo:rerun-if-changed={}", root.display());
    let files = [
        "drover/v1/kv.proto",
        "drover/v1/activity.proto",
        "drover/v1/auth.proto",
        "drover/v1/balance.proto",
        "drover/v1/cluster.proto",
        "drover/v1/compat.proto",
        "drover/v1/diagnostics.proto",
        "drover/v1/distribution.proto",
        "drover/v1/feed.proto",
        "drover/v1/history.proto",
        "drover/v1/ingestion.proto",
        "drover/v1/init.proto",
        "drover/v1/internal.proto",
        "drover/v1/keyspaces.proto",
        "drover/v1/statistics.proto",
        "drover/v1/merge.proto",
        "drover/v1/objects.proto",
        "drover/v1/transactions.proto",
        "drover/v1/txn.proto",
        "drover/v1/watch.proto",
        "drover/storage/v1/raft.proto",
        "drover/storage/v1/access.proto",
        "drover/storage/v1/atomic.proto",
        "drover/storage/v1/catalog.proto",
        "drover/storage/v1/command.proto",
        "drover/storage/v1/hold.proto",
        "drover/storage/v1/keyspace.proto",
        "drover/storage/v1/lineage.proto",
        "drover/storage/v1/placement.proto",
        "drover/storage/v1/state.proto",
    ];
    let descriptors = protox::compile(files, [&root])?;
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), prost::Message::encode_to_vec(&descriptors))?;
    let mut builder = tonic_prost_build::configure().bytes(".");
    for (message, schema) in JSON_MESSAGES {
        let derive = format!("derive(serde::Serialize, utoipa::ToSchema), schema(as = {schema})");
        builder = builder
            .type_attribute(format!(".drover.v1.{message}"), format!(r#"#[cfg_attr(feature = "json", {derive})]"#));
    }
    builder.compile_fds(descriptors)?;
    Ok(default_methods::add(&out.join("drover.v1.rs"))?)
}
