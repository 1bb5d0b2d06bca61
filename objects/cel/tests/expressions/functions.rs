//! Tests library functions with the expressions in `functions.txt`, and the checks that expressions
//! send to the authorizer.

use std::sync::{Arc, Mutex};

use engram_cel::authorizer::{
    AuthorizationCheck, Authorizer, CheckPrincipal, Decision, authorizer_value,
};
use engram_cel::{Bindings, Environment, Program, Type, limits};

const HOLDS: &str = include_str!("functions.txt");

#[test]
fn library_functions_return_the_expected_values_and_errors() {
    let cases = HOLDS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    for case in cases {
        let (expression, error) = case.split_once(" !! ").unwrap_or((case, ""));
        let program = Program::compile(expression, &Environment::new());
        let program = program.unwrap_or_else(|error| panic!("{case}: {error}"));
        match program.evaluate(&Bindings::new(), limits::CALL_COST_MAX).outcome {
            Ok(value) => assert!(error.is_empty() && value.as_bool() == Some(true), "{case}"),
            Err(failure) => assert_eq!(failure.to_string(), error, "{case}"),
        }
    }
}

/// An authorizer that allows only `get`, and records every check.
#[derive(Default)]
struct Readers(Mutex<Vec<AuthorizationCheck>>);

impl Authorizer for Readers {
    fn decide(&self, check: &AuthorizationCheck) -> Decision {
        self.0.lock().expect("the lock is not poisoned").push(check.clone());
        let allowed = check.verb == "get";
        Decision { allowed, reason: "readers read".to_owned(), error: None }
    }
}

#[test]
fn the_authorizer_receives_the_attributes_that_the_expression_sets() {
    let readers = Arc::new(Readers::default());
    let of_type = Type::object("kubernetes.authorization.Authorizer");
    let environment = Environment::new().value_variable("authorizer", of_type);
    let expression = "authorizer.serviceAccount('inner', 'robot').group('apps').resource('deployments')\
                      .subresource('scale').namespace('inner').name('web').check('get').allowed() \
                      && !authorizer.path('/metrics').check('post').allowed()";
    let program = Program::compile(expression, &environment).expect("it is an expression");
    let value = authorizer_value(Arc::clone(&readers) as Arc<dyn Authorizer>);
    let bindings = Bindings::new().value("authorizer", value);
    let evaluation = program.evaluate(&bindings, limits::CALL_COST_MAX);
    assert_eq!(evaluation.outcome.expect("it has a value").as_bool(), Some(true));
    let of_robot = AuthorizationCheck {
        principal: CheckPrincipal::ServiceAccount {
            namespace: "inner".to_owned(),
            name: "robot".to_owned(),
        },
        verb: "get".to_owned(),
        group: "apps".to_owned(),
        resource: "deployments".to_owned(),
        subresource: "scale".to_owned(),
        namespace: "inner".to_owned(),
        name: "web".to_owned(),
        ..AuthorizationCheck::default()
    };
    let of_path = AuthorizationCheck {
        verb: "post".to_owned(),
        path: Some("/metrics".to_owned()),
        ..AuthorizationCheck::default()
    };
    assert_eq!(*readers.0.lock().expect("the lock is not poisoned"), [of_robot, of_path]);
}
