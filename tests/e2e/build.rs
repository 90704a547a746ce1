//! Generates a client from the protos of release 0.2.

use prost::Message;

const PROTOS: &str = "release-0.2/protos.binpb";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={PROTOS}");
    let mut descriptors = prost_types::FileDescriptorSet::decode(&std::fs::read(PROTOS)?[..])?;
    descriptors.file.retain(|file| ["drover/v1/kv.proto", "drover/v1/txn.proto"].contains(&file.name()));
    tonic_prost_build::configure().bytes(".").build_server(false).compile_fds(descriptors)?;
    Ok(())
}
