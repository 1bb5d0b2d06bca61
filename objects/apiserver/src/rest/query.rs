//! Parses a request's query string into names and values, as Kubernetes does.
//!
//! Must not know: what a parameter is for.

use api_base::access::path::decode_bytes;
use api_base::status::Status;
use url::form_urlencoded::Serializer;

/// The maximum number of query parameters. Compat: Go ignores the whole query if it has more.
const PARAMETERS_MAX: usize = 10_000;

/// The query parameters in their original order. A name may occur more than once.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query {
    pairs: Vec<(String, String)>,
    /// The first reason for which a parameter was dropped.
    error: Option<QueryError>,
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
enum QueryError {
    #[error("a semicolon must be escaped as %3B")]
    Semicolon,
    #[error("a percent sign must be followed by two hexadecimal digits")]
    BadEscape,
    #[error("it has more than {PARAMETERS_MAX} parameters")]
    TooManyParameters,
}

impl Query {
    /// Parses the query string after the question mark. Compat: like Go's `url.ParseQuery`, it
    /// drops a parameter that has a semicolon or an invalid escape.
    pub(crate) fn parse(raw: Option<&str>) -> Self {
        let (parts, mut query) = (raw.unwrap_or_default().split('&'), Self::default());
        if parts.clone().count() > PARAMETERS_MAX {
            return Self { error: Some(QueryError::TooManyParameters), ..query };
        }
        for part in parts.filter(|part| !part.is_empty()) {
            match parse_pair(part) {
                Ok(pair) => query.pairs.push(pair),
                Err(error) => query.error = query.error.or(Some(error)),
            }
        }
        query
    }

    /// Returns 400 if a parameter was dropped.
    pub(crate) fn check_complete(&self) -> Result<(), Status> {
        self.error
            .map_or(Ok(()), |error| Err(Status::bad_request(format!("invalid query: {error}"))))
    }

    /// Encodes the parsed parameters as a query string.
    pub(crate) fn encode(&self) -> String {
        Serializer::new(String::new()).extend_pairs(&self.pairs).finish()
    }

    /// Returns the names and values in their original order.
    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.pairs
    }

    /// Returns the first value of a parameter.
    pub(crate) fn first(&self, name: &str) -> Option<&str> {
        self.pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns all values of a parameter.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.pairs.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Parses a boolean parameter. Compat: every value except `0` and `false` is true, including an
    /// empty value.
    pub(crate) fn flag(&self, name: &str) -> Option<bool> {
        self.first(name).map(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }
}

fn parse_pair(part: &str) -> Result<(String, String), QueryError> {
    if part.contains(';') {
        return Err(QueryError::Semicolon);
    }
    let decode = |text: &str| match decode_bytes(&text.replace('+', " ")) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(_) => Err(QueryError::BadEscape),
    };
    let (name, value) = part.split_once('=').unwrap_or((part, ""));
    Ok((decode(name)?, decode(value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_values_are_parsed_like_kube_apiserver() {
        let query = Query::parse(Some("watch=foo&limit=5&a=x%20y+z&dryRun=All&dryRun=b&f=0&e="));
        assert_eq!(query.flag("watch"), Some(true));
        assert_eq!(query.flag("f"), Some(false));
        assert_eq!(query.flag("e"), Some(true));
        assert_eq!(query.flag("absent"), None);
        assert_eq!(query.first("a"), Some("x y z"));
        assert_eq!(query.all("dryRun").collect::<Vec<_>>(), ["All", "b"]);
    }
}
