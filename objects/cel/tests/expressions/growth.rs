//! Tests short expressions whose trees, types or values double at each step, or get very deep.
//! Without its limit, each of them runs out of memory, of time or of stack.

use engram_cel::definition::SchemaRules;
use engram_cel::limits::CALL_COST_MAX;
use engram_cel::{Bindings, Environment, Failure, Program, Shape};
use serde_json::json;

/// Returns `start`, then `step` repeated, then `end`.
fn chain(start: &str, step: &str, times: usize, end: &str) -> String {
    format!("{start}{}{end}", step.repeat(times))
}

fn compile(text: &str) -> Result<Program, String> {
    let environment = Environment::new().variable("self", &Shape::any()).with_bindings();
    Program::compile(text, &environment).map_err(|error| error.to_string())
}

fn evaluate(text: &str) -> Result<Option<bool>, Failure> {
    let names = Vec::from_iter((0..900).map(|at| format!("{at:063}")));
    let input = json!({"names": names, "long": "a".repeat(1 << 20), "zeros": vec![0; 100_000]});
    let any = Shape::any();
    let program = compile(text).expect("it compiles");
    let outcome =
        program.evaluate(&Bindings::new().json("self", &input, &any), CALL_COST_MAX).outcome;
    outcome.map(|value| value.as_bool())
}

fn assert_too_expensive(texts: &[String]) {
    for text in texts {
        assert_eq!(evaluate(text), Err(Failure::TooExpensive), "{text:.200}");
    }
}

#[test]
fn a_long_chain_of_optional_maps_is_evaluated() {
    let text = chain("optional.of(0)", ".optMap(x, x + 1)", 40, ".value() == 40");
    assert_eq!(evaluate(&text), Ok(Some(true)));
    let text = chain("self.?missing", ".optFlatMap(x, x.?a)", 40, ".hasValue()");
    assert_eq!(evaluate(&text), Ok(Some(false)));
}

#[test]
fn very_deep_trees_are_rejected_without_overflowing_the_stack() {
    let nested = chain(&"(".repeat(100), "", 0, "self") + &chain("", ".b", 480, ")").repeat(100);
    for text in [chain("self", ".b", 49_000, ".optMap(x, x)"), chain("1", "+1", 49_000, ""), nested]
    {
        let error = compile(&text).expect_err("it is too deep");
        assert!(error.ends_with("max recursion depth exceeded"), "{error:.200}");
    }
}

#[test]
fn types_that_double_are_rejected() {
    let loops = String::from_iter((0..41).map(|at| format!("[[]].all(x{at}, ")));
    let links =
        String::from_iter((0..40).map(|at| format!("x{at} == [{{x{0}: x{0}}}] && ", at + 1)));
    for text in
        [chain("[1]", ".map(x, {x: x})", 40, ""), loops + &links + &chain("true", ")", 41, "")]
    {
        let error = compile(&text).expect_err("its types are too large");
        assert!(error.contains("the types in the expression are too large"), "{error:.200}");
    }
}

#[test]
fn strings_and_lists_that_double_exceed_the_cost_limit() {
    assert_too_expensive(&[
        chain("[[1]]", ".map(x, x + x)", 40, ""),
        chain("[dyn('a')]", ".map(x, x + dyn(x))", 40, ""),
        chain("['a']", ".map(x, '%s%s'.format([x, x]))", 40, ""),
        chain("['aa']", ".map(x, x.replace('a', x))", 6, ""),
        "lists.range(50000).map(i, '').join(self.long)".to_owned(),
        "lists.range(50000).map(i, bytes(self.long))".to_owned(),
    ]);
}

#[test]
fn work_on_values_that_share_their_parts_exceeds_the_cost_limit() {
    // The value is built within the limit, but has 65,536 copies of the input.
    let with = |text| chain("[self]", ".map(x, [x, x])", 16, &format!(".all(d, {text})"));
    let uses = ["d == d", "d in [d]", "[d].indexOf(d) == 0", "sets.contains([d], [d])"];
    assert_too_expensive(&uses.map(with));
    let uses = ["'%s'.format([d]) == ''", "[d, d].distinct() == []"];
    assert_too_expensive(&uses.map(with));
}

#[test]
fn literals_pay_for_their_elements() {
    let entries = String::from_iter((1..200).map(|at| format!(", {at}: 0")));
    assert_too_expensive(&[
        chain("lists.range(15000).map(i, [i", ", 0", 400, "]).size() > 0"),
        format!("lists.range(15000).map(i, {{0: i{entries}}}).size() > 0"),
    ]);
}

#[test]
fn very_deep_values_exceed_the_cost_limit() {
    let step = format!(".map(x, dyn({}x{}))", "[".repeat(80), "]".repeat(80));
    assert_too_expensive(&[chain("[dyn(1)]", &step, 400, "")]);
}

#[test]
fn a_chain_of_lazy_bindings_does_not_overflow_the_stack() {
    let binding = chain("cel.bind(a, a", "+1", 400, ", ");
    assert_too_expensive(&[chain("cel.bind(a, 0, ", &binding, 50, &chain("a", ")", 51, ""))]);
}

#[test]
fn steps_that_kubernetes_does_not_count_exceed_the_cost_limit() {
    let with_long =
        |text: &str| chain("[dyn('a')]", ".map(x, x + dyn(x))", 24, &format!(".all(s, {text})"));
    assert_too_expensive(&[
        "[lists.range(400000)].all(l, l.all(i, !l.exists_one(j, false)))".to_owned(),
        "[lists.range(20000).transformMap(i, v, v)].all(m, lists.range(4000).map(i, \
         [0].transformMapEntry(k, v, m)).size() > 0)"
            .to_owned(),
        with_long("lists.range(100000).all(i, size(s) > 0)"),
        with_long("lists.range(100000).all(i, s != '')"),
        with_long(&chain(&"dyn({})[s] || (".repeat(200), ")", 0, &chain("true", ")", 200, ""))),
    ]);
}

