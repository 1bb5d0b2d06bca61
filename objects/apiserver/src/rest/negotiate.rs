//! Content negotiation: chooses the response format from the `Accept` header.
//!
//! Invariants: an unknown media type parameter never invalidates a clause. A format that does not
//! exist (a Table in protobuf) is skipped as long as another clause can be served.

/// The serialization format of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// JSON, either on one line or indented by two spaces.
    Json,
    /// YAML, formatted as kubectl prints it.
    Yaml,
    /// Protobuf, available for built-in kinds and for the metadata of any kind.
    Protobuf,
}

/// The representation into which the objects of a response are converted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseShape {
    /// The full, unconverted objects.
    Object,
    /// A `Table`, in the requested version of `meta.k8s.io`.
    Table(&'static str),
    /// A `PartialObjectMetadata`: only the metadata of an object.
    Metadata(&'static str),
    /// A `PartialObjectMetadataList`: only the metadata of each item in a list.
    MetadataList(&'static str),
    /// The aggregated discovery document.
    Discovery,
}

/// The negotiated format of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResponseForm {
    pub(crate) encoding: Encoding,
    pub(crate) shape: ResponseShape,
    pub(crate) pretty: bool,
}

impl ResponseForm {
    /// Plain JSON, the fallback format.
    pub(crate) const PLAIN: ResponseForm =
        ResponseForm { encoding: Encoding::Json, shape: ResponseShape::Object, pretty: false };

    /// Returns the value of the `Content-Type` header.
    pub(crate) fn content_type(&self) -> &'static str {
        match self.encoding {
            Encoding::Json => "application/json",
            Encoding::Yaml => "application/yaml",
            Encoding::Protobuf => PROTOBUF,
        }
    }
}

/// The kind of endpoint, which determines the response formats that are available.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offer {
    /// An endpoint that returns objects or lists of objects.
    Objects,
    /// An endpoint that streams watch events.
    Watch,
    /// The discovery endpoint `/apis`.
    Discovery,
    /// The discovery endpoint `/api`, whose 406 error differs from that of `/apis`.
    CoreDiscovery,
    /// An endpoint whose document has only one representation.
    Documents,
    /// An endpoint whose document is available only as JSON.
    Json,
}

/// The reason why no acceptable response format exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NegotiationError {
    /// None of the accepted media types is known.
    UnknownType,
    /// A media type is known, but not available in this representation or at this endpoint.
    UnknownShape,
}

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Chooses the response format. `pretty` is the default derived from the query and the user agent.
pub(crate) fn choose(
    accept: &str,
    offer: Offer,
    pretty: Option<bool>,
) -> Result<ResponseForm, NegotiationError> {
    choose_among(accept, offer, pretty, true)
}

/// Chooses the response format like `choose`. `has_messages` is whether full objects have a
/// protobuf encoding.
pub(crate) fn choose_among(
    accept: &str,
    offer: Offer,
    pretty: Option<bool>,
    has_messages: bool,
) -> Result<ResponseForm, NegotiationError> {
    if accept.trim().is_empty() {
        return Ok(ResponseForm { pretty: pretty.unwrap_or(false), ..ResponseForm::PLAIN });
    }
    let mut error = NegotiationError::UnknownType;
    for clause in &Clause::parse_all(accept) {
        let encoding = match clause.media {
            "*/*" | JSON => Encoding::Json,
            YAML if !matches!(offer, Offer::Watch | Offer::Json) => Encoding::Yaml,
            PROTOBUF if offer != Offer::Json => Encoding::Protobuf,
            YAML if offer != Offer::Json => {
                error = NegotiationError::UnknownShape;
                continue;
            }
            _ => continue,
        };
        let exists = |shape: &ResponseShape| match (encoding, shape) {
            (Encoding::Protobuf, ResponseShape::Table(_)) => false,
            (Encoding::Protobuf, ResponseShape::Object) => has_messages,
            _ => true,
        };
        let Some(shape) = clause.shape(offer).filter(exists) else {
            error = NegotiationError::UnknownShape;
            continue;
        };
        let requested = clause.parameter("pretty").map(|value| value == "1" || value == "true");
        let pretty = requested.or(pretty).unwrap_or(false);
        return Ok(ResponseForm { encoding, shape, pretty });
    }
    Err(error)
}

/// Returns whether to indent the response, based on `pretty` in the query or on an interactive user
/// agent.
pub(crate) fn wants_pretty(query: Option<&str>, user_agent: &str) -> Option<bool> {
    match query {
        Some(value) => Some(value != "0" && !value.eq_ignore_ascii_case("false")),
        None => {
            let tools = ["curl", "Wget", "Mozilla/5.0"];
            tools.iter().any(|tool| user_agent.starts_with(tool)).then_some(true)
        }
    }
}

/// One media range of an `Accept` header.
pub(super) struct Clause<'a> {
    pub(super) media: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
    quality: f32,
}

