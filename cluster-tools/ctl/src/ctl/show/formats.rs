//! Converts a response to the machine-readable output formats: a document, fields and protobuf.
//!
//! Compat: the fields match etcdctl's where it has them. Where etcdctl rejects the format or prints
//! only the header, the whole response is printed.

use prost::Message as _;
use proto::etcdserverpb as pb;

use super::fields::Fields;
use super::{Doc, MapBuilder, json};

/// A response that can be printed in the machine-readable output formats.
pub(crate) trait PrintableResponse: Sized {
    /// Returns the document for `-o json` and `-o yaml`. With `hex`, member IDs are hexadecimal.
    fn document(self, hex: bool) -> Doc;

    /// Appends the lines for `-o fields`.
    fn fields(self, fields: &mut Fields, hex: bool) {
        fields.document("", &self.document(hex));
    }

    /// Returns the encoding for `-o protobuf`, or `None` if the value is not an etcd message.
    fn protobuf(self) -> Option<Vec<u8>> {
        None
    }
}

/// Makes a closure that builds an Engram-specific document printable like a response.
impl<F: FnOnce() -> Doc> PrintableResponse for F {
    fn document(self, _: bool) -> Doc {
        self()
    }
}

/// Makes an etcd message printable, given an expression for its document and one that appends its
/// fields.
macro_rules! printable {
    ($($message:ident, $self:ident, $hex:ident => $document:expr,
        $fields:ident => $put:expr;)*) => {
        $(impl PrintableResponse for &pb::$message {
            fn document($self, $hex: bool) -> Doc {
                $document
            }

            fn fields($self, $fields: &mut Fields, _: bool) {
                $put;
            }

            fn protobuf(self) -> Option<Vec<u8>> {
                Some(self.encode_to_vec())
            }
        })*
    };
}

/// Makes responses printable that consist only of a header.
macro_rules! header_only {
    ($($message:ident),*) => {
        printable!($($message, self, _hex => json::with_header(self.header.as_ref()).into(),
            fields => fields.header(self.header.as_ref());)*);
    };
}

/// Makes responses printable that contain a list of members.
macro_rules! members {
    ($($message:ident, $self:ident => $added:expr;)*) => {
        printable!($($message, $self, hex =>
            json::members($self.header.as_ref(), $added, &$self.members, hex),
            fields => put_members(fields, $self.header.as_ref(), &$self.members);)*);
    };
}

fn put_members(fields: &mut Fields, header: Option<&pb::ResponseHeader>, members: &[pb::Member]) {
    fields.header(header);
    members.iter().for_each(|member| fields.member(member));
}

header_only!(
    LeaseRevokeResponse,
    CompactionResponse,
    MoveLeaderResponse,
    AuthEnableResponse,
    AuthDisableResponse,
    AuthUserAddResponse,
    AuthUserDeleteResponse,
    AuthUserChangePasswordResponse,
    AuthUserGrantRoleResponse,
    AuthUserRevokeRoleResponse,
    AuthRoleAddResponse,
    AuthRoleDeleteResponse,
    AuthRoleGrantPermissionResponse,
    AuthRoleRevokePermissionResponse
);

members! {
    MemberListResponse, self => None;
    MemberAddResponse, self => self.member.as_ref();
    MemberRemoveResponse, self => None;
    MemberUpdateResponse, self => None;
    MemberPromoteResponse, self => None;
}

