//! Special rules of a resource that the schema cannot express.
//!
//! Invariant: a rule is data and pointers to behaviour, never a verb. Must not know: which kind has
//! which.
//!
//! *Source*: the strategies of kube-apiserver 1.37.0.

use std::time::Duration;

use schema::apply::Mask;

use crate::cache::Extract;
use crate::selector::FieldLabels;

/// Which default a deletion has when neither the client nor a finalizer says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultPropagation {
    /// Dependents are deleted by the garbage collector afterwards.
    Background,
    /// Dependents are set free.
    Orphan,
    /// The garbage collector does not look at these objects: no finalizers of its are set.
    Unsupported,
}

/// Which changes count as a new generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Generation {
    /// Not counted.
    Uncounted,
    /// 1 from the creation on.
    First,
    /// A change of the spec.
    Spec,
    /// The same, but nothing is counted before the first.
    SpecFromNone,
    /// A change of the spec or of the annotations.
    SpecOrAnnotations,
    /// A change of anything but the metadata and the status.
    Content,
    /// A change of anything but the metadata.
    Everything,
    /// A change of anything but the status and what the server fills in the metadata; labels,
    /// annotations and owners count.
    ContentOrLabels,
}

/// What a write to the status subresource keeps of the old metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusMetadata {
    /// Nothing: metadata may be changed.
    Free,
    /// The labels.
    KeepLabels,
    /// The owner references.
    KeepOwners,
    /// All that a client may set.
    KeepAll,
}

/// Whether a deletion waits for the object to be shut down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grace {
    /// They do not.
    None,
    /// They wait for the node the object is on, as long as the object or the client says.
    Pod,
}

/// Where the scale of a kind is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scale {
    /// `spec.selector` is a label selector.
    LabelSelector,
    /// `spec.selector` is a map of labels.
    LabelMap,
}

/// What is special about a resource. See the fields.
#[derive(Clone, Copy, Debug)]
pub struct ResourceRule {
    /// Where objects are kept, below the storage's root; empty for the resource's own name.
    pub prefix: &'static str,
    /// Whether an object without a name is given a uid for one.
    pub named_by_uid: bool,
    /// Whether an update may create.
    pub create_on_update: bool,
    /// Whether an update without a resourceVersion is taken.
    pub unconditional_update: bool,
    /// See [`DefaultPropagation`].
    pub propagation: DefaultPropagation,
    /// Versions whose deletions orphan by default, whatever `propagation` says.
    pub orphan_versions: &'static [&'static str],
    /// The warning for a deletion without a propagation policy.
    pub delete_warning: Option<&'static str>,
    /// See [`Generation`].
    pub generation: Generation,
    /// Whether an empty list or map that replaces none is a change. Compat: some of the real one's
    /// comparisons find that it is.
    pub counts_empty_parts: bool,
    /// Lists that get a default if they are missing and are refused if they are sent empty: the
    /// path and the message of each.
    pub non_empty_lists: &'static [(&'static str, &'static str)],
    /// Whether the first update of an object is written even if it changes nothing. Compat: the
    /// real one stores the new object without a default of its status, which that update adds.
    pub writes_first_update: bool,
    /// Whether a status given on creation is kept; else it is dropped where the resource has a
    /// status subresource.
    pub status_on_create: bool,
    /// See [`StatusMetadata`].
    pub status_metadata: StatusMetadata,
    /// Whether a deletion answers the deleted object instead of a report.
    pub returns_deleted: bool,
    /// See [`Grace`].
    pub grace: Grace,
    /// Overrides the fields that a write may own, by subresource. The empty name is the resource
    /// itself.
    pub doors: &'static [(&'static str, Mask)],
    /// How long an object lives after its last write.
    pub ttl: Option<Duration>,
    /// The group version objects are stored in; empty for the preferred one.
    pub stored: (&'static str, &'static str),
    /// Fields by which objects may be selected.
    pub fields: FieldLabels<'static>,
    /// Reads the selectable fields besides name and namespace, and those that admission looks for.
    pub extract: Option<Extract>,
    /// See [`Scale`].
    pub scale: Option<Scale>,
    /// Whether objects are namespaces: they are deleted in two phases, by `spec.finalizers`.
    pub is_namespace: bool,
    /// Whether objects are stored with Go's escapes for `<`, `>` and `&`. kube-apiserver keeps the
    /// bytes of embedded JSON, and Kubernetes compares those of this kind with Go's encoding.
    pub needs_go_escapes: bool,
    /// An annotation that the real one's internal form has as a field, and its zero value: tables
    /// and metadata alone, which are made from that form, are without it.
    pub internal_annotation: Option<(&'static str, &'static str)>,
    /// A JSON pointer to the labels that an object without labels of its own gets.
    pub default_labels: Option<&'static str>,
}

impl ResourceRule {
    /// The rule of a resource that is special in nothing.
    pub(crate) const BASE: Self = Self {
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
        doors: &[],
        ttl: None,
        stored: ("", ""),
        fields: FieldLabels::METADATA,
        extract: None,
        scale: None,
        is_namespace: false,
        needs_go_escapes: false,
        internal_annotation: None,
        default_labels: None,
    };
}
