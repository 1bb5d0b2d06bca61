//! The OpenAPI v2 document in protobuf: the form in which client-go reads it.
//!
//! *Source*: gnostic's `openapiv2/OpenAPIv2.proto`, whose numbers stand here beside the names that
//! the document has in JSON. What `v2` never writes is left out. Must not know: the schema.

use serde_json::Map;

use crate::Value;

/// An OpenAPI v2 document in protobuf.
pub fn document(v2: &Value) -> Vec<u8> {
    let info = &v2["info"];
    let info = Message::default().text(1, &info["title"]).text(2, &info["version"]);
    let paths = named(2, &v2["paths"], path_item);
    let definitions = named(1, &v2["definitions"], schema);
    let mut required = Message::default();
    for requirement in items(&v2["security"]) {
        required = required.part(12, named(1, requirement, |scopes| texts(1, scopes)));
    }
    // The way to say who one is stands in a choice of such ways: a key is the second one.
    let definition = |it: &Value| {
        let key = Message::default().text(1, &it["type"]).text(2, &it["name"]).text(3, &it["in"]);
        Message::default().part(2, key)
    };
    Message::default()
        .text(1, &v2["swagger"])
        .part(2, info)
        .part(8, paths)
        .part(9, definitions)
        .with(required)
        .part(13, named(1, &v2["securityDefinitions"], definition))
        .0
}

fn path_item(item: &Value) -> Message {
    let methods = [("get", 2), ("put", 3), ("post", 4), ("delete", 5), ("options", 6), ("head", 7)];
    let mut message = Message::default();
    for (method, tag) in methods.into_iter().chain([("patch", 8)]) {
        if item[method].is_object() {
            message = message.part(tag, operation(&item[method]));
        }
    }
    message.parameters(9, &item["parameters"]).extensions(10, item)
}

fn operation(it: &Value) -> Message {
    let response = |response: &Value| {
        let mut message = Message::default().text(1, &response["description"]);
        if response["schema"].is_object() {
            message = message.part(2, Message::default().part(1, schema(&response["schema"])));
        }
        // A response, where a reference to one could stand as well.
        Message::default().part(1, message)
    };
    Message::default()
        .text(2, &it["summary"])
        .text(3, &it["description"])
        .text(5, &it["operationId"])
        .with(texts(6, &it["produces"]))
        .with(texts(7, &it["consumes"]))
        .parameters(8, &it["parameters"])
        .part(9, named(1, &it["responses"], response))
        .with(texts(10, &it["schemes"]))
        .extensions(13, it)
}

fn parameter(it: &Value) -> Message {
    let place = it["in"].as_str().unwrap_or_default();
    if place == "body" {
        let body = Message::default()
            .text(1, &it["description"])
            .text(2, &it["name"])
            .text(3, &it["in"])
            .flag(4, &it["required"])
            .part(5, schema(&it["schema"]));
        return Message::default().part(1, body);
    }
    let message = Message::default()
        .flag(1, &it["required"])
        .text(2, &it["in"])
        .text(3, &it["description"])
        .text(4, &it["name"]);
    let (choice, message) = match place {
        "path" => (4, message.text(5, &it["type"]).flag(20, &it["uniqueItems"])),
        _ => (3, message.text(6, &it["type"]).flag(21, &it["uniqueItems"])),
    };
    Message::default().part(2, Message::default().part(choice, message))
}

fn schema(it: &Value) -> Message {
    let mut message = Message::default()
        .text(1, &it["$ref"])
        .text(2, &it["format"])
        .text(4, &it["description"])
        .with(texts(19, &it["required"]));
    for allowed in items(&it["enum"]) {
        message = message.part(20, any(allowed));
    }
    if it["additionalProperties"].is_object() {
        let inner = schema(&it["additionalProperties"]);
        message = message.part(21, Message::default().part(1, inner));
    }
    if it["type"].is_string() {
        message = message.part(22, Message::default().text(1, &it["type"]));
    }
    if it["items"].is_object() {
        message = message.part(23, Message::default().part(1, schema(&it["items"])));
    }
    if it["properties"].is_object() {
        message = message.part(25, named(1, &it["properties"], schema));
    }
    message.extensions(31, it)
}

/// A value of any form: gnostic's readers take its text, and JSON is YAML.
fn any(value: &Value) -> Message {
    Message::default().bytes(2, value.to_string().as_bytes())
}

/// The members of a map, each as its name and what is made of its value.
fn named(tag: u32, map: &Value, of: impl Fn(&Value) -> Message) -> Message {
    let members = map.as_object().into_iter().flatten();
    members.fold(Message::default(), |message, (name, value)| {
        message.part(tag, Message::default().bytes(1, name.as_bytes()).part(2, of(value)))
    })
}

fn texts(tag: u32, list: &Value) -> Message {
    items(list).iter().fold(Message::default(), |message, text| message.text(tag, text))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The fields of a message so far.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn number(&mut self, mut number: u64) {
        while number > 0x7f {
            self.0.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.0.push(number.to_le_bytes()[0]);
    }

    fn bytes(mut self, tag: u32, bytes: &[u8]) -> Self {
        self.number(u64::from(tag << 3 | 2));
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    fn part(self, tag: u32, part: Self) -> Self {
        self.bytes(tag, &part.0)
    }

    /// The fields of another part of the same message.
    fn with(mut self, fields: Self) -> Self {
        self.0.extend(fields.0);
        self
    }

    fn text(self, tag: u32, value: &Value) -> Self {
        match value.as_str() {
            Some(text) => self.bytes(tag, text.as_bytes()),
            None => self,
        }
    }

    fn flag(mut self, tag: u32, value: &Value) -> Self {
        if value == true {
            self.number(u64::from(tag << 3));
            self.0.push(1);
        }
        self
    }

    /// Parameters, where references to some could stand as well.
    fn parameters(self, tag: u32, list: &Value) -> Self {
        items(list)
            .iter()
            .fold(self, |message, it| message.part(tag, Self::default().part(1, parameter(it))))
    }

    fn extensions(self, tag: u32, object: &Value) -> Self {
        let members = object.as_object().into_iter().flat_map(Map::iter);
        members.filter(|(name, _)| name.starts_with("x-")).fold(self, |message, (name, value)| {
            let named = Self::default().bytes(1, name.as_bytes()).part(2, any(value));
            message.part(tag, named)
        })
    }
}
