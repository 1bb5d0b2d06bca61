//! Checks the claims of a verified token against the configured rules, and maps them to a user.
//!
//! Invariant: a rule or a mapping that cannot be evaluated rejects the token.

use std::collections::BTreeMap;

use api_base::access::authn::TokenRejection;
use api_base::access::user::{CREDENTIAL_ID, User};
use cel_rules::Shape;
use schema::Value;
use serde::Deserialize;
use serde_json::json;
use values::formats;

use crate::configuration::{InvalidSetting, require};
use crate::expression::{ConfiguredExpression, ExpressionVariable, user_shape};

/// The field `claimMappings` of the file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ClaimMappings {
    username: ClaimOrExpression,
    groups: ClaimOrExpression,
    uid: ClaimOrExpression,
    extra: Vec<ExtraMapping>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ClaimOrExpression {
    claim: String,
    prefix: Option<String>,
    expression: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ExtraMapping {
    key: String,
    value_expression: String,
}

/// An element of `claimValidationRules` or `userValidationRules` in the file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct TokenRule {
    claim: String,
    required_value: String,
    expression: String,
    message: String,
}

/// The compiled rules and mappings of one issuer.
#[derive(Debug)]
pub(super) struct UserMapping {
    username: AttributeSource,
    groups: Option<AttributeSource>,
    uid: Option<AttributeSource>,
    extra: Vec<(String, AttributeSource)>,
    claim_rules: Vec<CompiledTokenRule>,
    user_rules: Vec<CompiledTokenRule>,
}

/// The origin of one attribute of a user.
#[derive(Debug)]
enum AttributeSource {
    Claim { name: String, prefix: String },
    Expression(ConfiguredExpression),
}

#[derive(Debug)]
enum CompiledTokenRule {
    Claim { name: String, value: String },
    Expression { condition: ConfiguredExpression, message: String },
}

fn claims_variable() -> ExpressionVariable {
    ("claims", Shape::map(Shape::any(), 0))
}

impl UserMapping {
    pub(super) fn compile(
        mappings: ClaimMappings,
        claim_rules: Vec<TokenRule>,
        user_rules: Vec<TokenRule>,
    ) -> Result<Self, InvalidSetting> {
        let ClaimMappings { username, groups, mut uid, extra } = mappings;
        let is_verified = (claim_rules.iter().map(|rule| &rule.expression))
            .chain(extra.iter().map(|mapping| &mapping.value_expression))
            .chain([&username.expression])
            .any(|text| selects_claim(text, "email_verified"));
        require(
            !selects_claim(&username.expression, "email") || is_verified,
            "claimMappings.username.expression",
            "claims.email_verified must be used in this expression, in an extra mapping or in a \
             claim validation rule, because claims.email is used",
        )?;
        require(uid.prefix.is_none(), "claimMappings.uid.prefix", "unknown field")?;
        uid.prefix = (!uid.claim.is_empty()).then(String::new);
        let has_claim = user_rules.iter().any(|rule| !rule.claim.is_empty());
        require(!has_claim, "userValidationRules.claim", "unknown field")?;
        let user = ("user", user_shape("kubernetes.UserInfo", "username", []));
        Ok(Self {
            username: username.compile("claimMappings.username")?.ok_or_else(|| {
                InvalidSetting::new("claimMappings.username", "claim or expression is required")
            })?,
            groups: groups.compile("claimMappings.groups")?,
            uid: uid.compile("claimMappings.uid")?,
            extra: compile_extra(&extra)?,
            claim_rules: compile_rules("claimValidationRules", claim_rules, &claims_variable())?,
            user_rules: compile_rules("userValidationRules", user_rules, &user)?,
        })
    }

