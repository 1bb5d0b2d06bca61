//! A minimal shell interpreter for simulated nodes. It executes nothing; it computes how long a
//! script would take, what it would print and how it would exit.
//!
//! Invariant: it reads a script once, from left to right, and gives up at the first unknown command
//! that it would have to run. Loops are therefore not supported.

mod output;

use std::time::Duration;

use self::output::OutputTarget;
pub use self::output::ScriptOutput;

/// The maximum script length. The outcome of a longer script is unknown.
const SCRIPT_BYTES_MAX: usize = 16 * 1024;
/// The maximum length of a variable's value. A longer value is treated as unknown.
const VALUE_BYTES_MAX: usize = 256;
/// A marker within a shell word for a value that only a real shell could expand.
const UNKNOWN: &str = "\0";
/// A marker for an unquoted `>`.
const REDIRECT: char = '\u{1}';
/// A marker that is replaced by the current date when the output is printed.
const DATE: char = '\u{2}';
/// The maximum output size. After a script has printed more, the rest of its outcome is unknown.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;

/// Environment variables as name and value pairs. A later pair overrides an earlier pair with the
/// same name.
pub type Environment<'a> = &'a [(&'a str, &'a str)];

/// How a script ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptEnd {
    /// The script exits with this code.
    Exit(i32),
    /// The script runs until it is stopped.
    Never,
    /// The script reaches a command or syntax that this interpreter does not support.
    Unknown,
}

/// The simulated outcome of a command line.
#[derive(Debug, PartialEq, Eq)]
pub struct ScriptRun {
    /// The time until the script exits or reaches an unsupported command.
    pub takes: Duration,
    /// How the script ends.
    pub end: ScriptEnd,
    /// The script's output, in order.
    pub output: Vec<ScriptOutput>,
    /// The files that the script removes and does not recreate, each with the time of removal.
    pub removed: Vec<(String, Duration)>,
}

/// Simulates a command line, which may invoke a shell.
pub fn simulate(words: &[&str], environment: Environment<'_>) -> ScriptRun {
    let mut shell = Shell { environment, ..Shell::default() };
    let result = match words {
        [name, rest @ ..] if matches!(base_name(name), "sh" | "bash" | "ash" | "dash") => {
            let options = rest.iter().take_while(|word| word.starts_with('-')).count();
            let has = |letter| rest[..options].iter().any(|option| option.contains(letter));
            shell.exits_on_error = has('e');
            let script = rest.get(options).filter(|it| has('c') && it.len() <= SCRIPT_BYTES_MAX);
            script.map_or(Err(ScriptEnd::Unknown), |it| shell.script(it))
        }
        _ => shell.command(words),
    };
    let end = result.map_or_else(|end| end, ScriptEnd::Exit);
    ScriptRun { takes: shell.elapsed, end, output: shell.output, removed: shell.removed }
}

fn look_up<'a>(environment: Environment<'a>, name: &str) -> Option<&'a str> {
    environment.iter().rfind(|it| it.0 == name).map(|it| it.1)
}

fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The exit status of a command, or `Err` if the whole script ends.
type CommandStatus = Result<i32, ScriptEnd>;

/// The interpreter's state within an `if` statement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Branch {
    Condition,
    Chosen,
    /// The current branch is skipped, but a later branch may still be taken.
    Open,
    /// The current branch and all later branches are skipped.
    Closed,
}

#[derive(Default)]
struct Shell<'a> {
    environment: Environment<'a>,
    output: Vec<ScriptOutput>,
    output_bytes: usize,
    target: OutputTarget,
    elapsed: Duration,
    removed: Vec<(String, Duration)>,
    exits_on_error: bool,
    status: i32,
    branches: Vec<Branch>,
}

