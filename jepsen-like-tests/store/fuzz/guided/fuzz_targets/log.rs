//! The libFuzzer entry point for the fuzz target `log`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    (engram_fuzz::target("log").expect("a target of this name").read)(data);
});