    /// Returns the user that the claims describe.
    pub(super) fn map_claims(&self, claims: &Value) -> Result<User, TokenRejection> {
        let claims = &with_float_numbers(claims.clone());
        self.claim_rules.iter().try_for_each(|rule| rule.check(claims))?;
        if matches!(&self.username, AttributeSource::Claim { name, .. } if name == "email")
            && claims.get("email_verified").is_some_and(|is_verified| *is_verified != true)
        {
            return Err("email not verified".into());
        }
        let name = self.username.read_string(claims)?;
        if name.is_empty() {
            return Err("the user name is empty".into());
        }
        let uid = self.uid.as_ref().map(|it| it.read_string(claims)).transpose()?;
        let groups = self.groups.as_ref().map(|it| it.read_strings(claims)).transpose()?;
        let (uid, groups) = (uid.unwrap_or_default(), groups.unwrap_or_default());
        let mut extra = BTreeMap::new();
        if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
            extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, source) in &self.extra {
            extra.insert(key.clone(), source.read_strings(claims)?);
        }
        extra.retain(|_, values| !values.is_empty());
        let user = json!({"username": name, "uid": uid, "groups": groups, "extra": extra});
        self.user_rules.iter().try_for_each(|rule| rule.check(&user))?;
        Ok(User { name, uid, groups, extra: extra.into_iter().collect() })
    }
}

impl ClaimOrExpression {
    fn compile(self, field: &str) -> Result<Option<AttributeSource>, InvalidSetting> {
        let Self { claim: name, prefix, expression } = self;
        let reason = match (name.is_empty(), expression.is_empty(), prefix) {
            (true, true, _) => return Ok(None),
            (false, true, Some(prefix)) => {
                return Ok(Some(AttributeSource::Claim { name, prefix }));
            }
            (true, false, None) => {
                let compiled = ConfiguredExpression::compile(field, &expression, claims_variable());
                return Ok(Some(AttributeSource::Expression(compiled?)));
            }
            (false, false, _) => "claim and expression can't both be set",
            (false, true, None) => "prefix is required when claim is set, and may be empty",
            (true, false, Some(_)) => "prefix may not be specified when expression is set",
        };
        Err(InvalidSetting::new(field, reason))
    }
}

impl AttributeSource {
    fn read_string(&self, claims: &Value) -> Result<String, TokenRejection> {
        match self {
            Self::Claim { name, prefix } => match claims[name].as_str() {
                Some(text) => Ok(format!("{prefix}{text}")),
                None => Err(format!("the claim {name} is missing or is not a string").into()),
            },
            Self::Expression(it) => {
                Ok(it.evaluate(claims, "a string", |value| value.as_str().map(str::to_owned))?)
            }
        }
    }

    fn read_strings(&self, claims: &Value) -> Result<Vec<String>, TokenRejection> {
        const WANTED: &str = "a string or a list of strings";
        match self {
            // Without its groups, a user could escape a rule that denies access to a group.
            Self::Claim { name, .. }
                if claims.get(name).is_none() && !claims["_claim_names"][name].is_null() =>
            {
                Err(format!("{name} is a distributed claim, which is not supported").into())
            }
            Self::Claim { name, prefix } => match strings_of(&claims[name]) {
                Some(texts) => Ok(texts.iter().map(|text| format!("{prefix}{text}")).collect()),
                None => Err(format!("the claim {name} must be {WANTED}").into()),
            },
            Self::Expression(it) => {
                let text = |value: &cel_rules::Value<'_>| value.as_str().map(str::to_owned);
                let texts: Vec<String> = it.evaluate(claims, WANTED, |value| match value {
                    cel_rules::Value::Null => Some(Vec::new()),
                    cel_rules::Value::List(list) => list.iter().map(|it| text(&it)).collect(),
                    other => Some(vec![text(other)?]),
                })?;
                Ok(texts.into_iter().filter(|text| !text.is_empty()).collect())
            }
        }
    }
}