impl Shell<'_> {
    fn script(&mut self, mut rest: &str) -> CommandStatus {
        let mut before = ";";
        while !rest.is_empty() {
            let (words, after) =
                next_command(&mut rest, self.environment).ok_or(ScriptEnd::Unknown)?;
            if words.is_empty() {
                continue;
            }
            let is_due = before == ";" || (before == "&&") == (self.status == 0);
            before = after;
            let words = words.iter().map(String::as_str);
            let words: Vec<_> = words.skip_while(|word| self.keyword(word, is_due)).collect();
            if is_due && self.is_active() && !words.is_empty() {
                let (words, target) = output::without_redirections(words);
                self.target = target;
                self.status = self.command(&words)?;
                let is_tested = after != ";" || self.branches.contains(&Branch::Condition);
                if self.exits_on_error && self.status != 0 && !is_tested {
                    break;
                }
            }
        }
        Ok(self.status)
    }

    fn is_active(&self) -> bool {
        !matches!(self.branches.last(), Some(Branch::Open | Branch::Closed))
    }

    /// Updates the branch state for a keyword of an `if` statement. Returns whether the word is
    /// such a keyword.
    fn keyword(&mut self, word: &str, is_due: bool) -> bool {
        if word == "if" {
            let is_run = is_due && self.is_active();
            self.branches.push(if is_run { Branch::Condition } else { Branch::Closed });
            return true;
        }
        let Some(branch) = self.branches.last_mut() else { return false };
        match (word, *branch) {
            ("then", Branch::Condition) => {
                let holds = std::mem::take(&mut self.status) == 0;
                *branch = if holds { Branch::Chosen } else { Branch::Open };
            }
            ("elif", Branch::Open) => *branch = Branch::Condition,
            ("else", Branch::Open) => *branch = Branch::Chosen,
            ("then" | "elif" | "else", _) => *branch = Branch::Closed,
            ("fi", _) => drop(self.branches.pop()),
            _ => return false,
        }
        true
    }

    fn command(&mut self, words: &[&str]) -> CommandStatus {
        let (name, arguments) = words.split_first().ok_or(ScriptEnd::Unknown)?;
        match (base_name(name), arguments) {
            ("pause", _) | ("sleep", ["infinity" | "inf"]) | ("tail", ["-f", ..]) => {
                return Err(ScriptEnd::Never);
            }
            ("sleep", [time]) => {
                self.elapsed =
                    self.elapsed.saturating_add(duration(time).ok_or(ScriptEnd::Unknown)?);
            }
            ("exit", []) => return Err(ScriptEnd::Exit(self.status)),
            ("exit", [code]) => {
                return Err(code
                    .parse()
                    .map_or(ScriptEnd::Unknown, |it: i32| ScriptEnd::Exit(it & 255)));
            }
            ("exec", [program, ..]) if base_name(program) != "exec" => {
                return Err(ScriptEnd::Exit(self.command(arguments)?));
            }
            ("false", _) => return Ok(1),
            ("test", operands) | ("[", [operands @ .., "]"]) | ("[[", [operands @ .., "]]"]) => {
                return compare(operands).map(|holds| i32::from(!holds)).ok_or(ScriptEnd::Unknown);
            }
            ("set", [options, ..]) if options.contains('e') => {
                self.exits_on_error = options.starts_with('-');
            }
            ("rm", files) => {
                let files = files.iter().filter(|it| !it.starts_with('-'));
                self.removed.extend(files.map(|&file| (file.to_owned(), self.elapsed)));
            }
            ("touch", files) => self.removed.retain(|(file, _)| !files.contains(&file.as_str())),
            ("true" | ":" | "set" | "trap", _) => {}
            _ if self.output_bytes > OUTPUT_BYTES_MAX => return Err(ScriptEnd::Unknown),
            (name, _) => {
                let text = output::command_output(name, arguments, self.environment)
                    .ok_or(ScriptEnd::Unknown)?;
                self.output_bytes += text.len();
                if self.target != OutputTarget::File {
                    let is_error = self.target == OutputTarget::Stderr;
                    self.output.push(ScriptOutput { after: self.elapsed, is_error, text });
                }
            }
        }
        Ok(0)
    }
}

/// Consumes the next command of a script, and returns its words and the operator after it (`;`,
/// `&&` or `||`). Returns `None` for pipes, subshells and background jobs.
fn next_command(
    rest: &mut &str,
    environment: Environment<'_>,
) -> Option<(Vec<String>, &'static str)> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let operator = loop {
        let Some(letter) = take_letter(rest) else { break ";" };
        match (letter, quote) {
            _ if quote == Some(letter) => quote = None,
            ('$', None | Some('"')) => {
                *word.get_or_insert_default() += &variable(rest, environment)?
            }
            ('\\', None | Some('"')) => match take_letter(rest)? {
                '\n' => {}
                plain if quote.is_some() && !"$`\"\\".contains(plain) => {
                    word.get_or_insert_default().extend(['\\', plain]);
                }
                escaped => word.get_or_insert_default().push(escaped),
            },
            ('"' | '\'', None) => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (' ' | '\t' | '\r', None) => words.extend(word.take()),
            (';' | '\n', None) => break ";",
            ('#', None) if word.is_none() => *rest = &rest[rest.find('\n').unwrap_or(rest.len())..],
            ('&' | '|', None) if rest.starts_with(letter) => {
                take_letter(rest);
                break if letter == '&' { "&&" } else { "||" };
            }
            ('&', None) if word.as_ref().is_some_and(|it| it.ends_with(REDIRECT)) => {
                word.get_or_insert_default().push(letter);
            }
            ('>', None) => {
                words.extend(
                    word.take_if(|it| !matches!(it.as_str(), "1" | "2") && !it.ends_with(REDIRECT)),
                );
                word.get_or_insert_default().push(REDIRECT);
            }
            ('&' | '|' | '(' | '{' | '`', None) => return None,
            _ => word.get_or_insert_default().push(letter),
        }
    };
    words.extend(word);
    quote.is_none().then_some((words, operator))
}

