//! The special rules of a resource that its schema cannot express.
//!
//! Invariant: a rule consists of data and function pointers, and never implements a verb. Must not
//! know: which kind has which rule.
//!
//! *Source*: the strategies of kube-apiserver 1.37.0.

use std::time::Duration;

use api_base::selector::FieldLabels;
use api_storage::cache::Extract;
use schema::apply::Mask;

/// The propagation policy of a deletion if neither the client nor a finalizer specifies one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultPropagation {
    /// The garbage collector deletes the dependents afterwards.
    Background,
    /// The dependents are orphaned and not deleted.
    Orphan,
    /// The garbage collector ignores these objects, so its finalizers are never set.
    Unsupported,
}

/// The changes that increment `metadata.generation`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Generation {
    /// The resource has no generation.
    Uncounted,
    /// The generation is set to 1 on creation and is never incremented.
    First,
    /// A change to the spec increments the generation.
    Spec,
    /// A change to the spec increments the generation, but the generation is unset until the first
    /// such change.
    SpecFromNone,
    /// A change to the spec or to the annotations increments the generation.
    SpecOrAnnotations,
    /// A change to anything except the metadata and the status increments the generation.
    Content,
    /// A change to anything except the metadata increments the generation.
    Everything,
    /// A change to the labels, or to anything except the metadata and the status, increments the
    /// generation.
    ContentOrLabels,
}

/// The metadata that a write to the status subresource keeps from the old object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusMetadata {
    /// A status write may change the metadata: none of it is restored from the old object.
    Free,
    /// The old labels are kept.
    KeepLabels,
    /// The old owner references and deletion timestamp are kept.
    KeepOwners,
    /// All metadata that a client can set is kept.
    KeepAll,
}

/// Whether a deletion waits for the object to be shut down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grace {
    /// Deletions have no grace period.
    None,
    /// Deletions wait for the object's node, for the grace period that the client or the object
    /// specifies.
    Pod,
}

/// The form of the selector in a kind that has a `scale` subresource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scale {
    /// `spec.selector` is a label selector.
    LabelSelector,
    /// `spec.selector` is a map of labels.
    LabelMap,
}

/// The special rules of one resource, such as its storage prefix and its update and delete
/// semantics.
#[derive(Clone, Copy, Debug)]
pub struct ResourceRule {
    /// The key prefix of the objects, below the storage root. Empty means the resource's plural
    /// name.
    pub prefix: &'static str,
    /// Whether an object without a name gets a UUID as its name.
    pub named_by_uid: bool,
    /// Whether an update may create a missing object.
    pub create_on_update: bool,
    /// Whether an update without a `resourceVersion` is accepted.
    pub unconditional_update: bool,
    /// The default propagation policy. See [`DefaultPropagation`].
    pub propagation: DefaultPropagation,
    /// The versions in which deletions orphan dependents by default, overriding `propagation`.
    pub orphan_versions: &'static [&'static str],
    /// The warning for a deletion without a propagation policy.
    pub delete_warning: Option<&'static str>,
    /// The changes that increment the generation. See [`Generation`].
    pub generation: Generation,
    /// Whether replacing an absent list or map with an empty one counts as a change. Compat: some
    /// of kube-apiserver's comparisons treat it as a change.
    pub counts_empty_parts: bool,
    /// The lists that get a default if they are missing but are rejected if they are sent empty,
    /// each as a path and an error message.
    pub non_empty_lists: &'static [(&'static str, &'static str)],
    /// Whether the first update of an object is written even if it changes nothing. Compat:
    /// kube-apiserver stores the new object without a default in its status, and the first update
    /// adds that default.
    pub writes_first_update: bool,
    /// Whether a status sent on create is kept. Otherwise the status is dropped if the resource has
    /// a status subresource.
    pub status_on_create: bool,
    /// The metadata that a status write keeps. See [`StatusMetadata`].
    pub status_metadata: StatusMetadata,
    /// Whether a deletion returns the deleted object instead of a `Status`.
    pub returns_deleted: bool,
    /// Whether deletions have a grace period. See [`Grace`].
    pub grace: Grace,
    /// Overrides of the fields that a write may own, by subresource. The empty name stands for the
    /// main resource.
    pub field_masks: &'static [(&'static str, Mask)],
    /// The lists in the status that survive an update which omits them, and that `[]` clears.
    pub clearable_status_lists: &'static [&'static str],
    /// The time after an object's last write at which the object expires.
    pub ttl: Option<Duration>,
    /// The group and version in which objects are stored. Empty means the preferred version.
    pub stored: (&'static str, &'static str),
    /// The fields that field selectors may use.
    pub fields: FieldLabels<'static>,
    /// Extracts the selectable fields other than name and namespace, and the fields that admission
    /// needs.
    pub extract: Option<Extract>,
    /// The form of the selector for the `scale` subresource. See [`Scale`].
    pub scale: Option<Scale>,
    /// Whether the objects are namespaces, which are deleted in two phases using `spec.finalizers`.
    pub is_namespace: bool,
    /// Whether deleting an object also deletes all objects that were created under it.
    pub is_parent: bool,
    /// Whether objects are stored with Go's escapes for `<`, `>` and `&`. kube-apiserver preserves
    /// the bytes of embedded JSON, and for this kind Kubernetes compares those bytes with Go's
    /// encoding.
    pub needs_go_escapes: bool,
    /// An annotation that is a field in kube-apiserver's internal type, together with its zero
    /// value. Tables and metadata-only responses are built from the internal type, so they omit the
    /// annotation.
    pub internal_annotation: Option<(&'static str, &'static str)>,
    /// A JSON pointer to the labels that are copied to an object that has no labels of its own.
    pub default_labels: Option<&'static str>,
}

impl ResourceRule {
    /// The rules of a resource without any special behaviour.
    pub const BASE: Self = Self {
        prefix: "",
        named_by_uid: false,
        create_on_update: false,
        unconditional_update: true,
        propagation: DefaultPropagation::Background,
        orphan_versions: &[],
        delete_warning: None,
        generation: Generation::Uncounted,
        counts_empty_parts: false,
        non_empty_lists: &[],
        writes_first_update: false,
        status_on_create: false,
        status_metadata: StatusMetadata::Free,
        returns_deleted: false,
        grace: Grace::None,
        field_masks: &[],
        clearable_status_lists: &[],
        ttl: None,
        stored: ("", ""),
        fields: FieldLabels::METADATA,
        extract: None,
        scale: None,
        is_namespace: false,
        is_parent: false,
        needs_go_escapes: false,
        internal_annotation: None,
        default_labels: None,
    };
}
