//! Tests that quantities are parsed, rejected, printed and compared as in Kubernetes.

use super::*;

/// Quantity strings, each with the form that kube-apiserver 1.37.0 returned for it.
const PRINTED: &[(&str, &str)] = &[
    ("1000m", "1"),
    ("0.5", "500m"),
    ("1", "1"),
    ("1.5", "1500m"),
    ("1.5Gi", "1536Mi"),
    ("1e3", "1e3"),
    ("1000", "1k"),
    ("1000k", "1M"),
    ("1024", "1024"),
    ("1024Ki", "1Mi"),
    ("+1", "+1"),
    ("1n", "1n"),
    ("0.1n", "1n"),
    ("-0.1n", "-1n"),
    ("-1.5Gi", "-1536Mi"),
    ("1.1111111111111", "1111111112n"),
    ("1e31", "10e30"),
    ("1000E", "1"),
    ("1e-10", "1e-9"),
    ("1e-9", "1e-9"),
    ("1.0000000000000000001", "1000000001n"),
    ("123456789012345678901234567890", "123456789012345678901234567890"),
    ("1.000001Gi", "1073742897741824u"),
    ("0.5Mi", "512Ki"),
    ("0.00000000001", "1n"),
    ("10000000000000000000Ki", "9223372036854775807"),
    ("10Ei", "9223372036854775807"),
    ("16Ki", "16Ki"),
    ("1048576Ki", "1Gi"),
    ("1e400", "10e399"),
    ("1e401", "100e399"),
    ("12E", "12E"),
    ("1.5E", "1500P"),
    ("1.5E2", "150"),
    ("0.001", "1m"),
    ("e3", "0"),
    ("m", "0"),
    ("-", "0"),
    (".", "0"),
    ("0e3", "0"),
    ("1e+3", "1e+3"),
    ("1e03", "1e03"),
    ("1024.5Ki", "1049088"),
    ("100000e0", "100e3"),
    ("1.Gi", "1.Gi"),
    (" 1 ", "1"),
    ("00.5", "500m"),
    ("0.1Ki", "102400m"),
    ("1e1", "10"),
    ("0", "0"),
];

#[test]
fn a_quantity_is_printed_as_kubernetes_prints_it() {
    for (text, printed) in PRINTED {
        let quantity = Quantity::parse(text).expect(text);
        assert_eq!(quantity.to_string(), *printed, "{text}");
    }
}

#[test]
fn invalid_quantities_are_rejected_with_kubernetes_errors() {
    for text in ["", "1 Gi", "1.5.5", "x", "1e3e"] {
        assert_eq!(Quantity::parse(text).expect_err(text), QuantityError::Format, "{text}");
    }
    for text in ["1e", "1Kii", "1ee5", "1e99999999999999999999", "1mm", "--1"] {
        assert_eq!(Quantity::parse(text).expect_err(text), QuantityError::Suffix, "{text}");
    }
}

#[test]
fn quantities_are_ordered_by_value() {
    let ordered = ["-1Gi", "-1", "0", "1n", "1m", "999m", "1", "1.5", "1Ki", "1M", "1Gi", "1e400"];
    let parsed: Vec<Quantity> =
        ordered.iter().map(|text| Quantity::parse(text).expect(text)).collect();
    assert!(parsed.is_sorted_by(|a, b| a < b), "{parsed:?}");
    let same = |a: &str, b: &str| Quantity::parse(a).ok() == Quantity::parse(b).ok();
    assert!(same("1000m", "1") && same("1Ki", "1024") && same("0", "-0"));
}

#[test]
fn rounding_goes_away_from_zero_and_discards_the_original_text() {
    let mut quantity = Quantity::parse("1.0000001").expect("a quantity");
    assert!(!quantity.round_up(-3));
    assert_eq!(quantity.to_string(), "1001m");
    assert!(quantity.round_up(-3));
    assert!(!quantity.is_whole() && !quantity.is_negative());
}

#[test]
fn amounts_compare_by_value_regardless_of_notation() {
    let parse = |text| Amount::parse(text).expect(text);
    for (one, other) in [
        ("1", "1000m"),
        ("1Ki", "1024"),
        ("1.5Gi", "1536Mi"),
        ("2e3", "2k"),
        ("0.1", "100m"),
        ("-1", "-1000m"),
        ("+5", "5.0"),
        ("123456789012345678901234567890k", "123456789012345678901234567890000"),
    ] {
        assert_eq!(parse(one), parse(other), "{one} {other}");
    }
    assert!(parse("100m") < parse("1") && parse("1Gi") > parse("1G"));
    assert!(parse("-1m").is_negative() && !parse("1500m").is_whole());
    assert!(parse("9e400") > parse("1Ei") && parse("-1e99") < parse("-1Ei"));
}

#[test]
fn thousandths_are_rounded_up_and_their_sums_do_not_overflow() {
    for (text, thousandths) in [
        ("100m", 100),
        (".5", 500),
        ("2Gi", 2 * 1024 * 1024 * 1024 * 1000),
        ("1E-3", 1),
        ("1n", 1),
        ("1500u", 2),
        ("-1500u", -2),
        ("1E", 1_000_000_000_000_000_000_000),
    ] {
        assert_eq!(Amount::parse(text).map(Amount::thousandths), Ok(thousandths), "{text}");
    }
    let absurd = Amount::parse("1e99").expect("a quantity").thousandths();
    assert!(absurd > 1_000_000_000_000_000_000_000 && absurd.checked_mul(1 << 50).is_some());
}

proptest::proptest! {
    #[test]
    fn parsing_an_amount_equals_converting_the_parsed_quantity(
        text in "[+-]?[0-9]{0,20}(\\.[0-9]{0,20})?(n|u|m|k|M|E|Ki|Gi|Ei|e-?[0-9]{1,2})?"
    ) {
        let value = Quantity::parse(&text).map(|quantity| Amount::from_quantity(&quantity));
        proptest::prop_assert_eq!(Amount::parse(&text), value);
    }
}
