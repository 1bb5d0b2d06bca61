//! etcdctl's global flags and their `ETCDCTL_*` environment variables.
//!
//! Invariants: a flag overrides its variable, and both override the context; a setting that none of
//! them provides has etcdctl's default. A password never appears in help text or errors.
//!
//! Must not know: any subcommand.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};

use super::context;
use super::domain::Domain;
use super::global::Global;
use super::local::StoreAccess;
use super::show::units::parse_duration;
use super::show::{Format, Output, notice};
use crate::wire::{DialOptions, Login, tls};
use crate::{CalledAs, ToolError};

const GLOBAL: &str = "Global flags";

/// The global flags, which every subcommand accepts.
///
/// A flag that shares its name with a subcommand's argument has an explicit ID, because clap stores
/// one value per ID.
#[derive(Args)]
pub(crate) struct Flags {
    /// Comma-separated client URLs [default: 127.0.0.1:2379]. The first usable one is chosen:
    /// learners, unresponsive members and members without a leader are skipped.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_ENDPOINTS",
        value_delimiter = ',',
        value_name = "URL",
        help_heading = GLOBAL
    )]
    endpoints: Option<Vec<String>>,
    /// Use the `engram cluster` of this machine, as its administrator. DIR is its --data-dir.
    #[arg(long, global = true, require_equals = true, value_name = "DIR", help_heading = GLOBAL)]
    pub(super) local: Option<Option<PathBuf>>,
    /// The context to use instead of the current one.
    #[arg(
        id = "context-name",
        long = "context",
        global = true,
        env = "ENGRAM_CONTEXT",
        value_name = "NAME",
        help_heading = GLOBAL
    )]
    context: Option<String>,
    /// The output format; json and simple match etcdctl's output.
    #[arg(
        short = 'o',
        long,
        short_alias = 'w',
        alias = "write-out",
        global = true,
        env = "ETCDCTL_WRITE_OUT",
        default_value = "table",
        value_name = "FORMAT",
        help_heading = GLOBAL
    )]
    output: Format,
    /// Print keys and values, and member IDs in JSON, in hexadecimal.
    #[arg(long, global = true, env = "ETCDCTL_HEX", help_heading = GLOBAL)]
    hex: bool,
    /// The user to authenticate as. Prompts for the password (`name:password` is accepted, but is
    /// visible to others in the process list).
    #[arg(
        id = "login-user",
        long = "user",
        global = true,
        env = "ETCDCTL_USER",
        hide_env_values = true,
        value_name = "NAME",
        help_heading = GLOBAL
    )]
    user: Option<String>,
    /// The user's password. Prefer ETCDCTL_PASSWORD or the prompt.
    #[arg(
        id = "login-password",
        long = "password",
        global = true,
        env = "ETCDCTL_PASSWORD",
        hide_env_values = true,
        value_name = "PASSWORD",
        help_heading = GLOBAL
    )]
    password: Option<String>,
    /// An existing token, such as a JWT, to use instead of a user and password.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_AUTH_JWT_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN",
        help_heading = GLOBAL
    )]
    auth_jwt_token: Option<String>,
    /// The CA bundle that verifies the servers' certificates (PEM); defaults to the system's CAs.
    #[arg(long, global = true, env = "ETCDCTL_CACERT", value_name = "FILE", help_heading = GLOBAL)]
    cacert: Option<PathBuf>,
    /// The client's certificate (PEM).
    #[arg(
        id = "tls-cert",
        long = "cert",
        global = true,
        env = "ETCDCTL_CERT",
        value_name = "FILE",
        help_heading = GLOBAL
    )]
    cert: Option<PathBuf>,
    /// The private key of the client certificate (PEM).
    #[arg(
        id = "tls-key",
        long = "key",
        global = true,
        env = "ETCDCTL_KEY",
        value_name = "FILE",
        help_heading = GLOBAL
    )]
    key: Option<PathBuf>,
    /// Connect without TLS to endpoints that have no scheme; `--insecure-transport=false` uses TLS.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_INSECURE_TRANSPORT",
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_value_t = true,
        default_missing_value = "true",
        value_name = "BOOL",
        help_heading = GLOBAL
    )]
    insecure_transport: bool,
    /// Do not verify the server's certificate. Use this only for testing.
    #[arg(long, global = true, env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY", help_heading = GLOBAL)]
    insecure_skip_tls_verify: bool,
    /// Timeout for each request.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_COMMAND_TIMEOUT",
        default_value = "5s",
        value_parser = parse_duration,
        value_name = "DURATION",
        help_heading = GLOBAL
    )]
    command_timeout: Duration,
    /// Timeout for establishing a connection.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_DIAL_TIMEOUT",
        default_value = "2s",
        value_parser = parse_duration,
        value_name = "DURATION",
        help_heading = GLOBAL
    )]
    dial_timeout: Duration,
    /// Interval between keepalive pings during a call; at least 10s is used, as in etcdctl.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_KEEPALIVE_TIME",
        default_value = "2s",
        value_parser = parse_duration,
        value_name = "DURATION",
        help_heading = GLOBAL
    )]
    keepalive_time: Duration,
    /// Timeout for the response to a keepalive ping.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_KEEPALIVE_TIMEOUT",
        default_value = "6s",
        value_parser = parse_duration,
        value_name = "DURATION",
        help_heading = GLOBAL
    )]
    keepalive_timeout: Duration,
    /// The maximum size of a request, in bytes; 0 means 2 MiB.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_MAX_REQUEST_BYTES",
        default_value_t = 0,
        value_name = "BYTES",
        help_heading = GLOBAL
    )]
    max_request_bytes: usize,
    /// The maximum size of a response, in bytes; 0 means no limit.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_MAX_RECV_BYTES",
        default_value_t = 0,
        value_name = "BYTES",
        help_heading = GLOBAL
    )]
    max_recv_bytes: usize,
    /// Print the endpoints and TLS settings in use to standard error.
    #[arg(long, global = true, env = "ETCDCTL_DEBUG", help_heading = GLOBAL)]
    debug: bool,
    #[command(flatten)]
    pub(crate) domain: Domain,
}

