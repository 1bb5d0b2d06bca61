//! The format of transcript scripts.
//!
//! ```text
//! == NAME            a section; its requirements follow after a comma
//! file NAME … end    a file that the commands of the section can use
//! $ …                a command, without the program name. It may start with environment
//!                    variables ("NAME=value"), and end with an input file (<NAME) and a
//!                    name that captures the n-th word of its output (=> NAME n)
//! & …                a watch, which keeps running during the following commands
//! end watches        stops all watches
//! & … => nothing     a watch that must print nothing; any other watch must print something
//! {NAME}             a value captured from an earlier command
//! ```
//!
//! Must not know: how the commands are run.

use anyhow::{Context, Result, bail};

/// A group of related script lines.
#[derive(Debug, Default, Clone)]
pub struct Section {
    /// The name of the section.
    pub name: String,
    /// The section's requirements other than a server. May be empty.
    pub needs: String,
    /// The files that the section's commands use, with their contents.
    pub files: Vec<(String, String)>,
    /// The steps to run, in order.
    pub steps: Vec<ScriptStep>,
}

/// One line of a section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScriptStep {
    /// A command that runs to completion.
    Run(ScriptLine),
    /// A watch command that keeps running during the following steps.
    Watch(ScriptLine),
    /// Stops all running watches.
    End,
}

/// A command line, without the program.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct ScriptLine {
    /// The command's environment variables.
    pub variables: Vec<(String, String)>,
    /// The command's arguments.
    pub words: Vec<String>,
    /// The file to use as standard input.
    pub input: Option<String>,
    /// The name under which to capture a word of the output, and that word's position, counting
    /// from 1.
    pub keeps: Option<(String, usize)>,
    /// Whether the line is a watch that must print nothing.
    pub is_silent: bool,
}

impl Section {
    /// Returns the section's commands.
    pub fn lines(&self) -> impl Iterator<Item = &ScriptLine> {
        self.steps.iter().filter_map(|step| match step {
            ScriptStep::Run(line) | ScriptStep::Watch(line) => Some(line),
            ScriptStep::End => None,
        })
    }
}

impl ScriptLine {
    fn read(text: &str) -> Result<Self> {
        let (text, keeps) = match text.split_once(" => ") {
            Some((text, kept)) => (text, Some(kept)),
            None => (text, None),
        };
        let mut line = Self { words: split_words(text), ..Self::default() };
        if let Some(kept) = keeps {
            let (name, word) = kept.split_once(' ').context("a name and the number of a word")?;
            line.keeps = Some((name.to_owned(), word.parse().context("the number of a word")?));
        }
        if let Some(input) = line.words.last().and_then(|word| word.strip_prefix('<')) {
            line.input = Some(input.to_owned());
            line.words.pop();
        }
        while let Some((name, value)) = line.words.first().and_then(|word| word.split_once('='))
            && !name.is_empty()
            && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
        {
            line.variables.push((name.to_owned(), value.to_owned()));
            line.words.remove(0);
        }
        Ok(line)
    }

    /// Formats the command for messages.
    #[must_use]
    pub fn display(&self) -> String {
        let variables = self.variables.iter().map(|(name, value)| format!("{name}={value:?} "));
        variables.collect::<String>() + &self.words.join(" ")
    }
}

/// Parses a script.
///
/// *Errors*: a line is malformed or outside a section, or a section does not stop its watches.
pub fn parse(text: &str) -> Result<Vec<Section>> {
    let mut sections: Vec<Section> = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line.starts_with('#') || line.trim().is_empty() {
            continue;
        }
        if let Some(name) = line.strip_prefix("== ") {
            let (name, needs) = name.split_once(", ").unwrap_or((name, ""));
            let (name, needs) = (name.to_owned(), needs.to_owned());
            sections.push(Section { name, needs, ..Section::default() });
            continue;
        }
        let Some(section) = sections.last_mut() else { bail!("before any section: {line}") };
        if let Some(name) = line.strip_prefix("file ") {
            let text: Vec<&str> = lines.by_ref().take_while(|line| *line != "end").collect();
            section.files.push((name.to_owned(), text.join("\n") + "\n"));
        } else if let Some(command) = line.strip_prefix("$ ") {
            section.steps.push(ScriptStep::Run(ScriptLine::read(command)?));
        } else if let Some(command) = line.strip_prefix("& ") {
            let silent = command.strip_suffix(" => nothing");
            let line = ScriptLine::read(silent.unwrap_or(command))?;
            let is_silent = silent.is_some();
            section.steps.push(ScriptStep::Watch(ScriptLine { is_silent, ..line }));
        } else if line == "end watches" {
            section.steps.push(ScriptStep::End);
        } else {
            bail!("neither a section, a file nor a command: {line}");
        }
    }
    for section in &sections {
        let last = section.steps.iter().rfind(|step| !matches!(step, ScriptStep::Run(_)));
        if matches!(last, Some(ScriptStep::Watch(_))) {
            bail!("{}: a watch is not ended", section.name);
        }
    }
    Ok(sections)
}

/// Splits a line at spaces, keeping quoted words together.
fn split_words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.trim();
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    words
}

#[cfg(test)]
mod tests {
    use super::{ScriptLine, ScriptStep, parse, split_words};

    #[test]
    fn quotes_hold_words_together() {
        assert_eq!(split_words("get -l \"a in (b)\" x"), ["get", "-l", "a in (b)", "x"]);
        assert_eq!(split_words("patch -p {\"a\":1}"), ["patch", "-p", "{\"a\":1}"]);
        assert_eq!(split_words("put a \"\" b"), ["put", "a", "", "b"]);
    }

    #[test]
    fn environment_variables_are_parsed_before_the_arguments() {
        let line = ScriptLine::read("\"EDITOR=sh change.sh\" edit cm a -l x=y").expect("a line");
        assert_eq!(line.variables, [("EDITOR".to_owned(), "sh change.sh".to_owned())]);
        assert_eq!(line.words, ["edit", "cm", "a", "-l", "x=y"]);
        assert_eq!(line.display(), "EDITOR=\"sh change.sh\" edit cm a -l x=y");
    }

    #[test]
    fn input_file_and_capture_are_parsed_after_the_arguments() {
        let line = ScriptLine::read("put a <value.txt").expect("a line");
        assert_eq!((line.words.len(), line.input.as_deref()), (2, Some("value.txt")));
        let line = ScriptLine::read("lease grant 60 => L 2").expect("a line");
        assert_eq!(line.words, ["lease", "grant", "60"]);
        assert_eq!(line.keeps, Some(("L".to_owned(), 2)));
        assert!(ScriptLine::read("lease grant 60 => L").is_err());
    }

    #[test]
    fn unrecognized_script_line_is_rejected() {
        assert!(parse("get pods").is_err());
        assert!(parse("== a\nget pods").is_err());
    }

    #[test]
    fn section_that_does_not_stop_its_watches_is_rejected() {
        assert!(parse("== a\n& get -w\n$ put").is_err());
        let read = parse("== a, b\n& get -w\n$ put\nend watches").expect("ended");
        assert_eq!((read[0].name.as_str(), read[0].needs.as_str()), ("a", "b"));
        assert!(matches!(
            read[0].steps[..],
            [ScriptStep::Watch(_), ScriptStep::Run(_), ScriptStep::End]
        ));
    }
}