#[test]
fn sets_and_decoded_fields_of_a_custom_object_count_towards_the_cost_limit() {
    let set =
        json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"});
    let fields = json!({"set": set, "long": {"type": "string"},
        "data": {"type": "string", "format": "byte"}});
    let object = json!({"set": ["a"], "long": "a".repeat(1 << 20), "data": "AAAA".repeat(1 << 18)});
    for rule in [
        chain("[self.long]", ".map(x, [x, x])", 16, ".all(d, self.set != dyn([d]))"),
        "lists.range(50000).map(i, self.data).size() > 0".to_owned(),
    ] {
        let rules = json!([{"rule": rule}]);
        let schema =
            json!({"type": "object", "properties": fields, "x-kubernetes-validations": rules});
        let faults = SchemaRules::compile(&schema).expect("it has rules").evaluate(&object, None);
        assert!(faults[0].detail.contains("actual cost limit exceeded"), "{faults:?}");
    }
}

#[test]
fn merging_lists_pays_only_for_the_parts_that_identify_their_elements() {
    let faults = |list_type: &str, name_bytes: usize| {
        let item = json!({"type": "object", "x-kubernetes-map-type": "atomic",
            "properties": {"name": {"type": "string"}, "script": {"type": "string"}}});
        let tasks = json!({"type": "array", "items": item,
            "x-kubernetes-list-type": list_type, "x-kubernetes-list-map-keys": ["name"]});
        let rules = json!([{"rule": "self.tasks.all(t, size(self.tasks + self.tasks) == 100)"}]);
        let schema = json!({"type": "object", "properties": {"tasks": tasks},
            "x-kubernetes-validations": rules});
        let task = |at| json!({"name": format!("{at:name_bytes$}"), "script": "x".repeat(10_000)});
        let object = json!({"tasks": Vec::from_iter((0..100).map(task))});
        SchemaRules::compile(&schema).expect("it has rules").evaluate(&object, None)
    };
    assert!(faults("map", 10).is_empty(), "{:?}", faults("map", 10));
    for faults in [faults("map", 10_000), faults("set", 10)] {
        assert!(faults[0].detail.contains("actual cost limit exceeded"), "{faults:?}");
    }
}

#[test]
fn merging_lists_pays_for_the_names_of_their_keys() {
    let key = "k".repeat(50_000);
    let item = json!({"type": "object", "properties": {&key: {"type": "integer"}}});
    let list = json!({"type": "array", "items": item,
        "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": [key]});
    let rules = json!([{"rule": "lists.range(100).all(i, size(self.list + self.list) > 0)"}]);
    let schema = json!({"type": "object", "properties": {"list": list},
        "x-kubernetes-validations": rules});
    let object = json!({"list": Vec::from_iter((0..20).map(|at| json!({&key: at})))});
    let faults = SchemaRules::compile(&schema).expect("it has rules").evaluate(&object, None);
    assert!(faults.iter().any(|it| it.detail.contains("actual cost limit exceeded")));
}

#[test]
fn a_test_of_a_prefix_or_suffix_pays_only_for_that_part() {
    let text = "lists.range(5000).all(i, self.long.startsWith('a') && self.long.endsWith('a'))";
    assert_eq!(evaluate(text), Ok(Some(true)));
    let text = "lists.range(5000).all(i, self.long.startsWith(self.long))";
    assert_too_expensive(&[text.to_owned()]);
}

#[test]
fn the_last_index_before_an_offset_is_found_in_long_and_non_ascii_text() {
    let text = "self.long.lastIndexOf(self.long.substring(500000) + 'b', 1000000) == -1 \
                && 'aéaéa'.lastIndexOf('aé', 2) == 2 && 'aéaéa'.lastIndexOf('éa', 2) == 1";
    assert_eq!(evaluate(text), Ok(Some(true)));
}

#[test]
fn quadratic_rules_near_the_cost_limit_of_kubernetes_still_pass() {
    for text in [
        "cel.bind(names, self.names.map(n, n + ''), self.names.all(n, string(n) in names))",
        "sets.contains(self.names.map(n, string(n)), self.names.filter(n, true))",
        "self.names.slice(0, 450).all(n, n in self.names + self.names)",
    ] {
        assert_eq!(evaluate(text), Ok(Some(true)), "{text}");
    }
}

#[test]
fn flattening_does_not_pay_for_the_contents_of_its_elements() {
    let text = "lists.range(200).all(i, [[self], [self.long]].flatten().size() == 2)";
    assert_eq!(evaluate(text), Ok(Some(true)));
}

#[test]
fn flattening_pays_for_each_element_that_it_visits() {
    assert_too_expensive(&[
        "[lists.range(50000).map(i, [])].all(l, l.all(e, l.flatten() == []))".to_owned()
    ]);
}

#[test]
fn flattening_exceeds_the_cost_limit_before_it_allocates_its_result() {
    let with = |end| chain("[self.zeros]", ".map(x, [x, x])", 16, end);
    assert_eq!(evaluate(&with(".flatten(16).size() == 65536")), Ok(Some(true)));
    // One more level would take 200 GB.
    assert_too_expensive(&[with(".flatten(17)")]);
}