impl Flags {
    /// Combines the flags, environment variables and context, and prompts for a missing password.
    /// When the program is invoked as `etcdctl`, only an explicitly named context applies, not the
    /// current one.
    ///
    /// *Errors*: `Context`, `TlsFiles`, `Password`.
    pub(crate) fn resolve(self, invoked_as: CalledAs) -> Result<Global, ToolError> {
        // With explicit endpoints the contexts file is not read, so a corrupt file does no harm.
        let context = match (&self.context, &self.endpoints) {
            (None, Some(_)) => context::CtlContext::default(),
            (None, None) if invoked_as != CalledAs::Engram => context::CtlContext::default(),
            (name, _) => context::selected(name.as_deref())?.unwrap_or_default(),
        };
        let files = tls::Files {
            cacert: self.cacert.or(context.cacert),
            cert: self.cert.or(context.cert),
            key: self.key.or(context.key),
            skip_verify: self.insecure_skip_tls_verify || context.insecure_skip_tls_verify,
            valid_for: self.domain.required_server_name().map(str::to_owned),
        };
        let endpoints = self
            .endpoints
            .or_else(|| (!context.endpoints.is_empty()).then_some(context.endpoints))
            .unwrap_or_else(|| vec!["127.0.0.1:2379".to_owned()]);
        let configured = files.has_any_file() || files.skip_verify || files.valid_for.is_some();
        let dialing = DialOptions {
            reconnects: true,
            dial_timeout: self.dial_timeout,
            request_timeout: Some(self.command_timeout),
            keepalive: Some((self.keepalive_time, self.keepalive_timeout)),
            tls: configured.then(|| files.config()).transpose()?,
            tls_by_default: files.has_any_file() || !self.insecure_transport,
        };
        if self.debug {
            notice(format!("endpoints {}", endpoints.join(",")));
            notice(format!("tls by default {}, {files:?}", dialing.tls_by_default));
        }
        Ok(Global {
            invoked_as,
            endpoints: endpoints.iter().map(|endpoint| endpoint.trim().to_owned()).collect(),
            output: Output { format: self.output, hex: self.hex },
            dialing,
            tls_files: files,
            login: resolve_login(self.user.or(context.user), self.password, self.auth_jwt_token)?,
            command_timeout: self.command_timeout,
            send_bytes_max: if self.max_request_bytes == 0 {
                2 << 20
            } else {
                self.max_request_bytes
            },
            receive_bytes_max: if self.max_recv_bytes == 0 {
                usize::MAX
            } else {
                self.max_recv_bytes
            },
        })
    }

    /// Replaces the endpoints and all credentials, which the environment may have set for another
    /// cluster.
    pub(super) fn use_store(&mut self, store: StoreAccess, keeps_endpoints: bool) {
        if !keeps_endpoints {
            self.endpoints = Some(store.endpoints);
        }
        self.cacert = Some(store.ca);
        self.cert = Some(store.identity.clone());
        self.key = Some(store.identity);
        self.context = None;
        self.user = None;
        self.auth_jwt_token = None;
        self.insecure_skip_tls_verify = false;
    }

    /// Returns the flag values that can be stored in a context.
    pub(crate) fn as_context(&self) -> context::CtlContext {
        context::CtlContext {
            endpoints: self.endpoints.clone().unwrap_or_default(),
            cacert: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
            user: self.user.clone(),
            insecure_skip_tls_verify: self.insecure_skip_tls_verify,
        }
    }

    /// Returns only the output settings, for subcommands that contact no server.
    pub(crate) fn output(&self) -> Output {
        Output { format: self.output, hex: self.hex }
    }
}

/// Determines the credentials by etcdctl's rules: a token, `name:password`, or a user name and a
/// separate password.
pub(crate) fn resolve_login(
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
) -> Result<Login, ToolError> {
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        return Ok(Login::Token(token));
    }
    let Some(user) = user.filter(|user| !user.is_empty()) else { return Ok(Login::Anonymous) };
    if let Some(password) = password.filter(|password| !password.is_empty()) {
        return Ok(Login::Password { user, password });
    }
    if let Some((user, password)) = user.split_once(':') {
        return Ok(Login::Password { user: user.to_owned(), password: password.to_owned() });
    }
    let password = super::prompt::password(&format!("Password of {user}: "))?;
    Ok(Login::Password { user, password })
}
