//! Generates the page `docs/compatibility/flags.md`.

use engram_server::config::{FLAGS, Treatment};

/// Returns the Markdown source of `docs/compatibility/flags.md`.
fn flags_page() -> String {
    let mut page = String::from(
        "# Flags of etcd 3.7 in `engram server`\n\n\
         `engram server` accepts the flags, variables and configuration file of etcd. It\n\
         ignores some flags, such as those for bbolt, and warns about\n\
         each that differs from its default. It refuses only v2 discovery, on a member's first\n\
         start. Every flag is also read from its variable, such as `ETCD_DATA_DIR` for\n\
         `--data-dir`, and the flag takes precedence.\n\
         \n\
         `make fix` generates this page from `server/src/config/flags.rs`.\n\n\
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

#[test]
fn generated_page_of_server_flags() {
    rig::generated::check_page("docs/compatibility/flags.md", &flags_page());
}
