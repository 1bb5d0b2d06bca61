//! Reads the CEL conformance tests, which are in the protobuf text format.

/// A field's value.
#[derive(Clone, Debug)]
pub(crate) enum ProtoField {
    Word(String),
    Text(Vec<u8>),
    Message(Message),
}

/// The fields of a message in their order.
pub(crate) type Message = Vec<(String, ProtoField)>;

/// Returns all tests in a file.
pub(crate) fn tests(source: &str) -> Vec<Message> {
    let file = ProtoReader { rest: source }.message();
    let sections = file.into_iter().filter_map(|(name, field)| match field {
        ProtoField::Message(section) if name == "section" => Some(section),
        _ => None,
    });
    let tests = sections.flatten().filter_map(|(name, field)| match field {
        ProtoField::Message(test) if name == "test" => Some(test),
        _ => None,
    });
    tests.collect()
}

/// Returns a test's expression and a CEL literal for its expected value, which is `None` if the
/// expression must fail. Tests that use variables, containers or protobuf messages are skipped.
pub(crate) fn expectation(test: &Message) -> Option<(String, Option<String>)> {
    let known = ["name", "description", "expr", "value", "eval_error"];
    let expression = match get(test, "expr")? {
        ProtoField::Text(text) => String::from_utf8(text.clone()).ok()?,
        _ => return None,
    };
    if test.iter().any(|(name, _)| !known.contains(&name.as_str()))
        || uses_unsupported_features(&expression)
    {
        return None;
    }
    match (get(test, "value"), get(test, "eval_error")) {
        (Some(ProtoField::Message(value)), _) => Some((expression, Some(literal(value)?))),
        (_, Some(_)) => Some((expression, None)),
        // A test without an expected value must evaluate to true.
        _ => Some((expression, Some("true".to_owned()))),
    }
}

/// Returns whether an expression uses protobuf messages, or library versions that Kubernetes does
/// not have.
fn uses_unsupported_features(expression: &str) -> bool {
    let newer =
        [".format(", "indexOf('a', 30)", "lastIndexOf('a', 30)", ".?null_key.", "[?true].absent"];
    let others = ["google.protobuf.", "TestAllTypes"];
    newer.iter().chain(&others).any(|part| expression.contains(part))
}

fn get<'m>(message: &'m Message, name: &str) -> Option<&'m ProtoField> {
    message.iter().find(|(known, _)| known == name).map(|(_, field)| field)
}

/// Converts an expected value to a CEL literal.
fn literal(value: &Message) -> Option<String> {
    let (kind, field) = value.first()?;
    Some(match (kind.as_str(), field) {
        ("bool_value" | "int64_value", ProtoField::Word(word)) => word.clone(),
        ("null_value", _) => "null".to_owned(),
        ("uint64_value", ProtoField::Word(word)) => format!("{word}u"),
        ("double_value", ProtoField::Word(word)) if !word.contains(['n', 'i']) => {
            format!("double('{word}')")
        }
        ("string_value", ProtoField::Text(text)) => {
            let text = std::str::from_utf8(text).ok()?;
            let escaped = text.chars().map(|c| format!("\\U{:08x}", u32::from(c)));
            format!("'{}'", escaped.collect::<String>())
        }
        ("bytes_value", ProtoField::Text(text)) => {
            format!("b'{}'", text.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>())
        }
        ("type_value", ProtoField::Text(text)) => String::from_utf8(text.clone()).ok()?,
        ("list_value", ProtoField::Message(list)) => {
            let elements = list.iter().map(|(_, element)| match element {
                ProtoField::Message(element) => Some(format!("dyn({})", literal(element)?)),
                _ => None,
            });
            format!("[{}]", elements.collect::<Option<Vec<String>>>()?.join(", "))
        }
        ("map_value", ProtoField::Message(map)) => {
            let entries = map.iter().map(|(_, entry)| {
                let ProtoField::Message(entry) = entry else { return None };
                let (ProtoField::Message(key), ProtoField::Message(value)) =
                    (get(entry, "key")?, get(entry, "value")?)
                else {
                    return None;
                };
                Some(format!("dyn({}): dyn({})", literal(key)?, literal(value)?))
            });
            format!("{{{}}}", entries.collect::<Option<Vec<String>>>()?.join(", "))
        }
        _ => return None,
    })
}

struct ProtoReader<'s> {
    rest: &'s str,
}

impl ProtoReader<'_> {
    fn blanks(&mut self) {
        self.rest =
            self.rest.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, ',' | ';'));
        while let Some(comment) = self.rest.strip_prefix('#') {
            self.rest = comment.split_once('\n').map_or("", |(_, rest)| rest);
            self.rest =
                self.rest.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, ',' | ';'));
        }
    }

    fn accept(&mut self, sign: char) -> bool {
        self.blanks();
        let rest = self.rest.strip_prefix(sign);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn word(&mut self) -> String {
        self.blanks();
        let end = self.rest.find(|c: char| c.is_whitespace() || ":{}<>[],;#\"'".contains(c));
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        word.to_owned()
    }

    fn message(&mut self) -> Message {
        let mut fields = Vec::new();
        loop {
            if self.accept('}') || self.accept('>') || self.rest.is_empty() {
                return fields;
            }
            // The name of an extension is written in brackets.
            let name = if self.accept('[') {
                let name = self.word();
                self.accept(']');
                name
            } else {
                self.word()
            };
            self.accept(':');
            if self.accept('[') {
                while !self.accept(']') {
                    fields.push((name.clone(), self.field()));
                }
            } else {
                fields.push((name, self.field()));
            }
        }
    }

    fn field(&mut self) -> ProtoField {
        if self.accept('{') || self.accept('<') {
            return ProtoField::Message(self.message());
        }
        if !self.rest.starts_with(['"', '\'']) {
            return ProtoField::Word(self.word());
        }
        let mut text = Vec::new();
        while self.rest.starts_with(['"', '\'']) {
            self.quoted(&mut text);
            self.blanks();
        }
        ProtoField::Text(text)
    }

    fn quoted(&mut self, out: &mut Vec<u8>) {
        let bytes = self.rest.as_bytes();
        let mut at = 1;
        while bytes[at] != bytes[0] {
            at += 1;
            if bytes[at - 1] != b'\\' {
                out.push(bytes[at - 1]);
                continue;
            }
            at += 1;
            let digits = |from: usize, max: usize, radix: u32| {
                let count = bytes[from..]
                    .iter()
                    .take(max)
                    .take_while(|b| char::from(**b).is_digit(radix))
                    .count();
                let text = std::str::from_utf8(&bytes[from..from + count]).expect("digits");
                (count, u32::from_str_radix(text, radix).expect("digits"))
            };
            match bytes[at - 1] {
                b'n' => out.push(b'\n'),
                b'r' => out.push(b'\r'),
                b't' => out.push(b'\t'),
                b'a' => out.push(7),
                b'b' => out.push(8),
                b'f' => out.push(12),
                b'v' => out.push(11),
                b'0'..=b'7' => {
                    let (count, value) = digits(at - 1, 3, 8);
                    at += count - 1;
                    out.push(u8::try_from(value).expect("a byte"));
                }
                b'x' => {
                    let (count, value) = digits(at, 2, 16);
                    at += count;
                    out.push(u8::try_from(value).expect("a byte"));
                }
                letter @ (b'u' | b'U') => {
                    let (count, value) = digits(at, if letter == b'u' { 4 } else { 8 }, 16);
                    at += count;
                    let character = char::from_u32(value).expect("a character");
                    out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                }
                other => out.push(other),
            }
        }
        self.rest = &self.rest[at + 1..];
    }
}
