//! Parses `--auth-token`, which selects the token type and the JWT signing options. The key files
//! are read later.
//!
//! Compat: the error messages are etcd's.

use std::path::PathBuf;
use std::time::Duration;

use credentials::token_keys::Method;
use go_text::duration;

/// The default lifetime of a JWT. *Source*: etcd.
const JWT_TTL_DEFAULT: Duration = Duration::from_secs(300);

/// The reason why `--auth-token` is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthTokenError {
    /// The option list is malformed or has an unknown name.
    #[error("auth: invalid auth options")]
    Options,
    /// The signing method is known to Go's JWT library but is not supported by Engram.
    #[error("unsupported signing method: {0}")]
    Method(String),
    /// The signing method requires a key, but none was given.
    #[error("auth: missing key data")]
    MissingKey,
    /// The public and private keys belong to different key pairs.
    #[error("auth: public and private keys don't match")]
    KeyMismatch,
    /// A key file does not contain a valid key of the expected type.
    #[error("{0}")]
    Key(&'static str),
}

/// The parsed value of `--auth-token`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthTokenOptions {
    /// Simple tokens, selected by `simple`.
    Simple,
    /// JWTs, selected by `jwt` followed by its options.
    Jwt(JwtOptions),
    /// No tokens, selected by an empty value.
    None,
}

/// The JWT options of `--auth-token`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtOptions {
    /// The signing method. Tokens signed with any other method are rejected.
    pub(crate) method: Method,
    /// The file of the public key.
    pub(crate) public_key: Option<PathBuf>,
    /// The private key file. For the HMAC methods (`HS…`), the file holds the shared secret.
    pub(crate) private_key: Option<PathBuf>,
    /// The lifetime of a token.
    pub(crate) ttl: Duration,
}

impl AuthTokenOptions {
    /// Parses the flag's value. Unknown JWT options produce warnings.
    ///
    /// *Errors*: the value is invalid; the messages are etcd's.
    pub fn read(text: &str, warnings: &mut Vec<String>) -> Result<Self, AuthTokenError> {
        let mut parts = text.split(',');
        let kind = parts.next().unwrap_or_default();
        let mut options: Vec<(&str, &str)> = Vec::new();
        for part in parts {
            let (name, value) = part.split_once('=').ok_or(AuthTokenError::Options)?;
            if value.contains('=') || options.iter().any(|(known, _)| *known == name) {
                return Err(AuthTokenError::Options);
            }
            options.push((name, value));
        }
        match kind {
            "simple" => Ok(AuthTokenOptions::Simple),
            "jwt" => JwtOptions::read(&options, warnings).map(AuthTokenOptions::Jwt),
            "" => Ok(AuthTokenOptions::None),
            _ => Err(AuthTokenError::Options),
        }
    }
}

impl JwtOptions {
    fn read(options: &[(&str, &str)], warnings: &mut Vec<String>) -> Result<Self, AuthTokenError> {
        let mut method = None;
        let (mut public_key, mut private_key) = (None, None);
        let mut ttl = JWT_TTL_DEFAULT;
        for (name, value) in options {
            match *name {
                "sign-method" => method = Some(*value),
                "pub-key" => public_key = some_path(value),
                "priv-key" => private_key = some_path(value),
                "ttl" if value.is_empty() => {}
                "ttl" => {
                    ttl = duration::parse_unsigned(value).map_err(|_| AuthTokenError::Options)?;
                }
                unknown => warnings.push(format!("unknown JWT option {unknown:?}")),
            }
        }
        let method = method.ok_or(AuthTokenError::Options)?;
        let method = match method {
            // Go's JWT library knows the method `none`, which means unsigned.
            "none" => return Err(AuthTokenError::Method("*jwt.signingMethodNone".to_owned())),
            name => Method::from_name(name).ok_or(AuthTokenError::Options)?,
        };
        Ok(JwtOptions { method, public_key, private_key, ttl })
    }
}

fn some_path(value: &str) -> Option<PathBuf> {
    Some(value).filter(|value| !value.is_empty()).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<AuthTokenOptions, String> {
        AuthTokenOptions::read(text, &mut Vec::new()).map_err(|error| error.to_string())
    }

    #[test]
    fn etcd_auth_token_examples_are_parsed() {
        assert_eq!(read("simple"), Ok(AuthTokenOptions::Simple));
        assert_eq!(read("simple,foo=bar"), Ok(AuthTokenOptions::Simple));
        assert_eq!(read(""), Ok(AuthTokenOptions::None));
        let jwt = "jwt,pub-key=app.rsa.pub,priv-key=app.rsa,sign-method=RS512,ttl=10m";
        assert_eq!(
            read(jwt),
            Ok(AuthTokenOptions::Jwt(JwtOptions {
                method: Method::RS512,
                public_key: Some("app.rsa.pub".into()),
                private_key: Some("app.rsa".into()),
                ttl: Duration::from_secs(600),
            }))
        );
        let mut warnings = Vec::new();
        let unknown = "jwt,sign-method=HS256,priv-key=k,bogus=1";
        AuthTokenOptions::read(unknown, &mut warnings).expect("etcd only warns");
        assert_eq!(warnings, ["unknown JWT option \"bogus\""]);
    }

    #[test]
    fn invalid_auth_token_options_are_rejected_with_etcd_messages() {
        for text in [
            "foo",
            "jwt",
            "jwt,sign-method=XX",
            "jwt,sign-method",
            "jwt,sign-method=HS256,sign-method=HS256,priv-key=k",
            "jwt,sign-method=HS256,priv-key=k,ttl=abc",
            "simple,foo",
            "simple,a=b=c",
        ] {
            assert_eq!(read(text), Err("auth: invalid auth options".to_owned()), "{text}");
        }
        let none = "unsupported signing method: *jwt.signingMethodNone";
        assert_eq!(read("jwt,sign-method=none"), Err(none.to_owned()));
    }
}
