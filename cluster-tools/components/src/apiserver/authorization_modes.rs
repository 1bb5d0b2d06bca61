//! Parses `--authorization-mode` and checks the policy file flag that ABAC mode needs. The rules
//! are kube-apiserver's, so that a mistyped mode is never mistaken for a working protection.
//!
//! Must not know: how a mode makes its decisions.

use anyhow::{Result, bail};
use apiserver::serve::AuthorizationMode;

/// Parses all values of the flag, each of which is a comma-separated list. No value means
/// `AlwaysAllow`.
///
/// *Errors*: all problems in one message, with kube-apiserver's wording where it has the same
/// check.
pub(crate) fn read(values: &[String], policy_file: Option<&str>) -> Result<Vec<AuthorizationMode>> {
    // Compat: an empty value is an empty list, but an empty element of a list is an invalid mode.
    let given = values.iter().filter(|value| !value.is_empty());
    let names: Vec<&str> = given.flat_map(|value| value.split(',')).collect();
    let (mut modes, mut errors) = (Vec::new(), Vec::new());
    for name in &names {
        match AuthorizationMode::from_name(name) {
            Some(AuthorizationMode::Abac) if policy_file.is_none() => {
                let text = "authorization-mode ABAC's authorization policy file not passed";
                errors.push(text.to_owned());
            }
            Some(mode) => modes.push(mode),
            None => errors.push(format!("authorization-mode {name:?} is not a valid mode")),
        }
    }
    if policy_file.is_some() && !names.contains(&"ABAC") {
        let text = "cannot specify --authorization-policy-file without mode ABAC";
        errors.push(text.to_owned());
    }
    let is_repeated = |at: usize| names[..at].contains(&names[at]);
    if (0..names.len()).any(is_repeated) {
        let quoted: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
        let quoted = quoted.join(" ");
        errors.push(format!("authorization-mode [{quoted}] has mode specified more than once"));
    }
    if modes.is_empty() {
        modes.push(AuthorizationMode::AlwaysAllow);
    }
    match errors.as_slice() {
        [] => Ok(modes),
        [one] => bail!("{one}"),
        several => bail!("[{}]", several.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use AuthorizationMode::{AlwaysAllow, AlwaysDeny, Node, Rbac};

    use super::*;

    type ModesRead = Result<Vec<AuthorizationMode>, String>;

    fn read(values: &[String], policy_file: Option<&str>) -> ModesRead {
        super::read(values, policy_file).map_err(|error| error.to_string())
    }

    #[test]
    fn authorization_modes_are_validated_like_kube_apiserver() {
        let not_valid = |mode: &str| format!("authorization-mode {mode:?} is not a valid mode");
        let table: [(&[&str], ModesRead); 10] = [
            (&[], Ok(vec![AlwaysAllow])),
            (&[""], Ok(vec![AlwaysAllow])),
            (&["RBAC,Node"], Ok(vec![Rbac, Node])),
            (&["Node", "RBAC"], Ok(vec![Node, Rbac])),
            (&["AlwaysDeny,AlwaysAllow"], Ok(vec![AlwaysDeny, AlwaysAllow])),
            (&["rbac"], Err(not_valid("rbac"))),
            (&["Node, RBAC"], Err(not_valid(" RBAC"))),
            (&["RBAC,"], Err(not_valid(""))),
            (&["rbac,,Node"], Err(format!("[{}, {}]", not_valid("rbac"), not_valid("")))),
            (
                &["RBAC", "RBAC"],
                Err("authorization-mode [\"RBAC\" \"RBAC\"] has mode specified more than once"
                    .to_owned()),
            ),
        ];
        for (values, wanted) in table {
            let values: Vec<String> = values.iter().map(|value| (*value).to_owned()).collect();
            assert_eq!(read(&values, None), wanted, "{values:?}");
        }
    }

    #[test]
    fn abac_mode_and_its_policy_file_must_be_specified_together() {
        let modes = |mode: &str, file| read(&[mode.to_owned()], file);
        assert_eq!(modes("ABAC", Some("f")), Ok(vec![AuthorizationMode::Abac]));
        let missing = "authorization-mode ABAC's authorization policy file not passed";
        assert_eq!(modes("ABAC", None), Err(missing.to_owned()));
        let alone = "cannot specify --authorization-policy-file without mode ABAC";
        assert_eq!(modes("RBAC", Some("f")), Err(alone.to_owned()));
    }
}
