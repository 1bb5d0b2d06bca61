//! Contexts: named sets of endpoints, TLS files and a user name, stored in a per-user file.
//!
//! Invariants: the file is written atomically, with mode 0600 in a directory with mode 0700; it
//! never contains a password.
//!
//! Must not know: how a context is used.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};

use super::show::{self, Doc, MapBuilder, Output, Table, notice};
use crate::ToolError;
use crate::catalogue::Id;

/// The subcommands of `context`.
#[derive(Debug, Subcommand)]
pub(crate) enum ContextVerb {
    /// List the contexts. The current one is marked with a star.
    List,
    /// Switch to a context.
    Use(Name),
    /// Create or update a context.
    Set(Set),
    /// Delete a context.
    Delete(Name),
}

/// The argument of commands that take a context name.
#[derive(Debug, Args)]
pub(crate) struct Name {
    /// The context's name.
    name: String,
}

/// Options of `context set`. The values to store come from the global flags.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// The context's name.
    name: String,
    /// Also switch to this context.
    #[arg(long)]
    current: bool,
}

/// The connection settings stored under one context name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct CtlContext {
    pub(crate) endpoints: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cacert: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cert: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) insecure_skip_tls_verify: bool,
}

/// The content of the contexts file.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Contexts {
    current: Option<String>,
    contexts: BTreeMap<String, CtlContext>,
}

/// Returns the path of the contexts file: `ENGRAM_CONTEXTS` if it is set, otherwise a file in the
/// user's configuration directory.
fn contexts_path() -> Result<PathBuf, ToolError> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    set("ENGRAM_CONTEXTS")
        .or_else(|| set("XDG_CONFIG_HOME").map(|folder| folder.join("engram/contexts.json")))
        .or_else(|| set("HOME").map(|folder| folder.join(".config/engram/contexts.json")))
        .ok_or_else(|| ToolError::new(Id::Context, "neither ENGRAM_CONTEXTS nor HOME is set"))
}

impl Contexts {
    /// Reads the contexts file. A missing file is treated as empty.
    fn load(path: &Path) -> Result<Self, ToolError> {
        let bad =
            |reason: String| ToolError::new(Id::Context, format!("{}: {reason}", path.display()));
        match fs::read_to_string(path) {
            Ok(text) => serde_json::from_str(&text).map_err(|error| bad(error.to_string())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(bad(error.to_string())),
        }
    }

    fn save(&self, path: &Path) -> Result<(), ToolError> {
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            durable::make_folder(folder)?;
        }
        let text = serde_json::to_string_pretty(self).map_err(std::io::Error::other)?;
        Ok(durable::replace(path, &format!("{text}\n"))?)
    }

    fn get(&self, name: &str, path: &Path) -> Result<&CtlContext, ToolError> {
        self.contexts.get(name).ok_or_else(|| {
            let known: Vec<_> = self.contexts.keys().map(String::as_str).collect();
            let known = if known.is_empty() { "no context".to_owned() } else { known.join(", ") };
            let text = format!("no context {name:?} in {}, which has {known}", path.display());
            ToolError::new(Id::Context, text)
        })
    }
}

/// Returns the named context, or else the current one, or `None` if no context is current.
///
/// *Errors*: `Context` if the requested context does not exist or the file cannot be read.
pub(crate) fn selected(name: Option<&str>) -> Result<Option<CtlContext>, ToolError> {
    let Ok(path) = contexts_path() else { return Ok(None) };
    let contexts = Contexts::load(&path)?;
    match name.or(contexts.current.as_deref()) {
        Some(name) => contexts.get(name, &path).cloned().map(Some),
        None => Ok(None),
    }
}

/// Runs a `context` subcommand. `given` holds the settings from the global flags and environment
/// variables.
pub(crate) fn run(output: &Output, verb: ContextVerb, given: CtlContext) -> Result<(), ToolError> {
    let path = contexts_path()?;
    let mut contexts = Contexts::load(&path)?;
    match verb {
        ContextVerb::List => list(output, &contexts, &path),
        ContextVerb::Use(Name { name }) => {
            contexts.get(&name, &path)?;
            contexts.current = Some(name.clone());
            contexts.save(&path)?;
            output.show_line(|| named("current", &name), || format!("switched to context {name}"))
        }
        ContextVerb::Set(Set { name, current }) => {
            if name.is_empty() {
                return Err(ToolError::Usage("a context needs a name".to_owned()));
            }
            let mut context = contexts.contexts.remove(&name).unwrap_or_default();
            context.update(given)?;
            contexts.contexts.insert(name.clone(), context);
            if current || contexts.contexts.len() == 1 {
                contexts.current = Some(name.clone());
            }
            contexts.save(&path)?;
            output.show_line(
                || named("set", &name),
                || format!("context {name} set in {}", path.display()),
            )
        }
        ContextVerb::Delete(Name { name }) => {
            contexts.get(&name, &path)?;
            contexts.contexts.remove(&name);
            if contexts.current.as_deref() == Some(&name) {
                contexts.current = None;
                notice("it was the current context; no context is selected now");
            }
            contexts.save(&path)?;
            output.show_line(|| named("deleted", &name), || format!("context {name} deleted"))
        }
    }
}

