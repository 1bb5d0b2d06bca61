//! Parses the paths by which a CRD names a field of its schema, such as `.labels['a.b']`.

/// The reason why a path names no field. The messages are those of kube-apiserver.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldPathError {
    /// The path has brackets where only dots are allowed.
    #[error("array notation is not allowed")]
    Brackets,
    /// The brackets do not hold one name in single quotes.
    #[error("expected single quoted string but got {0}")]
    Unquoted(String),
    /// This text does not follow a separator.
    #[error("expected [ or . but got: {0}")]
    MissingSeparator(String),
    /// The path ends after a separator.
    #[error("unexpected end of JSON path")]
    UnexpectedEnd,
    /// The schema has no such field.
    #[error("does not refer to a valid field")]
    UnknownField,
}

/// Returns the names on a path in order. The items after an error have no meaning.
pub fn parse(
    mut path: &str,
    allows_brackets: bool,
) -> impl Iterator<Item = Result<String, FieldPathError>> {
    std::iter::from_fn(move || {
        Some(match take_token(&mut path)? {
            // Compat: any token after a dot is a name, even a separator.
            "." => take_token(&mut path).map(str::to_owned).ok_or(FieldPathError::UnexpectedEnd),
            "[" if !allows_brackets => Err(FieldPathError::Brackets),
            "[" => {
                let token = take_token(&mut path).unwrap_or_default();
                let name = unquote(token).filter(|_| take_token(&mut path) == Some("]"));
                name.ok_or_else(|| FieldPathError::Unquoted(token.to_owned()))
            }
            other => Err(FieldPathError::MissingSeparator(other.to_owned())),
        })
    })
}

/// Removes a separator, a quoted name or a plain name from the start of a path.
fn take_token<'p>(path: &mut &'p str) -> Option<&'p str> {
    let end = match path.as_bytes().first()? {
        b'.' | b'[' | b']' => Some(1),
        b'\'' => {
            let mut pairs = path.as_bytes().windows(2);
            pairs.position(|pair| pair[0] != b'\\' && pair[1] == b'\'').map(|at| at + 2)
        }
        _ => path.find(['.', '[', ']']),
    };
    let (token, rest) = path.split_at(end.unwrap_or(path.len()));
    *path = rest;
    Some(token)
}

fn unquote(token: &str) -> Option<String> {
    let mut characters = token.strip_prefix('\'')?.strip_suffix('\'')?.chars();
    let mut name = String::new();
    while let Some(character) = characters.next() {
        name.push(match (character == '\\').then(|| characters.next()).flatten() {
            None => character,
            Some('a') => '\x07',
            Some('b') => '\x08',
            Some('f') => '\x0c',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('v') => '\x0b',
            Some(kept @ ('\'' | '\\')) => kept,
            Some(_) => return None,
        });
    }
    Some(name)
}