impl CompiledTokenRule {
    fn check(&self, input: &Value) -> Result<(), TokenRejection> {
        match self {
            Self::Claim { name, value } if input[name] != *value => {
                Err(format!("required claim {name} is missing or has another value").into())
            }
            Self::Expression { condition, message } if !condition.is_true(input)? => {
                Err(format!("validation expression '{}' failed: {message}", condition.text).into())
            }
            _ => Ok(()),
        }
    }
}

fn compile_rules(
    list: &str,
    rules: Vec<TokenRule>,
    variable: &ExpressionVariable,
) -> Result<Vec<CompiledTokenRule>, InvalidSetting> {
    let compile = |(index, rule): (usize, TokenRule)| {
        let TokenRule { claim: name, required_value: value, expression, message } = rule;
        let field = &format!("{list}[{index}]");
        require(name.is_empty() != expression.is_empty(), field, "needs claim or expression")?;
        if expression.is_empty() {
            require(message.is_empty(), field, "message may not be specified with claim")?;
            return Ok(CompiledTokenRule::Claim { name, value });
        }
        require(value.is_empty(), field, "requiredValue may not be specified with expression")?;
        let condition =
            ConfiguredExpression::compile_condition(field, &expression, variable.clone())?;
        Ok(CompiledTokenRule::Expression { condition, message })
    };
    rules.into_iter().enumerate().map(compile).collect()
}

fn compile_extra(extra: &[ExtraMapping]) -> Result<Vec<(String, AttributeSource)>, InvalidSetting> {
    let compile = |(index, ExtraMapping { key, value_expression }): (usize, &ExtraMapping)| {
        let field = &format!("claimMappings.extra[{index}]");
        let (domain, path) = key.split_once('/').unwrap_or_default();
        let is_allowed = |it: char| matches!(it, 'a'..='z' | '0'..='9') || PATH_MARKS.contains(it);
        require(
            formats::is_subdomain(domain) && !path.is_empty() && path.chars().all(is_allowed),
            field,
            "the key must be a domain-prefixed path in lower case, such as example.com/tenant",
        )?;
        // Authorizers trust the extra values that Kubernetes defines, such as the name of a node.
        let domain = format!(".{domain}");
        let is_reserved = domain.ends_with(".k8s.io") || domain.ends_with(".kubernetes.io");
        require(!is_reserved, field, "the domains k8s.io and kubernetes.io are reserved")?;
        require(extra[..index].iter().all(|it| it.key != *key), field, "the key is repeated")?;
        let compiled = ConfiguredExpression::compile(field, value_expression, claims_variable())?;
        Ok((key.clone(), AttributeSource::Expression(compiled)))
    };
    /// The punctuation that the path of a URL may contain.
    const PATH_MARKS: &str = "/-._~%!$&'()*+,;=:";
    extra.iter().enumerate().map(compile).collect()
}

/// Returns whether an expression is valid and selects `claims.NAME` or `claims.?NAME`.
fn selects_claim(expression: &str, name: &str) -> bool {
    ConfiguredExpression::compile("", expression, claims_variable())
        .is_ok_and(|it| it.program.uses(&format!("claims.{name}")))
}

/// Reads a claim that is a string, a list of strings, or null.
pub(crate) fn strings_of(claim: &Value) -> Option<Vec<String>> {
    match claim {
        Value::Null => Some(Vec::new()),
        Value::Array(items) => items.iter().map(|it| it.as_str().map(str::to_owned)).collect(),
        other => Some(vec![other.as_str()?.to_owned()]),
    }
}

/// Compat: in kube-apiserver's expressions, every number in the claims is a `double`.
fn with_float_numbers(mut claims: Value) -> Value {
    let mut rest = vec![&mut claims];
    while let Some(value) = rest.pop() {
        match value {
            Value::Object(fields) => rest.extend(fields.values_mut()),
            Value::Array(items) => rest.extend(items),
            Value::Number(_) => *value = value.as_f64().into(),
            _ => {}
        }
    }
    claims
}
