//! Static bearer tokens from a file with one `token,user,uid[,"group1,group2"]` entry per line.
//!
//! Compat: the format of kube-apiserver's `--token-auth-file`.

use std::collections::HashMap;
use std::path::Path;

use super::user::User;

/// A map from static bearer tokens to users.
#[derive(Debug, Default)]
pub struct Tokens(HashMap<String, User>);

/// The error for a token file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokensError {
    /// The file cannot be read.
    #[error("cannot read the token file {path}: {source}")]
    Unreadable {
        /// The path of the file.
        path: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A line has fewer than three columns.
    #[error("line {line} of the token file has fewer than 3 columns: token, user, uid")]
    TooFewColumns {
        /// The line number, starting at 1.
        line: usize,
    },
}

impl Tokens {
    /// Reads a token file. *Errors*: the file cannot be read, or a line has too few columns.
    pub fn read(path: &Path) -> Result<Self, TokensError> {
        let text = std::fs::read_to_string(path).map_err(|source| TokensError::Unreadable {
            path: path.display().to_string(),
            source,
        })?;
        Self::parse(&text)
    }

    /// Parses the contents of a token file. Lines without a token are skipped. As in
    /// kube-apiserver, the last line wins if a token appears more than once.
    pub fn parse(text: &str) -> Result<Self, TokensError> {
        let mut tokens = HashMap::new();
        for (at, line) in text.lines().enumerate() {
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            let mut columns = split_columns(line).into_iter();
            let (Some(token), Some(name), Some(uid)) =
                (columns.next(), columns.next(), columns.next())
            else {
                return Err(TokensError::TooFewColumns { line: at + 1 });
            };
            if token.is_empty() {
                continue;
            }
            let groups = columns.next().unwrap_or_default();
            let groups = groups.split(',').map(str::trim).filter(|group| !group.is_empty());
            let groups = groups.map(str::to_owned).collect();
            let user = User { name, uid, groups, ..User::default() };
            tokens.insert(token, user);
        }
        Ok(Tokens(tokens))
    }

    /// Adds a token for a user.
    pub fn add(&mut self, token: String, user: User) {
        self.0.insert(token, user);
    }

    /// Returns the user that a token belongs to.
    pub fn user(&self, token: &str) -> Option<&User> {
        self.0.get(token)
    }
}

/// Splits a CSV line into columns. A quoted column may contain commas, and a doubled quote stands
/// for one quote.
fn split_columns(line: &str) -> Vec<String> {
    let mut columns = vec![String::new()];
    let mut quoted = false;
    let mut characters = line.trim().chars().peekable();
    while let Some(character) = characters.next() {
        let column = columns.last_mut().expect("never empty");
        match character {
            '"' if quoted && characters.peek() == Some(&'"') => {
                characters.next();
                column.push('"');
            }
            '"' => quoted = !quoted,
            ',' if !quoted => columns.push(String::new()),
            other => column.push(other),
        }
    }
    columns.into_iter().map(|column| column.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_kube_apiserver_token_file_format() {
        let text =
            "admin-token,admin,1,\"system:masters,dev\"\n\nplain,ann,4\nplain,joe,2\n,nobody,3\n";
        let tokens = Tokens::parse(text).expect("valid");
        let admin = tokens.user("admin-token").expect("there");
        assert_eq!(admin.groups, ["system:masters", "dev"]);
        assert_eq!(tokens.user("plain").expect("there").name, "joe");
        assert!(tokens.user("").is_none());
        assert!(tokens.user("other").is_none());
    }

    #[test]
    fn line_with_too_few_columns_is_reported_by_number() {
        let error = Tokens::parse("a,b,c\nx,y\n").expect_err("short");
        assert!(error.to_string().starts_with("line 2 "), "{error}");
    }
}
