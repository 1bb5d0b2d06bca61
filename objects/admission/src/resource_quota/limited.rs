//! The `limitedResources` of the plugin's configuration: resources and scopes that a namespace may
//! use only if it has a quota for them.

use api_base::status::Status;
use registry::admission::AdmissionAttributes;
use schema::Value;
use serde::{Deserialize, Serialize};
use serde_json::json;
use values::usage::Amounts;

use super::bill::Bill;

/// The entries of `limitedResources`.
#[derive(Debug, Clone, Default)]
pub(crate) struct LimitedResources(Vec<LimitedResource>);

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct LimitedResource {
    api_group: Option<String>,
    resource: String,
    match_contains: Option<Vec<String>>,
    match_scopes: Option<Vec<LimitedScope>>,
}

#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct LimitedScope {
    scope_name: String,
    #[serde(default)]
    operator: String,
    values: Option<Vec<String>>,
}

impl LimitedResources {
    pub(crate) fn read(configuration: &Value) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct QuotaSettings {
            limited_resources: Option<Vec<LimitedResource>>,
        }
        let entries =
            QuotaSettings::deserialize(configuration)?.limited_resources.unwrap_or_default();
        if entries.iter().any(|entry| entry.resource.is_empty()) {
            return Err(serde::de::Error::missing_field("resource"));
        }
        Ok(Self(entries))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Rejects a write that adds usage of a limited resource or scope which no quota covers.
    pub(super) fn require_quotas(
        &self,
        request: &AdmissionAttributes<'_>,
        bill: &Bill,
        quotas: &[Value],
    ) -> Result<(), Status> {
        let applicable: Vec<&Value> =
            quotas.iter().filter(|quota| bill.counts_against(quota)).collect();
        if !bill.adds_usage(&applicable) {
            return Ok(());
        }
        let (group, plural, _) = request.resource();
        let entries = self.0.iter().filter(|it| {
            it.resource == plural && it.api_group.as_deref().unwrap_or_default() == group
        });
        let patterns: Vec<&String> =
            entries.flat_map(|it| it.match_contains.iter().flatten()).collect();
        let is_covered = |name: &str| {
            bill.measure.matches_name(name)
                && applicable.iter().any(|quota| quota["status"]["hard"].get(name).is_some())
        };
        let used = bill.new_usage.growth_from(&Amounts::default());
        let limited =
            used.names().filter(|name| patterns.iter().any(|it| name.contains(it.as_str())));
        let names = limited.filter(|name| !is_covered(name)).collect::<Vec<_>>().join(",");
        if !names.is_empty() {
            return Err(
                request.forbidden(&bill.new, format!("insufficient quota to consume: {names}"))
            );
        }
        // Compat: a scope applies whichever resource its entry names, and its error has code 500.
        let scopes = self.0.iter().flat_map(|it| it.match_scopes.iter().flatten());
        let uncovered: Vec<String> =
            scopes.filter(|it| it.lacks_quota(bill, quotas)).map(LimitedScope::describe).collect();
        if uncovered.is_empty() {
            return Ok(());
        }
        Err(Status::unknown(format!(
            "insufficient quota to match these scopes: [{}]",
            uncovered.join(" ")
        )))
    }
}

impl LimitedScope {
    /// Returns whether the object is in this scope, but in no quota's scope of the same name.
    fn lacks_quota(&self, bill: &Bill, quotas: &[Value]) -> bool {
        let matches = |scope: &Value| {
            let spec = json!({"scopeSelector": {"matchExpressions": [scope]}});
            scope["scopeName"] == self.scope_name && bill.measure.is_in_scope(&spec, &bill.new)
        };
        let covers = |quota: &Value| {
            let lists =
                [&quota["spec"]["scopes"], &quota["spec"]["scopeSelector"]["matchExpressions"]];
            let [mut names, mut expressions] = lists.map(|it| it.as_array().into_iter().flatten());
            names.any(|name| matches(&json!({"scopeName": name, "operator": "Exists"})))
                || expressions.any(matches)
        };
        matches(&json!(self)) && !quotas.iter().any(covers)
    }

    fn describe(&self) -> String {
        let values = self.values.as_deref().unwrap_or_default().join(" ");
        format!("{{{} {} [{values}]}}", self.scope_name, self.operator)
    }
}
