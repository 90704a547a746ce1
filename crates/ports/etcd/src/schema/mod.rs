//! The fields of etcd's messages, for code that handles all of them alike: the gateway, and the limits in `measure`.

mod measure;

use std::fmt::Display;
use std::sync::LazyLock;

use drover_etcdtypes::DESCRIPTORS;
pub(crate) use drover_kit::socket::protobuf::{Encoded, MAX_DEPTH, next_field};
use drover_kit::socket::protobuf::{Shape, Shapes};
pub(crate) use measure::MAX_ELEMENTS;
use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tonic::Code;

use crate::{Error, Result};

static SHAPES: LazyLock<Shapes> = LazyLock::new(|| Shapes::new(&[DESCRIPTORS]));
static SCHEMAS: LazyLock<Vec<Schema>> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(DESCRIPTORS).expect("the build encodes the descriptors").file;
    let messages: Vec<_> = files.iter().flat_map(|file| &file.message_type).collect();
    let nested = messages.iter().flat_map(|message| &message.enum_type);
    let enums: Vec<_> = files.iter().flat_map(|file| &file.enum_type).chain(nested).collect();
    let schema = |package: &str, message: &DescriptorProto| Schema {
        name: message.name().to_owned(),
        fields: message.field.iter().map(|field| Field::new(field, &messages, &enums)).collect(),
        shape: SHAPES.get(&format!(".{package}.{}", message.name())).expect("both come from the same descriptors"),
    };
    files.iter().flat_map(|file| file.message_type.iter().map(|message| schema(file.package(), message))).collect()
});

/// A type of message.
pub(crate) struct Schema {
    name: String,
    pub fields: Vec<Field>,
    shape: Shape<'static>,
}

pub(crate) struct Field {
    pub name: String,
    pub camel_case_name: String,
    pub number: u32,
    pub kind: Kind,
    pub is_repeated: bool,
    pub oneof: Option<i32>,
}

/// The types that etcd's fields have.
pub(crate) enum Kind {
    Bool,
    Int64,
    Uint64,
    Enum(Vec<(String, i32)>),
    Bytes,
    String,
    Message(SchemaId),
}

/// Refers to a schema, which may contain itself.
pub(crate) struct SchemaId(usize);

impl SchemaId {
    pub fn get(&self) -> &'static Schema {
        &SCHEMAS[self.0]
    }
}

impl Schema {
    /// The schema of a message. Its name is unique even without the package.
    pub fn named(name: &str) -> &'static Self {
        SCHEMAS.iter().find(|schema| schema.name == name).expect("the name is that of a generated message")
    }

    pub fn field(&self, number: u32) -> Option<&Field> {
        self.fields.iter().find(|field| field.number == number)
    }
}

impl Field {
    fn new(field: &FieldDescriptorProto, messages: &[&DescriptorProto], enums: &[&EnumDescriptorProto]) -> Self {
        let is_its_type = |name: &str| field.type_name().rsplit('.').next() == Some(name);
        let kind = match field.r#type() {
            Type::Bool => Some(Kind::Bool),
            Type::Int64 => Some(Kind::Int64),
            Type::Uint64 => Some(Kind::Uint64),
            Type::Bytes => Some(Kind::Bytes),
            Type::String => Some(Kind::String),
            Type::Message => messages.iter().position(|one| is_its_type(one.name())).map(SchemaId).map(Kind::Message),
            Type::Enum => enums.iter().find(|one| is_its_type(one.name())).map(|one| {
                Kind::Enum(one.value.iter().map(|value| (value.name().to_owned(), value.number())).collect())
            }),
            _ => None,
        };
        Self {
            name: field.name().to_owned(),
            camel_case_name: field.json_name().to_owned(),
            number: field.number().unsigned_abs(),
            kind: kind.expect("etcd's messages use no other type"),
            is_repeated: field.label() == Label::Repeated,
            oneof: field.oneof_index,
        }
    }
}

/// Decodes a request. It copies the keys, so that a cache or a watch never keeps a whole message in memory.
pub(crate) fn decode<M: Message + Default>(message: &[u8]) -> Result<M> {
    M::decode(message).map_err(malformed)
}

/// etcd's error for a gRPC message that is not a request.
pub(crate) fn malformed(cause: impl Display) -> Error {
    Error::new(Code::Internal, format!("grpc: error unmarshalling request: {cause}"))
}