fn take_letter(rest: &mut &str) -> Option<char> {
    let letter = rest.chars().next()?;
    *rest = &rest[letter.len_utf8()..];
    Some(letter)
}

/// Consumes and expands the variable reference after a `$`: `NAME`, `{NAME}`, or Kubernetes'
/// `(NAME)`.
fn variable(rest: &mut &str, environment: Environment<'_>) -> Option<String> {
    let is_behind_name = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let (name, after) = match rest.strip_prefix(['{', '(']) {
        Some(inner) => inner.split_once(['}', ')'])?,
        None => rest.split_at(rest.find(is_behind_name).unwrap_or(rest.len())),
    };
    let written = &rest[..rest.len() - after.len()];
    let name = if written == "(hostname)" { "HOSTNAME" } else { name };
    let value = match look_up(environment, name) {
        Some(value) if value.len() <= VALUE_BYTES_MAX => value.to_owned(),
        _ if written == "(date)" => format!("{UNKNOWN}{DATE}"),
        _ => format!("{UNKNOWN}${written}"),
    };
    *rest = after;
    Some(value)
}

fn compare(operands: &[&str]) -> Option<bool> {
    let &[left, operator, right] = operands else { return None };
    let order = || Some(left.parse::<i64>().ok()?.cmp(&right.parse().ok()?));
    Some(match operator {
        _ if left.contains(UNKNOWN) || right.contains(UNKNOWN) => return None,
        "=" | "==" => left == right,
        "!=" => left != right,
        "-eq" => order()?.is_eq(),
        "-ne" => order()?.is_ne(),
        "-lt" => order()?.is_lt(),
        "-le" => order()?.is_le(),
        "-gt" => order()?.is_gt(),
        "-ge" => order()?.is_ge(),
        _ => return None,
    })
}

/// Parses an argument of `sleep`: seconds, or a number with the suffix `s`, `m`, `h` or `d`.
fn duration(text: &str) -> Option<Duration> {
    let end = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let unit = match suffix {
        "" | "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        "d" => 86_400.0,
        _ => return None,
    };
    let seconds: f64 = number.parse().ok()?;
    Duration::try_from_secs_f64(seconds * unit).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(text: &str) -> ScriptRun {
        simulate(&["/bin/sh", "-c", text], &[("N", "2")])
    }

    #[test]
    fn simulated_exit_code_matches_a_real_shell() {
        for text in [
            "false && exit 3",
            "false && exit 3 || exit 4",
            "true || exit 3; false; exit",
            "echo 'a; exit 1' \"$(date) && b\" >&2 # exit 2",
            "set -e\nfalse || true\nfalse && true\nfalse\nexit 7",
            "[ \"$N\" -gt 1 ] &&\n exit ${N}0",
            "if [ $N = 1 ]; then exit 1; elif test $N = 2; then exit 300; else exit 3; fi",
            "if false; then if true; then nginx; fi; fi",
            "exec true; exit 1",
        ] {
            let expected =
                std::process::Command::new("sh").args(["-c", text]).env("N", "2").output();
            assert_eq!(
                script(text).end,
                ScriptEnd::Exit(expected.unwrap().status.code().unwrap()),
                "{text}"
            );
        }
    }

    #[test]
    fn simulated_output_matches_a_real_shell() {
        for text in [
            "echo a  'b  c' \"$N\"; echo -n d; false && echo e; printenv N",
            "echo a >&2; echo b>/dev/null; echo c >> /dev/null; echo '>' d 2>&1; echo e 1>&2",
            "printf \"%s=%d\\n\" a $N",
        ] {
            let expected =
                std::process::Command::new("sh").args(["-c", text]).env("N", "2").output();
            let expected = expected.expect("a shell");
            for (is_error, expected) in [(false, expected.stdout), (true, expected.stderr)] {
                let simulated =
                    script(text).output.into_iter().filter(|it| it.is_error == is_error);
                let simulated: String =
                    simulated.map(|it| it.text(jiff::Timestamp::UNIX_EPOCH)).collect();
                assert_eq!(simulated, String::from_utf8_lossy(&expected), "{text}");
            }
        }
    }

    #[test]
    fn skipped_sleep_commands_take_no_time() {
        assert_eq!(script("sleep 1m; false && sleep 9; sleep $N").takes.as_secs(), 62);
    }

    #[test]
    fn unsupported_commands_and_syntax_give_an_unknown_outcome() {
        for text in
            ["nginx; exit 1", "sleep -1", "sleep 1e999", "exit $X", "true | a", "echo 'é", "${"]
        {
            assert_eq!(script(text).end, ScriptEnd::Unknown, "{text}");
        }
    }
}
