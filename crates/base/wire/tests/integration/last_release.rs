//! The last release's messages, fields, enum values and RPCs keep their names, numbers and types. They include those of
//! every earlier release.
//!
//! To record a release, run in its `proto/`: `protoc -o release-VERSION.binpb $(find drover -name '*.proto' | sort)`.

use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

/// The fields that this release has removed. "Before upgrading" in the changelog names each.
const REMOVED: [&str; 1] = ["drover.v1.ChangesResponse.hides_revert_markers"];

/// Describes each definition of a descriptor set in one line.
fn definitions(descriptors: &[u8]) -> Vec<String> {
    let mut lines = Vec::new();
    for file in FileDescriptorSet::decode(descriptors).unwrap().file {
        let scope = format!("{} {}", file.name(), file.package());
        describe_types(&scope, &file.message_type, &file.enum_type, &mut lines);
        for service in &file.service {
            lines.extend(service.method.iter().map(|rpc| {
                let signature = (rpc.input_type(), rpc.client_streaming(), rpc.output_type(), rpc.server_streaming());
                format!("{scope}.{}/{} {signature:?}", service.name(), rpc.name())
            }));
        }
    }
    lines
}

fn describe_types(scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], lines: &mut Vec<String>) {
    for list in enums {
        lines.extend(
            list.value.iter().map(|value| format!("{scope}.{}.{} = {}", list.name(), value.name(), value.number())),
        );
    }
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        for field in &message.field {
            let oneof = field.oneof_index.map(|index| message.oneof_decl[index as usize].name());
            let shape = (field.label(), field.r#type(), field.type_name(), oneof);
            lines.push(format!("{name}.{} = {} {shape:?}", field.name(), field.number()));
        }
        describe_types(&name, &message.nested_type, &message.enum_type, lines);
        lines.push(name);
    }
}

#[test]
fn released_protobuf_definitions_are_unchanged() {
    let current = definitions(drover_wire::proto::DESCRIPTORS);
    let mut lost = definitions(include_bytes!("release-0.8.binpb"));
    assert!(!lost.is_empty());
    lost.retain(|definition| !current.contains(definition));
    lost.retain(|definition| !definition.split(' ').any(|word| REMOVED.contains(&word)));
    assert!(lost.is_empty(), "removed or changed since release 0.8: {lost:#?}");
}
