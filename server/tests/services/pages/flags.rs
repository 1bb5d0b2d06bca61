//! Prints the page `docs/compatibility/flags.md`, for `cargo xtask generate`.
#![expect(clippy::print_stdout, reason = "prints the generated page")]

use engram_server::config::{FLAGS, Treatment};

fn main() {
    print!("{}", flags_page());
}

/// Returns the Markdown source of `docs/compatibility/flags.md`.
fn flags_page() -> String {
    let mut page = String::from(
        "# Flags of etcd 3.7 in `engram server`\n\n\
         `engram server` accepts the flags, variables and configuration file of etcd. It\n\
         ignores some flags, such as those for bbolt and `--unsafe-no-fsync`, and warns about\n\
         each that differs from its default. It refuses only v2 discovery, on a member's first\n\
         start. Every flag is also read from its variable, such as `ETCD_DATA_DIR` for\n\
         `--data-dir`, and the flag takes precedence.\n\
         \n\
         `cargo xtask generate` writes this page from `server/src/config/flags.rs`.\n\n\
         | flag | default | state | note |\n\
         |---|---|---|---|\n",
    );
    for flag in FLAGS {
        let (state, note) = match flag.treatment {
            Treatment::Honoured(help) => ("honoured", help),
            Treatment::Ignored(reason) => ("ignored", reason),
            Treatment::Rejected(reason) => ("refused", reason),
        };
        let default = match flag.default {
            "" => String::new(),
            value => format!("`{value}`"),
        };
        page.push_str(&format!("| `--{}` | {default} | {state} | {note} |\n", flag.name));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::flags_page;

    #[test]
    fn the_page_of_flags_is_generated_from_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/compatibility/flags.md");
        let page = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            page == flags_page(),
            "write this into docs/compatibility/flags.md:\n{}",
            flags_page()
        );
    }
}
