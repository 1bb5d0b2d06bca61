//! Property tests that must hold for every expression.

use proptest::prelude::*;
use serde_json::json;

use crate::syntax::tree::{Expr, ExprKind};
use crate::syntax::{parse, print};
use crate::{Bindings, Environment, Failure, Program, Shape, limits};

/// Valid and broken fragments from which random expressions are built.
const FRAGMENTS: [&str; 60] = [
    "self",
    "x",
    "y",
    ".a",
    ".b",
    ".?c",
    "[0]",
    "[?1]",
    "[",
    "]",
    "(",
    ")",
    "{",
    "}",
    ",",
    ":",
    "?",
    "1",
    "2u",
    "3.5",
    "-4",
    "0x1f",
    "1e9",
    "9223372036854775808",
    "'text'",
    "\"t\\n\"",
    "b'a'",
    "r'\\'",
    "'''long'''",
    "'broken",
    "true",
    "false",
    "null",
    "in",
    "var",
    "+",
    "-",
    "*",
    "/",
    "%",
    "!",
    "==",
    "!=",
    "<",
    ">=",
    "&&",
    "||",
    "&",
    "=",
    ".all(x, x)",
    ".map(y, y)",
    ".exists(x, y, x == y)",
    ".filter(x, ",
    "has(",
    "has(self.a)",
    "size(",
    "optional.of(",
    ".orValue(",
    "é😀",
    "`a-b`",
];

fn text() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(FRAGMENTS.to_vec()), 0..24)
        .prop_map(|fragments| fragments.join(" "))
}

/// Generates syntactically valid expressions without macros.
fn valid() -> impl Strategy<Value = String> {
    let leaf = prop::sample::select(vec![
        "self",
        "1",
        "-2",
        "3u",
        "4.25",
        "true",
        "null",
        "'a\\u00e9\\n'",
        "b'\\xff'",
        "[]",
        "{}",
        "x.y",
    ]);
    leaf.prop_map(str::to_owned).prop_recursive(5, 48, 3, |inner| {
        let pair = (inner.clone(), inner.clone());
        let signs =
            vec!["+", "-", "*", "/", "%", "==", "!=", "<", "<=", ">", ">=", "in", "&&", "||"];
        prop_oneof![
            (pair.clone(), prop::sample::select(signs))
                .prop_map(|((a, b), sign)| format!("({a}) {sign} {b}")),
            (pair.clone(), inner.clone()).prop_map(|((a, b), c)| format!("({a} ? {b} : {c})")),
            pair.clone().prop_map(|(a, b)| format!("[{a}, ?{b}]")),
            pair.clone().prop_map(|(a, b)| format!("{{{a}: {b}}}")),
            pair.clone().prop_map(|(a, b)| format!("({a})[{b}]")),
            pair.prop_map(|(a, b)| format!("f(({a}).?g, ({b}).h())")),
            inner.prop_map(|a| format!("!({a})")),
        ]
    })
}

/// Returns the tree with all node IDs set to zero.
fn without_ids(mut root: Expr) -> Expr {
    let mut nodes = vec![&mut root];
    while let Some(node) = nodes.pop() {
        node.id = 0;
        if let ExprKind::Struct(object) = &mut node.kind {
            object.fields.iter_mut().for_each(|field| field.id = 0);
        }
        nodes.extend(node.children_mut());
    }
    root
}

proptest! {
    #[test]
    fn no_text_makes_the_compiler_panic(text in text(), other in ".{0,40}") {
        let environment = Environment::new().variable("self", &Shape::any()).with_bindings();
        let _ = Program::compile(&text, &environment);
        let _ = Program::compile(&other, &environment);
    }

    #[test]
    fn a_printed_tree_is_parsed_to_the_same_tree(text in valid()) {
        let tree = parse(&text, false).expect("the text is valid").root;
        let printed = print::print(&tree).expect("there are no macros");
        let again = parse(&printed, false).map_err(|error| TestCaseError::fail(error.to_string()))?;
        prop_assert_eq!(without_ids(tree), without_ids(again.root), "{}", printed);
    }

    #[test]
    fn an_evaluation_ends_within_its_budget(
        depth in 1usize..9,
        elements in 0usize..40,
        budget in 0u64..5000,
    ) {
        let loops: String = (0..depth).map(|level| format!("self.all(x{level}, ")).collect();
        let rule = format!("{loops}self.map(z, [z, z]).size() >= 0{}", ")".repeat(depth));
        let shape = Shape::list(Shape::int(), 0);
        let environment = Environment::new().variable("self", &shape);
        let program = Program::compile(&rule, &environment).expect("a rule");
        let object = json!(vec![1; elements]);
        let bindings = Bindings::new().json("self", &object, &shape);
        let evaluation = program.evaluate(&bindings, budget);
        // The evaluation stops at the first step that exceeds the budget.
        prop_assert!(evaluation.cost <= budget + 100, "{}", evaluation.cost);
        let is_spent = evaluation.outcome.err() == Some(Failure::TooExpensive);
        prop_assert_eq!(is_spent, evaluation.cost > budget);
    }
}

#[test]
fn the_deepest_expressions_fit_the_stack_of_a_thread() {
    let environment = Environment::new().variable("self", &Shape::any());
    let nested = |open: &str, inner: &str, close: &str, times: usize| {
        format!("{}{inner}{}", open.repeat(times), close.repeat(times))
    };
    let deepest = limits::NESTING_MAX - 1;
    let object = json!({});
    for text in [
        nested("(", "true", ")", deepest),
        nested("[", "1", "]", deepest),
        nested("!(", "true", ")", deepest),
        nested("[1].all(x, ", "true", ")", deepest),
        nested("{'a': ", "1", "}", deepest),
        nested("[1].map(x, ", "x", ")", 100),
        format!("1{}", " + 1".repeat(deepest)),
        format!("self{}", ".?a".repeat(deepest)),
        format!("'a'{}", ".trim()".repeat(deepest)),
        format!("{}true", "false ? false : ".repeat(deepest)),
        format!("true{}", " && true".repeat(9000)),
    ] {
        let program = Program::compile(&text, &environment).expect("it is within the limits");
        let any = Shape::any();
        let bindings = Bindings::new().json("self", &object, &any);
        let evaluation = program.evaluate(&bindings, u64::MAX);
        assert!(evaluation.outcome.is_ok(), "{:?}: {}", evaluation.outcome, &text[..40]);
    }
}

#[test]
fn expressions_that_are_too_deep_or_too_long_are_rejected() {
    let compile_error = |text: String| {
        let error =
            Program::compile(&text, &Environment::new()).expect_err("it is beyond the limits");
        error.to_string()
    };
    let deep = "(".repeat(100_000);
    assert_eq!(
        compile_error(deep),
        "ERROR: <input>:-1:0: expression recursion limit exceeded: 250"
    );
    let chain = format!("1{}", "+1".repeat(2000));
    assert_eq!(compile_error(chain), "ERROR: <input>:-1:0: max recursion depth exceeded");
    let long = format!("'{}'", "a".repeat(limits::EXPRESSION_LENGTH_MAX));
    let message = "expression code point size exceeds limit: size: 100002, limit 100000";
    assert_eq!(compile_error(long), format!("ERROR: <input>:-1:0: {message}"));
}
