//! The message schema that the gateway needs, built once from the service descriptors.
//!
//! Invariant: fields are kept in declaration order, which is also their order in JSON output. Must
//! not know: paths, JSON, gRPC.

use std::collections::HashMap;

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind as Described, MessageDescriptor};

/// The index of a message type in the schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MessageIndex(usize);

/// All message types that are reachable from an RPC.
#[derive(Debug, Default)]
pub(super) struct Schema {
    messages: Vec<Message>,
    indexes: HashMap<String, MessageIndex>,
}

/// The fields of a message type.
#[derive(Debug, Default)]
pub(super) struct Message {
    pub(super) fields: Vec<MessageField>,
}

/// The description of one field of a message type.
#[derive(Debug)]
pub(super) struct MessageField {
    pub(super) number: u32,
    /// The field name as written in the `.proto` file. Responses use this name.
    pub(super) name: String,
    /// The camel-case name, which requests may also use and which appears in error messages.
    pub(super) json_name: String,
    pub(super) list: bool,
    /// Whether the field distinguishes a zero value from an absent one.
    pub(super) presence: bool,
    /// The full name of the oneof that the field belongs to, if any.
    pub(super) oneof: Option<String>,
    pub(super) kind: FieldKind,
}

/// The type of a field. Only the types that etcd's API uses are covered.
#[derive(Debug, Clone)]
pub(super) enum FieldKind {
    Bool,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Text,
    Bytes,
    Enum(Vec<(i32, String)>),
    Message(MessageIndex),
}

impl FieldKind {
    /// Returns the type name used in error messages.
    pub(super) fn name(&self) -> &'static str {
        match self {
            FieldKind::Bool => "bool",
            FieldKind::Int32 => "int32",
            FieldKind::Int64 => "int64",
            FieldKind::Uint32 => "uint32",
            FieldKind::Uint64 => "uint64",
            FieldKind::Text => "string",
            FieldKind::Bytes => "bytes",
            FieldKind::Enum(_) => "enum",
            FieldKind::Message(_) => "message",
        }
    }
}

impl Message {
    /// Finds a field by its JSON name or its proto name.
    pub(super) fn field_by_name(&self, name: &str) -> Option<&MessageField> {
        let json = self.fields.iter().find(|field| field.json_name == name);
        json.or_else(|| self.fields.iter().find(|field| field.name == name))
    }
}

impl Schema {
    /// Returns the message type at `index`.
    pub(super) fn message(&self, index: MessageIndex) -> &Message {
        &self.messages[index.0]
    }

    /// Adds the request and response types of an RPC and returns their indexes, or `None` if the
    /// descriptors lack the RPC.
    pub(super) fn add_method(
        &mut self,
        pool: &DescriptorPool,
        service: &str,
        method: &str,
    ) -> Option<(MessageIndex, MessageIndex)> {
        let service = pool.get_service_by_name(service)?;
        let method = service.methods().find(|candidate| candidate.name() == method)?;
        Some((self.add(&method.input()), self.add(&method.output())))
    }

    fn add(&mut self, message: &MessageDescriptor) -> MessageIndex {
        if let Some(known) = self.indexes.get(message.full_name()) {
            return *known;
        }
        let index = MessageIndex(self.messages.len());
        self.indexes.insert(message.full_name().to_owned(), index);
        self.messages.push(Message::default());
        let fields = message.fields().filter_map(|field| self.field(&field)).collect();
        self.messages[index.0] = Message { fields };
        index
    }

    /// Converts a field descriptor. Returns `None` for a type that etcd's API does not use; a test
    /// checks that no field has such a type.
    fn field(&mut self, field: &FieldDescriptor) -> Option<MessageField> {
        let kind = match field.kind() {
            Described::Bool => FieldKind::Bool,
            Described::Int32 => FieldKind::Int32,
            Described::Int64 => FieldKind::Int64,
            Described::Uint32 => FieldKind::Uint32,
            Described::Uint64 => FieldKind::Uint64,
            Described::String => FieldKind::Text,
            Described::Bytes => FieldKind::Bytes,
            Described::Enum(values) => {
                let variant = |value: prost_reflect::EnumValueDescriptor| {
                    (value.number(), value.name().to_owned())
                };
                FieldKind::Enum(values.values().map(variant).collect())
            }
            Described::Message(message) if !message.is_map_entry() => {
                FieldKind::Message(self.add(&message))
            }
            _ => return None,
        };
        Some(MessageField {
            number: field.number(),
            name: published_name(field),
            json_name: field.json_name().to_owned(),
            list: field.is_list(),
            presence: field.supports_presence(),
            oneof: field.containing_oneof().map(|oneof| oneof.full_name().to_owned()),
            kind,
        })
    }
}

/// Returns the field's name in etcd's published `.proto` files. Where Engram renames a field to
/// read better in Rust, it declares the published name as the JSON name, which then differs from
/// the default camel-case name.
fn published_name(field: &FieldDescriptor) -> String {
    let mut parts = field.name().split('_');
    let first = parts.next().unwrap_or_default().to_owned();
    let usual = parts.fold(first, |name, word| {
        let mut letters = word.chars();
        let capital = letters.next().map(|letter| letter.to_ascii_uppercase());
        name + &capital.into_iter().collect::<String>() + letters.as_str()
    });
    if usual == field.json_name() { field.name() } else { field.json_name() }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_names_match_etcds_published_proto_files() {
        let pool = DescriptorPool::decode(services::DESCRIPTORS).expect("valid descriptors");
        let names = |message: &str| -> Vec<_> {
            let message = pool.get_message_by_name(message).expect("a message of the API");
            message.fields().map(|field| published_name(&field)).collect()
        };
        let member = ["ID", "name", "peerURLs", "clientURLs", "isLearner"];
        assert_eq!(names("etcdserverpb.Member"), member);
        assert_eq!(names("etcdserverpb.MemberAddRequest"), ["peerURLs", "isLearner"]);
        assert_eq!(names("etcdserverpb.MemberUpdateRequest"), ["ID", "peerURLs"]);
        assert_eq!(names("mvccpb.KeyValue")[1], "create_revision");
    }

    #[test]
    fn every_rpc_field_has_a_supported_type() {
        let pool = DescriptorPool::decode(services::DESCRIPTORS).expect("valid descriptors");
        let mut schema = Schema::default();
        let mut fields = 0;
        for service in pool.services() {
            for method in service.methods() {
                for message in [method.input(), method.output()] {
                    let index = schema.add(&message);
                    let known = schema.message(index).fields.len();
                    assert_eq!(known, message.fields().len(), "{}", message.full_name());
                    fields += known;
                }
            }
        }
        assert!(fields > 150, "{fields}");
    }
}
