//! Parses the checked-in facts file, which describes the types and resources of one Kubernetes
//! release.
//!
//! `cargo xtask facts` generates `facts/kubernetes` from the modules that Kubernetes
//! publishes. The file is parsed line by line. Words are separated by one space, and the start of a
//! line determines its type:
//!
//! ```text
//! # a comment
//! release 1.37.0
//! type core/v1.PodSpec io.k8s.api.core.v1 [published] [map=atomic]
//! kind apps/v1 Deployment [since=1.33] [removed=1.40] [replacement=g/v,Kind]
//! union <discriminator or -> <field>=<Value> ...
//!  <json name> <shape> <protobuf tag> [omitempty|omitzero] [required] [list=set|map|atomic]
//!      [keys=a|b] [map=atomic|granular] [patch=merge+retainKeys] [key=<merge key>]
//!      [go=<Go type>] [enum=a|b c] [default=<JSON>]
//! inline <Go name> [*]<protobuf tag>
//! end
//! resource <group version> <plural> <singular> <Kind> <cluster|namespaced> verbs=a,b
//!      [short=a,b] [categories=a,b] [hash=...] [deletion=object]
//! sub <name> <group version> <Kind> verbs=a,b
//! ```
//!
//! `kind`, `union`, fields and `inline` belong to the preceding `type`. The fields between `inline`
//! and `end` belong to a struct that Go embeds: JSON flattens them, and protobuf nests them under
//! the struct's tag (or omits them if the tag is 0). `sub` belongs to the preceding `resource`.
//! Resources are listed in discovery order. A shape is written as in Go: `*int32`, `[]string`,
//! `map[]quantity`, `[].Container` for a struct of the same package, `meta/v1.ObjectMeta` for a
//! struct of another package, and `wrapped[]string` for a list that protobuf wraps in a message.
//!
//! Invariants: a file that violates this format is rejected as a whole, with the number of the
//! invalid line. A test parses the checked-in file, so it is never rejected at run time. Must not
//! know: how the facts are used.

mod fields;
mod removed;
mod resources;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use crate::types::{ByKind, Gvk, MapType, Name, Schema, Type, TypeId, Union};

/// The checked-in facts file for Kubernetes 1.37.
pub const BUILT_IN: &str = include_str!("../facts/kubernetes");
/// The facts for API versions that occur only in storage. They use the types of the generated
/// facts.
const STORED_FACTS: &str = include_str!("../facts/stored");

impl Schema {
    /// Returns the type of a stored object, and the schema that contains the type. This includes
    /// versions that are not served; their schema is parsed on first use.
    pub fn find_stored_type(api_version: &str, kind: &str) -> Option<(&'static Schema, TypeId)> {
        static STORED: OnceLock<Schema> = OnceLock::new();
        let (group, version) = split_group_version(api_version);
        let find = |schema: &'static Schema| Some((schema, schema.kind(group, version, kind)?));
        let parse_stored = || {
            parse(&[BUILT_IN, STORED_FACTS].concat())
                .expect("the checked-in facts are parsed by a test")
        };
        find(Self::builtin()).or_else(|| find(STORED.get_or_init(parse_stored)))
    }

    /// Returns the schema of the built-in kinds of Kubernetes 1.37, parsed on first use. It
    /// includes the versions that Kubernetes has removed but Engram still serves.
    pub fn builtin() -> &'static Arc<Schema> {
        static SCHEMA: OnceLock<Arc<Schema>> = OnceLock::new();
        SCHEMA.get_or_init(|| {
            let mut schema = parse(BUILT_IN).expect("the checked-in facts are parsed by a test");
            removed::add(&mut schema);
            Arc::new(schema)
        })
    }
}

/// A syntax error in a facts file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct FactError {
    /// The line number, starting at 1.
    pub line: usize,
    reason: LineError,
}

