//! Locates the few fields that the cache needs in an object's JSON, without parsing the rest.
//!
//! Invariant: a position is returned only if all brackets and strings are closed. The rest of the
//! JSON is not validated, because an API server wrote it.
//!
//! Must not know: the meaning of any field.

use std::ops::Range;

/// The position of one member of a JSON object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonMember<'a> {
    /// The member's name, as written between the quotes.
    pub name: &'a [u8],
    /// The byte range from the opening quote of the name to the end of the value.
    pub whole: Range<usize>,
    /// The byte range of the value.
    pub value: Range<usize>,
}

/// Returns the members of the JSON object that starts at `at`, or `None` if the object is
/// incomplete.
pub fn members(json: &[u8], at: usize) -> Option<Vec<JsonMember<'_>>> {
    let mut found = Vec::new();
    let mut at = skip_space(json, expect(json, skip_space(json, at), b'{')?);
    if json.get(at) == Some(&b'}') {
        return Some(found);
    }
    loop {
        let (name, value_start) = read_name(json, at)?;
        let value_end = skip_value(json, value_start)?;
        found.push(JsonMember { name, whole: at..value_end, value: value_start..value_end });
        at = skip_space(json, value_end);
        match json.get(at)? {
            b',' => at = skip_space(json, at + 1),
            b'}' => return Some(found),
            _ => return None,
        }
    }
}

/// Returns the position of the value at a path of member names. It reads no further than needed.
pub fn find_member(json: &[u8], path: &[&str]) -> Option<Range<usize>> {
    let start = path.iter().try_fold(0, |object, wanted| {
        let mut at = expect(json, skip_space(json, object), b'{')?;
        loop {
            let (name, value) = read_name(json, skip_space(json, at))?;
            if name == wanted.as_bytes() {
                return Some(value);
            }
            at = expect(json, skip_space(json, skip_value(json, value)?), b',')?;
        }
    })?;
    Some(start..skip_value(json, start)?)
}

/// Returns the name of the member that starts at `at`, and the offset of its value.
fn read_name(json: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let end = skip_string(json, at)?;
    Some((&json[at + 1..end - 1], skip_space(json, expect(json, skip_space(json, end), b':')?)))
}

fn expect(json: &[u8], at: usize, byte: u8) -> Option<usize> {
    (json.get(at) == Some(&byte)).then_some(at + 1)
}

fn skip_space(json: &[u8], at: usize) -> usize {
    let rest = json.get(at..).unwrap_or_default();
    at + rest.iter().take_while(|byte| byte.is_ascii_whitespace()).count()
}

/// Returns the offset just past the string whose opening quote is at `at`.
fn skip_string(json: &[u8], at: usize) -> Option<usize> {
    let mut at = expect(json, at, b'"')?;
    loop {
        at += memchr::memchr2(b'"', b'\\', json.get(at..)?)?;
        if json[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// Returns the offset just past the value that starts at `at`.
fn skip_value(json: &[u8], at: usize) -> Option<usize> {
    match json.get(at)? {
        b'"' => skip_string(json, at),
        b'{' | b'[' => skip_nested(json, at),
        _ => {
            let rest = &json[at..];
            let ends = |byte: &u8| matches!(byte, b',' | b'}' | b']') || byte.is_ascii_whitespace();
            match rest.iter().position(ends)? {
                0 => None,
                length => Some(at + length),
            }
        }
    }
}

fn skip_nested(json: &[u8], mut at: usize) -> Option<usize> {
    let mut depth = 0_usize;
    loop {
        match json.get(at)? {
            b'"' => {
                at = skip_string(json, at)?;
                continue;
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
        if depth == 0 {
            return Some(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(json: &str) -> Option<Vec<String>> {
        let found = members(json.as_bytes(), 0)?;
        Some(found.iter().map(|m| String::from_utf8_lossy(m.name).into_owned()).collect())
    }

    #[test]
    fn finds_members_despite_nested_values_and_escapes() {
        let json = r#" { "a" : "x\"}{", "b":[1,{"q":"]"}], "c":{"d":{}} ,"e":-1.5e3,"f":null }"#;
        assert_eq!(names(json).expect("whole"), ["a", "b", "c", "e", "f"]);
        let found = members(json.as_bytes(), 0).expect("whole");
        assert_eq!(&json[found[1].value.clone()], r#"[1,{"q":"]"}]"#);
        assert_eq!(&json[found[3].value.clone()], "-1.5e3");
        assert_eq!(&json[found[2].whole.clone()], r#""c":{"d":{}}"#);
        assert_eq!(names("{}").expect("whole"), Vec::<String>::new());
    }

    #[test]
    fn incomplete_or_non_object_json_is_rejected() {
        for json in
            ["", "[]", "{", "{\"a\"", "{\"a\":", "{\"a\":1", "{\"a\":\"", "{\"a\":[}", "{a:1}"]
        {
            assert_eq!(names(json), None, "{json}");
        }
    }

    #[test]
    fn a_path_leads_only_through_the_members_that_it_names() {
        let json = r#"{"x":{"a":{"b":1}}, "s":"\\", "a" : {"c":"\"b\":", "b" :[2]}, "d":3}"#;
        let find = |path| find_member(json.as_bytes(), path).map(|range| &json[range]);
        assert_eq!((find(&["a", "b"]), find(&["d"])), (Some("[2]"), Some("3")));
        assert_eq!((find(&["a", "d"]), find(&["b"]), find(&["d", "b"])), (None, None, None));
    }
}
