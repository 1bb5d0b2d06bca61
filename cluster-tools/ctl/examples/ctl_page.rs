//! Prints the page `docs/reference/ctl.md`, for `cargo xtask generate`.
#![expect(clippy::print_stdout, reason = "the page is written to stdout")]

fn main() {
    print!("{}", engram_cluster_tools::ctl::reference_page());
}