/// The reason why a line is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum LineError {
    #[error("no {0}")]
    Missing(&'static str),
    #[error("unknown {role} {text:?}")]
    Unknown { role: &'static str, text: String },
    #[error("{0} is defined twice")]
    Duplicate(String),
    #[error("too many {0}")]
    TooMany(&'static str),
    #[error("outside a type")]
    OutsideType,
    #[error("the default value is not JSON")]
    InvalidDefault,
}

impl LineError {
    fn unknown(role: &'static str, text: &str) -> Self {
        Self::Unknown { role, text: text.to_owned() }
    }
}

/// Parses a facts file.
///
/// *Errors*: the first line that violates the format.
pub fn parse(text: &str) -> Result<Schema, FactError> {
    let mut reader = FactsReader::new(text);
    for (index, line) in text.lines().enumerate() {
        reader.line(line).map_err(|reason| FactError { line: index + 1, reason })?;
    }
    reader.end().map_err(|reason| FactError { line: text.lines().count(), reason })
}

/// Parses the facts of kinds that are added at run time. The types common to all objects are
/// predefined: the types of `meta/v1`, and `Scale`.
///
/// *Errors*: the same as for [`parse`].
pub fn parse_with_shared_types(text: &str) -> Result<Schema, FactError> {
    let shared = ["type meta/v1.", "type autoscaling/v1.Scale"];
    let mut is_shared = false;
    let mut whole = String::new();
    for line in BUILT_IN.lines() {
        if line.starts_with("type ") || line.starts_with("resource ") {
            is_shared = shared.iter().any(|name| line.starts_with(name));
        }
        if is_shared {
            whole.extend([line, "\n"]);
        }
    }
    let before = whole.lines().count();
    whole.push_str(text);
    parse(&whole).map_err(|error| FactError { line: error.line.saturating_sub(before), ..error })
}

struct FactsReader {
    schema: Schema,
    type_being_read: Option<fields::TypeReader>,
}

impl FactsReader {
    /// Creates a reader. It collects all type names first, because a shape may refer to a type that
    /// is defined later in the file.
    fn new(text: &str) -> Self {
        let names = text.lines().filter_map(|line| line.strip_prefix("type ")?.split(' ').next());
        let names = names.map(Name::from).zip((0u32..).map(TypeId));
        let by_name: HashMap<Name, TypeId> = names.collect();
        let schema = Schema {
            types: Arc::new(Vec::with_capacity(by_name.len())),
            kinds: ByKind::default(),
            by_name: Arc::new(by_name),
            deprecations: ByKind::default(),
            resources: Vec::new(),
            custom: Vec::new(),
        };
        Self { schema, type_being_read: None }
    }

    fn line(&mut self, line: &str) -> Result<(), LineError> {
        if let Some(field) = line.strip_prefix(' ') {
            let reader = self.type_being_read.as_mut().ok_or(LineError::OutsideType)?;
            return reader.field(field, &self.schema.by_name);
        }
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "#" | "release" => Ok(()),
            "type" => self.begin_type(rest),
            "kind" => self.kind(rest),
            "union" => self.current()?.union(rest),
            "inline" => self.current()?.begin_inline(rest),
            "end" => self.current()?.end_inline(),
            "resource" => {
                self.end_type()?;
                let resource = resources::resource(rest, &self.schema)?;
                self.schema.resources.push(Arc::new(resource));
                Ok(())
            }
            "sub" => {
                let resource = self
                    .schema
                    .resources
                    .last_mut()
                    .ok_or(LineError::Missing("resource before"))?;
                Arc::make_mut(resource).subresources.push(resources::subresource(rest)?);
                Ok(())
            }
            other => Err(LineError::unknown("word", other)),
        }
    }

    fn current(&mut self) -> Result<&mut fields::TypeReader, LineError> {
        self.type_being_read.as_mut().ok_or(LineError::OutsideType)
    }

    fn begin_type(&mut self, rest: &str) -> Result<(), LineError> {
        self.end_type()?;
        let mut words = rest.split(' ');
        let (name, package) =
            words.next().zip(words.next()).ok_or(LineError::Missing("name and package"))?;
        let mut read = fields::TypeReader::new(name, package)?;
        for word in words {
            match word.split_once('=') {
                None if word == "published" => read.result.published = true,
                Some(("map", value)) => read.result.map = map_type(value)?,
                _ => return Err(LineError::unknown("word", word)),
            }
        }
        self.type_being_read = Some(read);
        Ok(())
    }

    fn kind(&mut self, rest: &str) -> Result<(), LineError> {
        let mut words = rest.split(' ');
        let (group_version, kind) =
            words.next().zip(words.next()).ok_or(LineError::Missing("version and kind"))?;
        let (group, version) = split_group_version(group_version);
        let id = TypeId(
            u32::try_from(self.schema.types.len()).map_err(|_| LineError::TooMany("types"))?,
        );
        if !self.schema.kinds.add(group, version, kind, id) {
            return Err(LineError::Duplicate(format!("{group_version} {kind}")));
        }
        if let Some(deprecation) = resources::deprecation(words)? {
            self.schema.deprecations.add(group, version, kind, deprecation);
        }
        self.current()?.result.kinds.push(Gvk {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: kind.to_owned(),
        });
        Ok(())
    }

    fn end_type(&mut self) -> Result<(), LineError> {
        if let Some(read) = self.type_being_read.take() {
            Arc::make_mut(&mut self.schema.types).push(read.end()?);
        }
        Ok(())
    }

    fn end(mut self) -> Result<Schema, LineError> {
        self.end_type()?;
        // Invariant: each type's position equals the ID that was assigned to its name. A duplicate
        // type name would break this.
        let in_place = |(id, facts): (TypeId, &Type)| self.schema.named(&facts.name) == Some(id);
        if self.schema.types().all(in_place) {
            Ok(self.schema)
        } else {
            Err(LineError::Duplicate("a type".to_owned()))
        }
    }
}

/// Splits an API version into group and version: `apps/v1` → `("apps", "v1")`, `v1` → `("", "v1")`.
fn split_group_version(text: &str) -> (&str, &str) {
    text.split_once('/').unwrap_or(("", text))
}

fn map_type(word: &str) -> Result<MapType, LineError> {
    match word {
        "atomic" => Ok(MapType::Atomic),
        "granular" => Ok(MapType::Granular),
        other => Err(LineError::unknown("map type", other)),
    }
}

fn union(rest: &str) -> Result<Union, LineError> {
    let mut words = rest.split(' ');
    let discriminator = words.next().filter(|word| *word != "-").map(Name::from);
    let field = |word: &str| word.split_once('=').map(|(name, value)| (name.into(), value.into()));
    let fields: Option<Vec<_>> = words.map(field).collect();
    Ok(Union { discriminator, fields: fields.ok_or(LineError::Missing("value of a union field"))? })
}

#[cfg(test)]
mod tests;
