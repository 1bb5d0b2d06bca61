//! Validates the CEL expressions of webhooks and policies by compiling them when the object is
//! written.

use api_base::status::{FieldErrors, FieldPath};
use api_base::validation::at::At;
use api_base::validation::checks;
use cel_rules::admission::{AdmissionCompiler, Expression, ExpressionFault, Purpose};
use values::formats;

/// The reserved words of CEL, which cannot be identifiers. *Source*: the CEL language definition.
const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Validates the `matchConditions` of a webhook or a policy.
pub(super) fn validate_match_conditions(list: &At, has_params: bool, errors: &mut FieldErrors) {
    const MATCH_CONDITIONS_MAX: usize = 64;
    if list.len() > MATCH_CONDITIONS_MAX {
        list.too_many(errors, MATCH_CONDITIONS_MAX);
    }
    let mut compiler = AdmissionCompiler::new(has_params);
    for condition in list.items() {
        validate_trimmed_expression(
            &condition.at("expression"),
            Purpose::Condition,
            &mut compiler,
            errors,
        );
        let name = condition.at("name");
        if checks::required(&name, errors) {
            checks::format(&name, errors, formats::qualified_name);
        }
    }
    checks::unique(list.items().map(|it| it.text_of("name")), errors, |index, errors, name| {
        list.index(index).at("name").duplicate_as(errors, name);
    });
}

/// Validates a required expression. Surrounding whitespace is trimmed before the expression is
/// compiled or quoted in an error.
pub(super) fn validate_trimmed_expression(
    at: &At,
    purpose: Purpose,
    compiler: &mut AdmissionCompiler,
    errors: &mut FieldErrors,
) {
    match at.text().trim() {
        "" => at.required(errors, ""),
        text => report_compile_error(at, &compiler.compile(text, purpose), errors),
    }
}

/// Adds a field error if the expression failed to compile.
pub(super) fn report_compile_error(at: &At, expression: &Expression, errors: &mut FieldErrors) {
    match &expression.program {
        Ok(_) => {}
        Err(_) if expression.text.trim().is_empty() => {
            at.required(errors, "expression is not specified")
        }
        Err(fault @ ExpressionFault::Constant(_)) => {
            errors.internal(&FieldPath::new(&at.path()), fault.to_string());
        }
        Err(fault) => at.invalid_as(errors, expression.text.as_str(), fault.to_string()),
    }
}

/// Validates a policy's `variables` and defines them in the compiler, so that later
/// expressions can use them.
pub(super) fn validate_variables(
    list: &At,
    compiler: &mut AdmissionCompiler,
    errors: &mut FieldErrors,
) {
    for variable in list.items() {
        let name = variable.at("name");
        if name.text().trim().is_empty() {
            name.required(errors, "name is not specified");
        } else if !is_identifier(name.text()) || RESERVED.contains(&name.text()) {
            name.invalid(errors, "must be a valid CEL identifier");
        }
        let expression = variable.at("expression");
        report_compile_error(&expression, compiler.define(name.text(), expression.text()), errors);
    }
}

fn is_identifier(text: &str) -> bool {
    let is_letter = |letter: char| letter.is_ascii_alphabetic() || letter == '_';
    text.starts_with(is_letter) && text.chars().all(|it| is_letter(it) || it.is_ascii_digit())
}
