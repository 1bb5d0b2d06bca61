//! Tests that patterns match and are rejected as in Go.

use proptest::prelude::*;

use super::*;

#[test]
fn patterns_match_as_in_go() {
    let table = [
        ("^[a-z]{2,4}$", "abc", true),
        ("^[a-z]{2,4}$", "a", false),
        (r"^\d+$", "٣", false),
        (r"^\w+\-[_\.]$", "a-.", true),
        ("^a{,2}$", "a{,2}", true),
        ("[[a&&b]", "&", true),
        ("^[]a-]+$", "]-a", true),
        (r"^(?i:ABC)\Q.*\E$", "abc.*", true),
        (r"^[\d\-z]+$", "1-z", true),
        (r"^\x41\101\p{Greek}$", "AAα", true),
        ("^(?P<a>x|y)$", "y", true),
        ("^[a-c-e]+$", "b-e", true),
        (r"^\pL{1,1000}$", "aéЖ中", true),
        (r"^\pL{1,1000}$", "a€", false),
        (r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{0,256}$", "größe = ٣", true),
        (r"É|\B", "bÉa", true),
        (r"^[^\x{D800}-\x{DFFF}]\x{D800}?$", "é", true),
        (r"(?i)^[\Wa][^\Wb-c]$", "AD", true),
        (r"(?i)[^\Wb-c]", "B", false),
        ("(?i)^k$", "\u{212a}", true),
        ("(?ii-s)(?)^a{01}$", "A{01}", true),
        (r"é\Ba", "éa", false),
        ("^((a{1000}){0}){2}$", "", true),
        ("^[[:^alpha:][:]+$", "é:[", true),
    ];
    for (pattern, text, wanted) in table {
        let regex = Regex::new(pattern).expect(pattern);
        assert_eq!(regex.is_match(text), wanted, "{pattern} on {text}");
    }
}

#[test]
fn an_invalid_pattern_is_rejected_with_gos_message() {
    let table = [
        ("a(b", "missing closing ): `a(b`"),
        ("a)b", "unexpected ): `a)b`"),
        ("[a", "missing closing ]: `[a`"),
        ("*a", "missing argument to repetition operator: `*`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        (r"\q", r"invalid escape sequence: `\q`"),
        (r"\1", r"invalid escape sequence: `\1`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("((a{100})b|c){11}", "invalid repeat count: `{11}`"),
        ("(?i-)", "invalid or unsupported Perl syntax: `(?i-)`"),
        ("[[:nope:]]", "invalid character class range: `[:nope:]`"),
        (r"\p{Nope}", r"invalid character class range: `\p{Nope}`"),
        ("a\\", "trailing backslash at end of expression: ``"),
    ];
    for (pattern, wanted) in table {
        let error = Regex::new(pattern).expect_err(pattern);
        assert_eq!(error.to_string(), format!("error parsing regexp: {wanted}"));
    }
}

#[test]
fn the_first_alternative_is_preferred_even_after_a_common_prefix() {
    let regex = Regex::new(r".*\.tar|.*\.gz").expect("valid");
    assert_eq!(regex.find("a.tar.gz", 9), ["a.tar", ".gz"]);
}

#[test]
fn a_repeated_unicode_class_takes_little_memory() {
    let regex = Regex::new(r"^[\pL\pN]{1,255}$").expect("valid");
    let bytes = regex.compiled().engine.memory_usage();
    assert!(bytes < 100_000, "{bytes}");
}

#[test]
fn a_pattern_at_a_limit_works_and_a_larger_one_is_rejected() {
    let nested = |depth: usize| format!("{}a{}", "(b|c?".repeat(depth), ")+".repeat(depth));
    for (largest, larger, reason) in [
        (nested(64), nested(65), "nests too deeply"),
        ("a?".repeat(50_000), "a?".repeat(50_001), "too large"),
        ("a{0,1000}".repeat(249), "a{0,1000}".repeat(250), "too large"),
        (r"(?i)\p{Any}?".repeat(17), r"(?i)\p{Any}?".repeat(18), "too large"),
        (r"\pL?".repeat(300), r"\pL?".repeat(400), "too large"),
    ] {
        assert!(Regex::new(&largest).expect(reason).is_match("a"));
        assert!(Regex::new(&larger).expect_err(reason).to_string().contains(reason));
    }
}

fn patterns() -> impl Strategy<Value = String> {
    let atoms = r"a é Ж 中 😀 . \p{Greek} \P{Cyrillic} [^é] [a-я] [é-中] \W (?i:ж) \b \B ^ $";
    let atom = prop::sample::select(Vec::from_iter(atoms.split(' '))).prop_map(str::to_owned);
    atom.prop_recursive(3, 12, 2, |inner| {
        let operator = prop::sample::select(vec!["", "*", "+?", "?", "{2}"]);
        (inner.clone(), any::<bool>(), inner, operator).prop_map(|(one, or, other, operator)| {
            format!("({one}{}{other}){operator}", if or { "|" } else { "" })
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn mapping_characters_to_symbols_does_not_change_matches(
        pattern in patterns(),
        text in "[ab \u{80}èéжЖяα中😀\u{d7ff}\u{e000}\u{10ffff}]{0,12}",
    ) {
        let plain = meta::Regex::new(&syntax::translate(&pattern).expect("valid")).expect("small");
        let expected = Vec::from_iter(plain.find_iter(&text).map(|found| &text[found.range()]));
        let regex = Regex::new(&pattern).expect("valid");
        prop_assert_eq!(regex.is_match(&text), !expected.is_empty());
        prop_assert_eq!(regex.find(&text, usize::MAX), expected);
    }
}
