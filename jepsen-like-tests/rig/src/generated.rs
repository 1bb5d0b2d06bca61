//! Keeps the generated pages of the manual up to date.
//!
//! Each page has a test whose name starts with `generated_page_`. Normally the test compares the
//! page with its source. `make fix` runs these tests with `ENGRAM_WRITE_PAGES` set, and they then
//! write the page.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// Checks or writes a whole page. `path` starts at the root of the repository.
///
/// # Panics
/// If the page is out of date, or cannot be accessed.
#[track_caller]
pub fn check_page(path: &str, text: &str) {
    check(path, &|_| Ok(text.to_owned()));
}

/// Checks or writes the rows of the first table after `heading`, in a handwritten page.
///
/// # Panics
/// As [`check_page`], or if the page has no such table.
#[track_caller]
pub fn check_table(path: &str, heading: &str, rows: &[(&str, &str)]) {
    check(path, &|page| {
        replace_rows(page, heading, rows).with_context(|| format!("no table follows {heading:?}"))
    });
}

#[track_caller]
fn check(path: &str, render: &dyn Fn(&str) -> Result<String>) {
    // A test runs in its crate's folder, even if another clone has compiled it.
    let folder = std::env::current_dir().expect("a test has a working directory");
    let root = folder.ancestors().find(|it| it.join("Cargo.lock").is_file());
    let file = root.expect("a test runs inside the workspace").join(path);
    if let Err(error) = update(&file, std::env::var_os("ENGRAM_WRITE_PAGES").is_some(), render) {
        panic!("{path}: {error:#}");
    }
}

fn update(path: &Path, may_write: bool, render: &dyn Fn(&str) -> Result<String>) -> Result<()> {
    // Several tests may write their tables into one page at the same time.
    let lock = File::options().read(true).append(may_write).create(may_write).open(path);
    let lock = lock.context("cannot open the page: run `make fix`")?;
    lock.lock()?;
    let old = fs::read_to_string(path)?;
    let new = render(&old)?;
    if new != old {
        ensure!(may_write, "the page is out of date: run `make fix`");
        fs::write(path, new)?;
    }
    Ok(())
}

fn replace_rows(page: &str, heading: &str, rows: &[(&str, &str)]) -> Option<String> {
    let (_, section) = page.split_once(&format!("{heading}\n"))?;
    let (_, table) = section.split_once("|---|---|\n")?;
    let mut new = page.strip_suffix(table)?.to_owned();
    new.extend(rows.iter().map(|(left, right)| format!("| {left} | {right} |\n")));
    new.extend(table.split_inclusive('\n').skip_while(|line| line.starts_with('|')));
    Some(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_outdated_page_fails_until_it_is_written() {
        let folder = tempfile::tempdir().unwrap();
        let page = folder.path().join("page.md");
        for text in ["the first text", "the second"] {
            let run = |may_write| update(&page, may_write, &|_| Ok(text.to_owned()));
            let before = fs::read(&page).ok();
            assert!(run(false).unwrap_err().to_string().ends_with("run `make fix`"));
            assert_eq!(fs::read(&page).ok(), before);
            run(true).unwrap();
            assert_eq!(fs::read_to_string(&page).unwrap(), text);
            run(false).unwrap();
        }
    }

    #[test]
    fn only_the_rows_of_the_named_table_are_replaced() {
        let page = "# A\n|---|---|\n| 1 | 2 |\n\n# B\n|---|---|\n| 3 | 4 |\n| 5 | 6 |\n\n| end\n";
        let expected = page.replace("| 3 | 4 |\n| 5 | 6 |", "| x | y |");
        assert_eq!(replace_rows(page, "# B", &[("x", "y")]), Some(expected));
        assert_eq!(replace_rows(page, "# C", &[]), None);
    }
}
