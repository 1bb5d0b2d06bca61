//! Loads YAML parser events into a value tree the way `sigs.k8s.io/yaml` does.
//!
//! Invariants: the value of an alias is counted against the limits before it is copied, and so is
//! every value that is kept for an anchor. Loading recurses no deeper than `depth_max`.
//!
//! The loader reads events from the parser instead of deserializing, because warnings
//! name the line of a duplicate key, merge keys count as duplicates, and plain scalars must get the
//! types that go-yaml gives them.

use std::borrow::Cow;
use std::collections::HashMap;

use granit_parser::{Event, Options, Parser, ScalarStyle, StrInput, Tag};
use serde_json::Map;
use values::quote::quoted;

use super::yaml_errors;
use super::yaml_scalar::{self, ScalarKind};
use super::{DecodeError, DecodedDocument, Limits, too_many_objects};
use crate::Value;
use crate::size::memory_bytes;

/// The maximum memory for the values of all anchors, in bytes.
const KEPT_BYTES_MAX: usize = 32 << 20;

/// Reads the first document of a stream.
pub(super) fn read(bytes: &[u8], limits: Limits) -> Result<DecodedDocument, DecodeError> {
    let text = decode_text(bytes)?;
    let text = text.as_ref();
    let mut options = Options::default();
    options.emit_anchor_events = true;
    options.emit_unresolved_aliases = true;
    options.block_scalar_eof_without_line_feed = true;
    options.flow_nesting_limit = limits.depth_max;
    options.block_nesting_limit = limits.depth_max;
    let mut loader = Loader {
        parser: Parser::new_from_str_with_options(text, options),
        text,
        limits,
        depth: 0,
        nodes: 0,
        alias_nodes: 0,
        objects: 0,
        kept_nodes: 0,
        kept_bytes: 0,
        text_bytes: 0,
        anchors: HashMap::new(),
        names: HashMap::new(),
        duplicates: Vec::new(),
        second_object_line: None,
    };
    let (event, line) = loader.next()?;
    let value = loader.node(event, line)?;
    Ok(DecodedDocument {
        value,
        duplicates: loader.duplicates,
        second_object_line: loader.second_object_line,
    })
}

/// Decodes the text as UTF-16 or UTF-8, according to its byte order mark, and drops the mark.
fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => Cow::Owned(utf_16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => Cow::Owned(utf_16(rest, u16::from_be_bytes)?),
        [0xef, 0xbb, 0xbf, rest @ ..] => Cow::Borrowed(utf_8(rest)?),
        all => Cow::Borrowed(utf_8(all)?),
    };
    let allowed = |c: char| {
        matches!(c, '\t' | '\n' | '\r' | ' '..='~' | '\u{85}' | '\u{a0}'..='\u{d7ff}')
            || matches!(c, '\u{e000}'..='\u{fffd}' | '\u{10000}'..='\u{10ffff}')
    };
    if text.chars().all(allowed) {
        return Ok(text);
    }
    Err(failure("control characters are not allowed"))
}

fn utf_8(bytes: &[u8]) -> Result<&str, DecodeError> {
    str::from_utf8(bytes).map_err(|error| {
        failure(match (error.error_len(), bytes.get(error.valid_up_to())) {
            (None, _) => "incomplete UTF-8 octet sequence",
            (_, Some(0xc2..=0xf4)) => "invalid trailing UTF-8 octet",
            _ => "invalid leading UTF-8 octet",
        })
    })
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, DecodeError> {
    let (pairs, rest) = bytes.as_chunks();
    let text: Result<String, _> =
        char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect();
    let text = text.map_err(|error| {
        failure(match error.unpaired_surrogate() {
            0xdc00.. => "unexpected low surrogate area",
            _ => "expected low surrogate area",
        })
    })?;
    if rest.is_empty() { Ok(text) } else { Err(failure("incomplete UTF-16 character")) }
}

/// Builds an error in go-yaml's format.
fn failure(text: impl std::fmt::Display) -> DecodeError {
    DecodeError::Yaml(format!("yaml: {text}"))
}

fn excessive_aliasing() -> DecodeError {
    failure("document contains excessive aliasing")
}

struct Loader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    text: &'a str,
    limits: Limits,
    depth: usize,
    /// The number of values loaded so far, including the values expanded from aliases.
    nodes: usize,
    alias_nodes: usize,
    objects: usize,
    kept_nodes: usize,
    kept_bytes: usize,
    text_bytes: usize,
    anchors: HashMap<usize, Anchor>,
    names: HashMap<usize, String>,
    duplicates: Vec<String>,
    second_object_line: Option<usize>,
}

