//! Prompts the user for passwords without echoing them.
//!
//! Invariants: a typed password is never displayed; the terminal mode is restored, even if the
//! prompt is interrupted. Without a terminal, one line is read from standard input.

use std::io::{BufRead as _, IsTerminal as _};

use ratatui::crossterm::event::{Event, KeyCode, KeyEventKind, KeyModifiers, read};
use ratatui::crossterm::terminal::{disable_raw_mode, enable_raw_mode};

use super::show::notice;
use crate::ToolError;
use crate::catalogue::Id;

/// Prompts for a password.
///
/// *Errors*: `Password` if the prompt is interrupted, or if there is no terminal and standard input
/// is empty.
pub(crate) fn password(prompt: &str) -> Result<String, ToolError> {
    if !std::io::stdin().is_terminal() {
        return read_first_line();
    }
    // The prompt goes to standard error, because standard output may be redirected to a file.
    eprint!("{prompt}");
    enable_raw_mode()?;
    let typed = read_without_echo();
    disable_raw_mode()?;
    notice("");
    typed
}

/// Prompts for a new password and, on a terminal, for its confirmation.
///
/// *Errors*: `Password` if the password is empty or the two entries differ.
pub(crate) fn new_password(user: &str) -> Result<String, ToolError> {
    let first = password(&format!("Password of {user}: "))?;
    if first.is_empty() {
        return Err(ToolError::new(Id::Password, "the password is empty"));
    }
    if std::io::stdin().is_terminal() {
        let second = password(&format!("Type password of {user} again for confirmation: "))?;
        if first != second {
            return Err(ToolError::new(Id::Password, "the two passwords differ"));
        }
    }
    Ok(first)
}

/// Reads the first line of standard input, for `--interactive=false`.
pub(crate) fn read_first_line() -> Result<String, ToolError> {
    let mut line = String::new();
    if std::io::stdin().lock().read_line(&mut line)? == 0 {
        return Err(ToolError::new(
            Id::Password,
            "no terminal for the prompt, and standard input is empty",
        ));
    }
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn read_without_echo() -> Result<String, ToolError> {
    let mut typed = String::new();
    loop {
        let Event::Key(key) = read()? else { continue };
        if key.kind == KeyEventKind::Release {
            continue;
        }
        match key.code {
            KeyCode::Enter => return Ok(typed),
            KeyCode::Backspace => {
                typed.pop();
            }
            KeyCode::Char('c' | 'd') if key.modifiers.contains(KeyModifiers::CONTROL) => {
                return Err(ToolError::new(Id::Password, "interrupted"));
            }
            KeyCode::Char('u') if key.modifiers.contains(KeyModifiers::CONTROL) => typed.clear(),
            KeyCode::Char(character) => typed.push(character),
            _ => {}
        }
    }
}
