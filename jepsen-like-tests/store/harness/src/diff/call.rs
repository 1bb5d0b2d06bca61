//! A gRPC call as an RPC name and request bytes, with helpers that interpret both through the
//! protobuf descriptors.
//!
//! Must not know: how a call is sent.

use std::fmt;
use std::sync::OnceLock;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use serde_json::Value;

/// The base of placeholder member IDs. Real IDs differ between clusters, so a request uses this
/// value plus the member's number.
pub(crate) const MEMBER: u64 = 9_000_001;

/// The placeholder ID of the member that was added last.
pub(crate) const ADDED: u64 = 9_000_100;

/// The request and response fields that contain a member ID.
pub(crate) const MEMBER_FIELDS: [&str; 4] = ["ID", "memberID", "targetID", "member_id"];

/// A gRPC call that is sent to both servers.
#[derive(Clone, PartialEq)]
pub struct DiffCall {
    /// The RPC name, in the form `package.Service/Method`.
    pub rpc: &'static str,
    /// The request's bytes.
    pub request: Bytes,
}

impl fmt::Debug for DiffCall {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let formatted = method(self.rpc)
            .and_then(|method| decode_dynamic(method.input(), &self.request))
            .and_then(|message| value(&message));
        match formatted {
            Ok(value) => write!(formatter, "{} {value}", self.rpc),
            Err(error) => write!(formatter, "{} {error:#}", self.rpc),
        }
    }
}

impl DiffCall {
    pub(crate) fn new(rpc: &'static str, request: &impl Message) -> Self {
        Self { rpc, request: request.encode_to_vec().into() }
    }
}

/// Returns the descriptors of all etcd services and their messages.
pub(crate) fn pool() -> &'static DescriptorPool {
    static POOL: OnceLock<DescriptorPool> = OnceLock::new();
    POOL.get_or_init(|| {
        DescriptorPool::decode(services::DESCRIPTORS).expect("the built-in descriptors are valid")
    })
}

/// Returns the descriptor of the RPC with this name.
pub(crate) fn method(rpc: &str) -> Result<MethodDescriptor> {
    let (service, name) = rpc.split_once('/').context("an RPC's name has a slash")?;
    let service = pool().get_service_by_name(service).with_context(|| rpc.to_owned())?;
    service.methods().find(|method| method.name() == name).with_context(|| rpc.to_owned())
}

/// Returns the names of all RPCs.
pub(crate) fn rpcs() -> Vec<String> {
    let services = pool().services();
    let of = |service: prost_reflect::ServiceDescriptor| {
        let name = service.full_name().to_owned();
        service.methods().map(|method| format!("{name}/{}", method.name())).collect::<Vec<_>>()
    };
    services.flat_map(of).collect()
}

pub(crate) fn decode_dynamic(
    descriptor: MessageDescriptor,
    bytes: &[u8],
) -> Result<DynamicMessage> {
    Ok(DynamicMessage::decode(descriptor, bytes)?)
}

/// Converts a message to JSON with the field names and 64-bit number format of etcd's gateway. Zero
/// values are omitted.
pub(crate) fn value(message: &DynamicMessage) -> Result<Value> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    Ok(message.serialize_with_options(serde_json::value::Serializer, &options)?)
}

/// Parses a message from its JSON form.
pub(crate) fn read(descriptor: MessageDescriptor, value: &Value) -> Result<DynamicMessage> {
    Ok(DynamicMessage::deserialize(descriptor, value)?)
}
