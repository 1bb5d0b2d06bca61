//! Reports the findings of strict decoding according to the request's `fieldValidation` mode.

use api_base::status::Status;

use super::options::FieldValidation;
use super::served_resource::BodyType;

/// Returns the findings as warnings, ignores them, or rejects the request, depending on `mode`.
pub fn report_findings(
    findings: Vec<String>,
    mode: FieldValidation,
    body: &BodyType,
) -> Result<Vec<String>, Status> {
    match mode {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Warn => Ok(findings),
        FieldValidation::Strict if findings.is_empty() => Ok(findings),
        FieldValidation::Strict => Err(Status::bad_request(format!(
            "{kind} in version \"{version}\" cannot be handled as a {kind}: {}",
            format_findings(&findings),
            kind = body.kind,
            version = body.version,
        ))),
    }
}

/// Joins the findings into one message. Compat: findings with line numbers come from the YAML
/// parser and are grouped into a single item.
pub fn format_findings(findings: &[String]) -> String {
    let (lines, others): (Vec<_>, Vec<_>) =
        findings.iter().map(String::as_str).partition(|finding| finding.starts_with("line "));
    let mut parts = Vec::new();
    if !lines.is_empty() {
        parts.push(format!("yaml: unmarshal errors:\n  {}", lines.join("\n  ")));
    }
    parts.extend(others.into_iter().map(str::to_owned));
    format!("strict decoding error: {}", parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_line_errors_are_grouped_before_the_other_findings() {
        let findings = ["line 6: a", "line 7: b", "unknown field \"x\""].map(str::to_owned);
        assert_eq!(
            format_findings(&findings),
            "strict decoding error: yaml: unmarshal errors:\n  line 6: a\n  line 7: b, unknown \
             field \"x\""
        );
        assert_eq!(format_findings(&findings[2..]), "strict decoding error: unknown field \"x\"");
    }
}