impl CtlContext {
    fn update(&mut self, given: CtlContext) -> Result<(), ToolError> {
        if !given.endpoints.is_empty() {
            self.endpoints = given.endpoints;
        }
        if self.endpoints.is_empty() {
            return Err(ToolError::Usage("a context needs --endpoints".to_owned()));
        }
        if given.user.as_ref().is_some_and(|user| user.contains(':')) {
            let text = "specify only the user name: a context never stores a password";
            return Err(ToolError::Usage(text.to_owned()));
        }
        let absolute = |path: Option<PathBuf>| path.map(std::path::absolute).transpose();
        self.cacert = absolute(given.cacert)?.or(self.cacert.take());
        self.cert = absolute(given.cert)?.or(self.cert.take());
        self.key = absolute(given.key)?.or(self.key.take());
        self.user = given.user.or(self.user.take());
        self.insecure_skip_tls_verify |= given.insecure_skip_tls_verify;
        Ok(())
    }
}

fn named(field: &'static str, name: &str) -> Doc {
    MapBuilder::new().with(field, name).into()
}

fn list(output: &Output, contexts: &Contexts, path: &Path) -> Result<(), ToolError> {
    let is_current = |name: &String| contexts.current.as_ref() == Some(name);
    output.show(
        || {
            let to_document = |(name, context): (&String, &CtlContext)| {
                MapBuilder::new()
                    .with("name", name)
                    .with("current", is_current(name))
                    .with("endpoints", context.endpoints.as_slice())
                    .with_nonempty("user", context.user.clone())
                    .into()
            };
            Doc::list(&contexts.contexts, to_document)
        },
        || contexts.contexts.keys().map(|name| format!("{name}\n")).collect::<String>().into(),
        || {
            let mut table = Table::new(&["", "NAME", "ENDPOINTS", "USER", "TLS"]);
            for (name, context) in &contexts.contexts {
                let star = if is_current(name) { "*" } else { "" };
                let tls =
                    if context.cacert.is_some() || context.cert.is_some() { "yes" } else { "-" };
                table.row(vec![
                    star.to_owned(),
                    name.clone(),
                    context.endpoints.join(","),
                    show::table::or_dash(context.user.as_deref().unwrap_or_default()),
                    tls.to_owned(),
                ]);
            }
            table.text(&format!("no contexts in {}", path.display()))
        },
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::{Contexts, CtlContext};

    #[test]
    fn contexts_file_has_mode_0600_and_round_trips() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("engram/contexts.json");
        let mut contexts = Contexts::default();
        let context = CtlContext { endpoints: vec!["a:1".into()], ..CtlContext::default() };
        contexts.contexts.insert("prod".into(), context);
        contexts.save(&path).expect("written");
        let mode = std::fs::metadata(&path).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(Contexts::load(&path).expect("read"), contexts);
        assert_eq!(
            Contexts::load(&path.with_extension("other")).expect("empty"),
            Contexts::default()
        );
    }

    #[test]
    fn corrupt_contexts_file_returns_an_error_that_names_the_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("contexts.json");
        std::fs::write(&path, "{\"contexts\": 7").expect("written");
        let error = Contexts::load(&path).expect_err("damaged");
        assert_eq!(error.entry().id, "E-CTL-004");
        assert!(error.to_string().contains("contexts.json"), "{error}");
    }

    #[test]
    fn context_rejects_a_user_name_that_includes_a_password() {
        let mut context = CtlContext { endpoints: vec!["a:1".into()], ..CtlContext::default() };
        let given = CtlContext { user: Some("root:secret".into()), ..CtlContext::default() };
        let error = context.update(given).expect_err("rejected");
        assert!(!error.to_string().contains("secret"));
    }
}