impl<'a> Clause<'a> {
    /// Parses an `Accept` header, and returns the preferred clauses first.
    pub(super) fn parse_all(accept: &'a str) -> Vec<Self> {
        let mut clauses: Vec<Self> = accept.split(',').filter_map(Clause::parse).collect();
        clauses.sort_by(|a, b| b.quality.total_cmp(&a.quality));
        clauses
    }

    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split(';').map(str::trim);
        let media = parts.next().filter(|media| !media.is_empty())?;
        let mut clause = Clause { media, parameters: Vec::new(), quality: 1.0 };
        for part in parts {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let value = value.trim().trim_matches('"');
            match name.trim() {
                "q" => clause.quality = value.parse().unwrap_or(1.0),
                name => clause.parameters.push((name, value)),
            }
        }
        (clause.quality > 0.0).then_some(clause)
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&'a str> {
        self.parameters.iter().find(|(key, _)| *key == name).map(|(_, value)| *value)
    }

    /// Returns the requested representation, if this endpoint offers it.
    fn shape(&self, offer: Offer) -> Option<ResponseShape> {
        let part = |name| self.parameter(name).unwrap_or_default();
        let version = match part("v") {
            "v1" => "meta.k8s.io/v1",
            "v1beta1" => "meta.k8s.io/v1beta1",
            _ => "",
        };
        let objects = matches!(offer, Offer::Objects | Offer::Watch);
        match (part("as"), part("g")) {
            _ if !matches!(part("stream"), "" | "watch") => None,
            ("", "") if part("v").is_empty() => Some(ResponseShape::Object),
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io") => {
                let offered = matches!(offer, Offer::Discovery | Offer::CoreDiscovery);
                (offered && part("v") == "v2").then_some(ResponseShape::Discovery)
            }
            (_, "meta.k8s.io") if !objects || version.is_empty() => None,
            ("Table", "meta.k8s.io") => Some(ResponseShape::Table(version)),
            ("PartialObjectMetadata", "meta.k8s.io") => Some(ResponseShape::Metadata(version)),
            ("PartialObjectMetadataList", "meta.k8s.io") => {
                Some(ResponseShape::MetadataList(version))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(accept: &str, offer: Offer) -> Result<(Encoding, ResponseShape), NegotiationError> {
        choose(accept, offer, None).map(|form| (form.encoding, form.shape))
    }

    #[test]
    fn supported_accept_clause_with_the_highest_quality_wins() {
        let object = |encoding| Ok((encoding, ResponseShape::Object));
        let table = [
            ("", object(Encoding::Json)),
            ("*/*", object(Encoding::Json)),
            ("application/json", object(Encoding::Json)),
            ("application/json;foo=bar", object(Encoding::Json)),
            ("application/yaml", object(Encoding::Yaml)),
            ("application/json;q=0.5, application/yaml", object(Encoding::Yaml)),
            ("application/vnd.kubernetes.protobuf,application/json", object(Encoding::Protobuf)),
            (
                "application/vnd.kubernetes.protobuf;as=Table;g=meta.k8s.io;v=v1",
                Err(NegotiationError::UnknownShape),
            ),
            ("text/plain", Err(NegotiationError::UnknownType)),
            ("application/*", Err(NegotiationError::UnknownType)),
            ("application/json;as=Foo;g=meta.k8s.io;v=v1", Err(NegotiationError::UnknownShape)),
        ];
        for (accept, wanted) in table {
            assert_eq!(form(accept, Offer::Objects), wanted, "{accept}");
        }
    }

    #[test]
    fn kubectl_gets_a_table_and_the_metadata_client_gets_partial_metadata() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
        let shape = form(kubectl, Offer::Objects).map(|(_, shape)| shape);
        assert_eq!(shape, Ok(ResponseShape::Table("meta.k8s.io/v1")));
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;\
                        g=meta.k8s.io;v=v1,application/json;as=PartialObjectMetadataList;\
                        g=meta.k8s.io;v=v1,application/json";
        let shape = form(metadata, Offer::Objects).map(|(_, shape)| shape);
        assert_eq!(shape, Ok(ResponseShape::MetadataList("meta.k8s.io/v1")));
    }

    #[test]
    fn aggregated_discovery_is_served_only_in_v2() {
        let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList;\
                      profile=nopeer,application/json";
        assert_eq!(form(accept, Offer::Discovery), Ok((Encoding::Json, ResponseShape::Discovery)));
        let old = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,\
                   application/json";
        assert_eq!(form(old, Offer::Discovery), Ok((Encoding::Json, ResponseShape::Object)));
    }

    #[test]
    fn watch_does_not_support_yaml() {
        assert_eq!(form("application/yaml", Offer::Watch), Err(NegotiationError::UnknownShape));
        assert_eq!(
            form("application/json;stream=watch", Offer::Watch),
            Ok((Encoding::Json, ResponseShape::Object))
        );
    }

    #[test]
    fn curl_gets_indented_output_unless_the_query_overrides_it() {
        assert_eq!(wants_pretty(None, "curl/8.5"), Some(true));
        assert_eq!(wants_pretty(None, "kubectl/v1.37.0"), None);
        assert_eq!(wants_pretty(Some("false"), "curl/8.5"), Some(false));
        assert_eq!(wants_pretty(Some("true"), "kubectl"), Some(true));
    }
}