/// An anchored value, and the cost of each alias to it.
struct Anchor {
    value: Value,
    nodes: usize,
    objects: usize,
    text_bytes: usize,
    depth: usize,
}

impl<'a> Loader<'a> {
    /// Returns the next event that is part of the document, with its line number.
    fn next(&mut self) -> Result<(Event<'a>, usize), DecodeError> {
        while let Some(found) = self.parser.next_event() {
            let (event, span) =
                found.map_err(|error| failure(yaml_errors::error_message(&error, self.text)))?;
            match event {
                Event::Anchor { anchor_id, name, .. } => {
                    self.names.insert(anchor_id, name.into_owned());
                }
                Event::StreamStart { .. } | Event::DocumentStart { .. } => {}
                event => return Ok((event, span.start.line())),
            }
        }
        Ok((Event::stream_end(), 0))
    }

    fn node(&mut self, event: Event<'a>, line: usize) -> Result<Value, DecodeError> {
        let (nodes, objects, text_bytes) = (self.nodes, self.objects, self.text_bytes);
        self.count(1, 0)?;
        let (value, anchor) = match event {
            Event::Alias { anchor_id, .. } => return self.alias(anchor_id),
            Event::UnresolvedAlias { name, .. } => {
                return Err(failure(format_args!("unknown anchor '{name}' referenced")));
            }
            Event::Scalar { value: text, style, anchor_id, tag, .. } => {
                self.count(0, text.len())?;
                (scalar(&text, style, tag.as_deref())?, anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => {
                (self.nested(line, Self::sequence)?, anchor_id)
            }
            Event::MappingStart { anchor_id, .. } => (self.nested(line, Self::mapping)?, anchor_id),
            _ => (Value::Null, 0),
        };
        if anchor != 0 {
            // A nested anchor's value is stored again in each enclosing anchor, so count the memory
            // of every copy.
            self.kept_bytes += memory_bytes(&value);
            self.kept_nodes += self.nodes - nodes;
            if self.kept_bytes > KEPT_BYTES_MAX || self.kept_nodes > self.limits.nodes_max {
                return Err(excessive_aliasing());
            }
            let kept = Anchor {
                value: value.clone(),
                nodes: self.nodes - nodes,
                objects: self.objects - objects,
                text_bytes: self.text_bytes - text_bytes,
                depth: depth(&value),
            };
            self.anchors.insert(anchor, kept);
        }
        Ok(value)
    }

    fn nested(
        &mut self,
        line: usize,
        load: fn(&mut Self) -> Result<Value, DecodeError>,
    ) -> Result<Value, DecodeError> {
        let depth_max = self.limits.depth_max;
        if self.depth >= depth_max {
            return Err(failure(yaml_errors::too_deep(line, depth_max)));
        }
        self.depth += 1;
        let value = load(self)?;
        self.depth -= 1;
        Ok(value)
    }

    fn sequence(&mut self) -> Result<Value, DecodeError> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd { .. } | Event::StreamEnd { .. }, _) => {
                    return Ok(Value::Array(items));
                }
                (event, line) => {
                    let item = self.node(event, line)?;
                    self.count_objects(usize::from(item.as_object().is_some_and(Map::is_empty)))?;
                    items.push(item);
                }
            }
        }
    }

    fn mapping(&mut self) -> Result<Value, DecodeError> {
        let mut object = Map::new();
        loop {
            let (event, line) = match self.next()? {
                (Event::MappingEnd { .. } | Event::StreamEnd { .. }, _) => {
                    return Ok(Value::Object(object));
                }
                found => found,
            };
            self.count_objects(usize::from(object.is_empty()))?;
            let merges = matches!(
                &event,
                Event::Scalar { value, style: ScalarStyle::Plain { .. }, tag: None, .. }
                    if value == "<<"
            );
            let key = self.node(event, line)?;
            let (event, value_line) = self.next()?;
            let value = self.node(event, value_line)?;
            if merges {
                merge(&mut object, value)?;
                continue;
            }
            let (name, display) = key_name(key, &value)?;
            if object.contains_key(&name) && self.duplicates.len() < self.limits.duplicates_max {
                self.duplicates.push(format!("line {line}: key {display} already set in map"));
            }
            if name == "apiVersion" && object.contains_key(&name) {
                self.second_object_line.get_or_insert(line);
            }
            object.insert(name, value);
        }
    }

    fn alias(&mut self, id: usize) -> Result<Value, DecodeError> {
        let Some(anchor) = self.anchors.get(&id) else {
            let name = self.names.get(&id).cloned().unwrap_or_default();
            return Err(failure(format_args!("anchor '{name}' value contains itself")));
        };
        let Anchor { nodes, objects, text_bytes, depth, .. } = *anchor;
        if self.depth + depth > self.limits.depth_max {
            return Err(failure(yaml_errors::too_deep(1, self.limits.depth_max)));
        }
        self.alias_nodes += nodes;
        self.count(nodes, text_bytes)?;
        if self.alias_nodes > 100 && self.nodes > 1000 && self.has_too_many_aliases() {
            return Err(excessive_aliasing());
        }
        self.count_objects(objects)?;
        Ok(self.anchors.get(&id).map(|anchor| anchor.value.clone()).unwrap_or_default())
    }

    /// Returns whether too many values come from aliases. Compat: go-yaml allows 99% in a small
    /// document and 10% in a large document, and interpolates between those sizes.
    fn has_too_many_aliases(&self) -> bool {
        const SMALL: f64 = 400_000.0;
        const LARGE: f64 = 4_000_000.0;
        let nodes = self.nodes as f64;
        let above = ((nodes - SMALL) / (LARGE - SMALL)).clamp(0.0, 1.0);
        self.alias_nodes as f64 / nodes > 0.99 - 0.89 * above
    }

    fn count(&mut self, nodes: usize, text_bytes: usize) -> Result<(), DecodeError> {
        self.nodes += nodes;
        self.text_bytes += text_bytes;
        if self.nodes > self.limits.nodes_max || self.text_bytes > self.limits.text_bytes_max {
            return Err(excessive_aliasing());
        }
        Ok(())
    }

    fn count_objects(&mut self, objects: usize) -> Result<(), DecodeError> {
        self.objects += objects;
        if self.objects > self.limits.objects_max {
            return Err(failure(too_many_objects(self.limits)));
        }
        Ok(())
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(object) => 1 + object.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, DecodeError> {
    let kind = match tag {
        None if matches!(style, ScalarStyle::Plain { .. }) => ScalarKind::Untagged,
        None => ScalarKind::Text,
        Some(tag) => match (tag.handle(), tag.suffix()) {
            ("tag:yaml.org,2002:", suffix) => ScalarKind::from_suffix(suffix),
            _ => ScalarKind::Text,
        },
    };
    yaml_scalar::value(text, kind).map_err(DecodeError::Yaml)
}

/// Applies a merge key (`<<`): adds the members of one mapping or of a list of mappings, in which
/// earlier mappings take precedence.
fn merge(object: &mut Map<String, Value>, value: Value) -> Result<(), DecodeError> {
    match value {
        Value::Object(members) => object.extend(members),
        Value::Array(items) if items.iter().all(Value::is_object) => {
            for item in items.into_iter().rev() {
                merge(object, item)?;
            }
        }
        _ => return Err(failure("map merge requires map or sequence of maps as the value")),
    }
    Ok(())
}

/// Returns a mapping key as a JSON key, and as it is displayed in a warning.
fn key_name(key: Value, value: &Value) -> Result<(String, String), DecodeError> {
    match key {
        Value::String(text) => {
            let display = quoted(&text);
            Ok((text, display))
        }
        Value::Bool(_) | Value::Number(_) => {
            let text = key.to_string();
            Ok((text.clone(), text))
        }
        Value::Null => Err(DecodeError::Yaml(format!(
            "unsupported map key of type: %!s(<nil>), key: <nil>, value: {}",
            go_syntax(value)
        ))),
        key => Err(failure(format_args!("invalid map key: {}", go_syntax(&key)))),
    }
}

/// Formats a value as Go's `%#v` does.
fn go_syntax(value: &Value) -> String {
    match value {
        Value::Null => "interface {}(nil)".to_owned(),
        Value::String(text) => quoted(text),
        Value::Array(items) => {
            let items: Vec<_> = items.iter().map(go_syntax).collect();
            format!("[]interface {{}}{{{}}}", items.join(", "))
        }
        Value::Object(object) => {
            let members = object.iter().map(|(k, v)| format!("{}:{}", quoted(k), go_syntax(v)));
            let members: Vec<_> = members.collect();
            format!("map[interface {{}}]interface {{}}{{{}}}", members.join(", "))
        }
        scalar => scalar.to_string(),
    }
}
