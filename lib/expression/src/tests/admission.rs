//! Variables, the authorizer and patch types.

use super::{assert_cases, run};
use crate::{AccessCheck, Decision, Decisions, Environment, Error, Mode, Scope, Type, Variables};

fn environment() -> Environment {
    Environment::for_admission(Mode::New)
        .with_authorizer()
        .with_patch_types()
}

#[test]
fn variables_are_lazy_and_charged_once() {
    let mut variables = Variables::default();
    for (name, text) in [
        ("range", "lists.range(5)"),
        ("sum", "variables.range.sum()"),
        ("failing", "1 / (variables.sum - 10)"),
        ("cycle", "dyn(variables).cycle"),
        ("labels", "namespaceObject.metadata.labels"),
    ] {
        variables.define(&environment(), name, text).unwrap();
    }
    assert!(
        variables
            .define(&environment(), "early", "variables.late")
            .is_err()
    );
    let environment = environment().with_variables(&variables);
    let mut scope = Scope::new();
    scope.bind_variables(&variables);
    let sum = environment.compile("variables.sum").unwrap();
    assert_eq!(
        sum.expect(&[Type::Bool]).unwrap_err(),
        "must evaluate to bool but got int"
    );
    assert!(sum.uses("namespaceObject") && !sum.uses("object"));
    assert_eq!(run(&sum, &mut scope), ("10".to_string(), 2 + 7 + 16));
    assert_eq!(run(&sum, &mut scope), ("10".to_string(), 2));
    for (name, error) in [
        (
            "failing",
            "composited variable \"failing\" fails to evaluate: division by zero",
        ),
        (
            "early",
            "composited variable \"early\" fails to compile: compilation failed",
        ),
        ("cycle", "the variable refers to itself"),
    ] {
        let found = run(
            &environment.compile(&format!("variables.{name}")).unwrap(),
            &mut scope,
        )
        .0;
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn a_check_is_pending_until_it_has_a_decision() {
    let text = "authorizer.requestResource.subresource('scale').check('get').allowed() || \
                authorizer.serviceAccount('ns', 'sa').path('/x').check('put').reason() == 'why'";
    let program = environment().compile(text).unwrap();
    let request = AccessCheck {
        resource: "pods".into(),
        ..AccessCheck::default()
    };
    let (mut decisions, mut asked) = (Decisions::default(), Vec::new());
    let (result, cost) = loop {
        let mut scope = Scope::new();
        scope.bind_authorizer(&decisions, &request);
        let Err(Error::Pending(check)) = program.evaluate(&mut scope).result else {
            break run(&program, &mut scope);
        };
        asked.push(AccessCheck::clone(&check));
        decisions.insert(
            *check,
            Decision {
                reason: "why".into(),
                ..Decision::default()
            },
        );
    };
    assert_eq!((result.as_str(), cost), ("true", 700_008));
    let scale = AccessCheck {
        verb: "get".into(),
        subresource: "scale".into(),
        ..request
    };
    let path = AccessCheck {
        service_account: Some(("ns".into(), "sa".into())),
        verb: "put".into(),
        path: Some("/x".into()),
        ..AccessCheck::default()
    };
    assert_eq!(asked, [scale, path]);
}

#[test]
fn patches_become_documents() {
    assert_cases(
        r#"
        Object{spec: Object.spec{n: 1, l: [Object.spec.l{a: b'hi'}], ?none: optional.none()}} => {"spec":{"l":[{"a":"aGk="}],"n":1}}
        Object{spec: Object.status{}} => unexpected type name "Object.status", expected "Object.spec"
        Object{spec: {1: 2}} => map key 1 is of type int, not string
        [JSONPatch{op: 'add', path: '/' + jsonpatch.escapeKey('a/~'), value: Object.spec{n: 1.5}}] => [{"op":"add","path":"/a~1~0","value":{"n":1.5}}]
        [JSONPatch{op: 'move', from: '/a'}] => [{"op":"move","path":"","from":"/a"}]
        [JSONPatch{op: 1}] => expected type of field 'op' is 'string' but provided type is 'int'
        [JSONPatch{op: dyn(1)}] => unexpected type int for JSONPatchType 'op' field
        "#,
        |text| {
            let export = || {
                let program = environment()
                    .compile(text)
                    .map_err(|error| error.to_string())?;
                let value = program
                    .evaluate(&mut Scope::new())
                    .result
                    .map_err(|error| error.to_string())?;
                match program.expect(&[Type::apply_configuration()]) {
                    Ok(()) => value.to_apply_configuration(),
                    Err(_) => program
                        .expect(&[Type::json_patch()])
                        .and(value.to_json_patch()),
                }
            };
            export().map_or_else(|error| error, |doc| doc.to_string())
        },
    );
}
