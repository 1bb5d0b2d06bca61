//! Translates between each cluster's own member IDs and addresses and the placeholders used in
//! conversations.
//!
//! Invariant: a request contains [`MEMBER`] plus a number, which each side replaces with its own
//! member's ID; in a response, that ID is replaced with a name such as `member 0`.
//!
//! Must not know: which requests are sent.

use anyhow::Result;
use bytes::Bytes;
use prost::Message as _;
use prost_reflect::Value as Field;
use proto::etcdserverpb::{Member, MemberAddResponse};
use serde_json::Value;

use super::call::{ADDED, DiffCall, MEMBER, MEMBER_FIELDS, decode_dynamic, method};

/// The mapping between one cluster's IDs and addresses and their placeholders.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The member IDs, indexed by member number.
    pub(crate) members: Vec<u64>,
    added: Option<u64>,
    /// This cluster's addresses, each with its placeholder.
    texts: Vec<(String, String)>,
}

impl Names {
    /// Builds the mapping for members that are named `m` followed by their number.
    pub(crate) fn new(members: &[Member]) -> Self {
        let mut sorted: Vec<&Member> = members.iter().collect();
        sorted.sort_by_key(|member| &member.name);
        let mut names = Self::default();
        for (number, member) in sorted.into_iter().enumerate() {
            names.members.push(member.id);
            let urls = member.client_urls.iter().map(|url| ("client", url));
            for (kind, url) in urls.chain(member.peer_urls.iter().map(|url| ("peer", url))) {
                let address = url.trim_start_matches("http://").to_owned();
                names.texts.push((address, format!("{kind} {number}")));
            }
        }
        names
    }

    /// Returns the request with placeholders replaced by this cluster's member IDs.
    pub(crate) fn localize_request(&self, call: &DiffCall) -> Result<Bytes> {
        let Ok(method) = method(call.rpc) else { return Ok(call.request.clone()) };
        let input = method.input();
        if !MEMBER_FIELDS.iter().any(|field| input.get_field_by_name(field).is_some()) {
            return Ok(call.request.clone());
        }
        let mut message = decode_dynamic(input, &call.request)?;
        let mut changed = false;
        for field in MEMBER_FIELDS {
            let Some(Field::U64(id)) =
                message.get_field_by_name(field).map(|field| (*field).clone())
            else {
                continue;
            };
            if let Some(member_id) = self.resolve_id(id) {
                message.set_field_by_name(field, Field::U64(member_id));
                changed = true;
            }
        }
        Ok(if changed { message.encode_to_vec().into() } else { call.request.clone() })
    }

    fn resolve_id(&self, id: u64) -> Option<u64> {
        if id == ADDED {
            return self.added;
        }
        let number = usize::try_from(id.checked_sub(MEMBER)?).ok()?;
        self.members.get(number).copied()
    }

    /// Records the new member's ID from a MemberAdd response.
    pub(crate) fn record_added(&mut self, response: &Bytes) {
        let added = MemberAddResponse::decode(response.clone()).ok();
        self.added = added.and_then(|added| added.member).map(|member| member.id);
    }

    fn name(&self, id: &str) -> Option<String> {
        let id = id.parse().ok()?;
        if self.added == Some(id) {
            return Some("the added member".to_owned());
        }
        let number = self.members.iter().position(|member| *member == id)?;
        Some(format!("member {number}"))
    }

    /// Replaces all member IDs and addresses in a JSON value with placeholders.
    pub(crate) fn anonymize(&self, value: &mut Value) {
        match value {
            Value::Array(elements) => {
                elements.iter_mut().for_each(|element| self.anonymize(element))
            }
            Value::Object(fields) => {
                for (name, field) in fields.iter_mut() {
                    let id = field.as_str().filter(|_| MEMBER_FIELDS.contains(&name.as_str()));
                    match id.and_then(|id| self.name(id)) {
                        Some(name) => *field = Value::String(name),
                        None => self.anonymize(field),
                    }
                }
            }
            Value::String(text) => {
                if let Some((_, name)) = self.texts.iter().find(|(own, _)| text.contains(own)) {
                    *text = name.clone();
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::etcdserverpb::{MemberPromoteRequest, MemberRemoveRequest};

    fn names() -> Names {
        let member = |id, name: &str, port| Member {
            id,
            name: name.to_owned(),
            client_urls: vec![format!("http://127.0.0.1:{port}")],
            ..Member::default()
        };
        Names::new(&[member(77, "m1", 2), member(99, "m0", 1)])
    }

    #[test]
    fn member_ids_are_filled_into_requests_and_replaced_by_names_in_responses() {
        let names = names();
        let call = DiffCall::new(
            "etcdserverpb.Cluster/MemberRemove",
            &MemberRemoveRequest { id: MEMBER + 1 },
        );
        let own = MemberRemoveRequest::decode(names.localize_request(&call).expect("it is read"));
        assert_eq!(own.expect("a request").id, 77);
        let mut response =
            serde_json::json!({"members": [{"ID": "99", "clientURLs": ["http://127.0.0.1:1"]}]});
        names.anonymize(&mut response);
        let expected =
            serde_json::json!({"members": [{"ID": "member 0", "clientURLs": ["client 0"]}]});
        assert_eq!(response, expected);
    }

    #[test]
    fn ids_that_are_not_member_ids_are_left_unchanged() {
        let names = names();
        let call = DiffCall::new(
            "etcdserverpb.Cluster/MemberPromote",
            &MemberPromoteRequest { id: 12_345 },
        );
        assert_eq!(names.localize_request(&call).expect("it is read"), call.request);
        let mut response = serde_json::json!({"ID": "5", "lease": "77"});
        names.anonymize(&mut response);
        assert_eq!(response, serde_json::json!({"ID": "5", "lease": "77"}));
    }
}
