//! Tests the limits on policy variables and patches. The comparison with kube-apiserver covers the
//! rest.

use serde_json::{Value as Json, json};

use super::*;

/// Evaluates `text` to JSON with a chain of variables. `v0` is `first`, and each of `more` further
/// variables is `next` with `$` replaced by the previous variable, and `#` by its name.
fn chain(first: &str, next: &str, more: usize, text: &str, budget: u64) -> Result<Json, String> {
    let mut compiler = AdmissionCompiler::new(false);
    compiler.define("v0", first);
    for at in 0..more {
        let next = next.replace('$', "variables.#").replace('#', &format!("v{at}"));
        compiler.define(&format!("v{}", at + 1), &next);
    }
    let expression = compiler.compile(text, Purpose::Variable);
    let (variables, null) = (compiler.into_variables(), &Json::Null);
    let values = RequestValues {
        object: null,
        old_object: null,
        request: null,
        params: null,
        namespace: null,
    };
    let value = Evaluator::new(values, &variables, budget).evaluate(&expression);
    let value = value.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    patch_json(&value).map_err(|error| error.to_string())
}

#[test]
fn a_variable_is_charged_once_and_only_if_it_is_needed() {
    let costly = "lists.range(100).all(x, x >= 0)";
    assert_eq!(chain(costly, "", 0, "true || variables.v0", 10), Ok(json!(true)));
    assert_eq!(chain(costly, "", 0, "variables.v0", 10), Err(BudgetExceeded.to_string()));
    assert_eq!(chain(costly, "$ && $", 20, "variables.v20", 1_000), Ok(json!(true)));
}

#[test]
fn a_long_chain_of_variables_does_not_overflow_the_stack() {
    assert_eq!(chain("0", "$ + 1", 10_000, "variables.v10000", 100_000), Ok(json!(10_000)));
    let deep = chain("0", "[$]", 1_000, "variables.v1000", 100_000);
    assert_eq!(deep, Err(BudgetExceeded.to_string()));
}

#[test]
fn the_first_use_of_a_variable_does_not_repeat_the_work_before_it() {
    // Kubernetes charges 810,000 for this search.
    let search = format!("'{0}'.contains(string('{0}'))", "x".repeat(9_000));
    let uses = String::from_iter((0..40).map(|at| format!(" && variables.v{at}")));
    assert_eq!(chain("true", "$", 40, &(search + &uses), 1_000_000), Ok(json!(true)));
}

#[test]
fn a_variable_may_be_as_deep_as_the_value_of_one_expression() {
    let text = "size(variables.v500)";
    assert_eq!(chain("0", "dyn([$])", 500, text, 100_000), Ok(json!(1)));
}

#[test]
fn the_deepest_evaluation_at_the_end_of_a_chain_does_not_overflow_the_stack() {
    let deepest = format!("0{}", " + size([])".repeat(510));
    for more in [5, 10, 15, 20, 200] {
        let text = format!("variables.v{more}");
        assert_eq!(chain(&deepest, "$ + 1", more, &text, 100_000), Ok(json!(more)));
    }
}

#[test]
fn variables_that_contain_each_other_exceed_the_budget() {
    for next in ["dyn(variables)", "dyn(variables.?#)", "variables.?#"] {
        let outcome = chain("1", next, 600, "dyn(variables.v600) != null", 1_000_000);
        assert_eq!(outcome, Err(BudgetExceeded.to_string()), "{next}");
    }
}

#[test]
fn the_depth_of_a_loops_result_is_not_checked_again() {
    let pairs = "$.map(n, $)";
    assert_eq!(
        chain("lists.range(3500)", pairs, 1, "size(variables.v1)", 1_000_000),
        Ok(json!(3500))
    );
}

#[test]
fn each_use_of_all_variables_is_charged() {
    let text = "lists.range(2000).all(i, dyn(variables) != null)";
    assert_eq!(chain("1", "1", 1_000, text, 1_000_000), Err(BudgetExceeded.to_string()));
}

#[test]
fn an_expression_that_holds_much_memory_releases_it_before_a_variable_is_evaluated() {
    // Each restart repeats the list, until the cost of the interrupted runs reaches its limit.
    let uses = String::from_iter((0..50).map(|at| format!(" && variables.v{at}")));
    let text = format!("size(lists.range(500000)) > 0{uses}");
    assert_eq!(chain("true", "true", 50, &text, 1_000_000), Err(BudgetExceeded.to_string()));
}

#[test]
fn a_variable_cannot_refer_to_itself() {
    let error = chain("dyn(variables).v0", "", 0, "variables.v0", 100).unwrap_err();
    assert!(error.ends_with("fails to evaluate: no such key: v0"), "{error}");
}

#[test]
fn a_patch_above_the_request_size_limit_is_rejected() {
    let text = format!("'{}'", "x".repeat(1_000));
    let error = chain(&text, "[$, $]", 13, "variables.v13", 100_000).unwrap_err();
    assert_eq!(error, "the patch is larger than 3145728 bytes");
}