printable! {
    RangeResponse, self, _hex => json::range(self), fields => fields.range(self);
    PutResponse, self, _hex => json::put(self), fields => fields.put(self);
    DeleteRangeResponse, self, _hex => json::delete(self), fields => fields.delete(self);
    TxnResponse, self, _hex => json::txn(self), fields => fields.txn(self);
    WatchResponse, self, _hex => json::watch(self), fields => fields.watch(self);
    AlarmResponse, self, _hex => json::alarms(self.header.as_ref(), &self.alarms),
        fields => alarms(fields, self);
    DowngradeResponse, self, _hex => json::with_header(self.header.as_ref())
        .with_nonempty("version", self.version.as_str()).into(),
        fields => {
            fields.header(self.header.as_ref());
            fields.quoted("Version", &self.version);
        };
    AuthStatusResponse, self, _hex => json::with_header(self.header.as_ref())
        .with_nonempty("enabled", self.enabled)
        .with_nonempty("authRevision", self.auth_revision).into(),
        fields => {
            fields.header(self.header.as_ref());
            fields.value("Enabled", self.enabled);
            fields.value("AuthRevision", self.auth_revision);
        };
    AuthUserGetResponse, self, _hex => json::with_header(self.header.as_ref())
        .with_nonempty("roles", self.roles.as_slice()).into(),
        fields => put_names(fields, self.header.as_ref(), "Roles", &self.roles);
    AuthUserListResponse, self, _hex => json::with_header(self.header.as_ref())
        .with_nonempty("users", self.users.as_slice()).into(),
        fields => put_names(fields, self.header.as_ref(), "Users", &self.users);
    AuthRoleListResponse, self, _hex => json::with_header(self.header.as_ref())
        .with_nonempty("roles", self.roles.as_slice()).into(),
        fields => put_names(fields, self.header.as_ref(), "Roles", &self.roles);
    AuthRoleGetResponse, self, _hex => json::permissions(self.header.as_ref(), &self.perm),
        fields => permissions(fields, self);
    LeaseGrantResponse, self, _hex => json::header_fields(self.header.as_ref())
        .with("ID", self.id).with("TTL", self.ttl).with("Error", self.error.as_str()).into(),
        fields => lease(fields, self.header.as_ref(), self.id, self.ttl);
    LeaseKeepAliveResponse, self, _hex => json::header_fields(self.header.as_ref())
        .with("ID", self.id).with("TTL", self.ttl).into(),
        fields => lease(fields, self.header.as_ref(), self.id, self.ttl);
    LeaseTimeToLiveResponse, self, _hex => json::time_to_live(self),
        fields => time_to_live(fields, self);
    LeaseLeasesResponse, self, _hex => json::header_fields(self.header.as_ref())
        .with("leases", Doc::list(&self.leases, |one| MapBuilder::new().with("id", one.id).into()))
        .into(),
        fields => {
            fields.header(self.header.as_ref());
            self.leases.iter().for_each(|one| fields.lease("ID", one.id));
        };
}

fn put_names(fields: &mut Fields, header: Option<&pb::ResponseHeader>, name: &str, all: &[String]) {
    fields.header(header);
    fields.all_quoted(name, all);
}

fn lease(fields: &mut Fields, header: Option<&pb::ResponseHeader>, id: i64, ttl: i64) {
    fields.header(header);
    fields.lease("ID", id);
    fields.value("TTL", ttl);
}

fn time_to_live(fields: &mut Fields, response: &pb::LeaseTimeToLiveResponse) {
    lease(fields, response.header.as_ref(), response.id, response.ttl);
    fields.value("GrantedTTL", response.granted_ttl);
    response.keys.iter().for_each(|key| fields.quoted("Key", key));
}

fn alarms(fields: &mut Fields, response: &pb::AlarmResponse) {
    fields.header(response.header.as_ref());
    for alarm in &response.alarms {
        fields.id("MemberID", alarm.member_id);
        let kind = pb::AlarmType::try_from(alarm.alarm).map_or("?", |kind| kind.as_str_name());
        fields.value("AlarmType", kind);
        fields.end();
    }
}

fn permissions(fields: &mut Fields, response: &pb::AuthRoleGetResponse) {
    fields.header(response.header.as_ref());
    for permission in &response.perm {
        let kind = proto::authpb::permission::Type::try_from(permission.perm_type);
        // Compat: etcdctl prints an extra space before the permission type.
        let kind = kind.map_or("?", |kind| kind.as_str_name());
        fields.value("PermType", format_args!(" {kind}"));
        fields.quoted("Key", &permission.key);
        fields.quoted("RangeEnd", &permission.range_end);
    }
}
