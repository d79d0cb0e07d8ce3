//! The generator and the verdicts, without a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};

use super::cases::{self, Case};
use super::examples::{self, Scene};
use super::site::{Growth, expand};
use super::verdict::{Cpu, Limit, Outcome, Step, compare};

fn scenes() -> Vec<Scene> {
    let text = r#"
s:
- v1 Service x: {spec: {selector: {a: b}, ports: [{name: p, port: 80, protocol: TCP}], externalIPs: [10.0.0.255]}}
- v1 Pod list: {labelSelector: "a in (b<<,b#>>)<<,k#>>"}
t:
- v1 Service y: {spec: {externalName: a.io}}
"#;
    examples::parse(text).unwrap()
}

fn names<'c>(cases: &'c [Case<'_>]) -> Vec<&'c str> {
    cases.iter().map(|case| &*case.name).collect()
}

/// The value of a case's site after it has grown by two.
fn grown(name: &str) -> Value {
    let scenes = scenes();
    let cases = cases::all(&scenes);
    let case = cases.iter().find(|case| case.name == name).expect(name);
    let site = &case.sites[0];
    let mut object = expand(&case.scene.examples[site.example].value);
    site.grow(&mut object, 2);
    object.pointer(&site.pointer).unwrap().clone()
}

#[test]
fn a_scene_keeps_its_order() {
    let kinds = Vec::from_iter(scenes().remove(0).examples.into_iter().map(|it| it.kind));
    assert_eq!(kinds, ["Service", "Pod"]);
}

#[test]
fn copies_differ_except_in_enums_and_the_original_stays_last() {
    let port = |name, port| json!({"name": name, "port": port, "protocol": "TCP"});
    assert_eq!(
        grown("s:Service/x.spec.ports"),
        json!([port("p000001", 81), port("p000002", 82), port("p", 80)])
    );
    assert_eq!(
        grown("s:Service/x.spec.externalIPs"),
        json!(["10.0.1.0", "10.0.1.1", "10.0.0.255"])
    );
}

#[test]
fn strings_grow_inside_or_at_each_marked_part() {
    assert_eq!(grown("t:Service/y.spec.externalName"), "aaa.io");
    assert_eq!(
        grown("s:Pod/list.labelSelector.0"),
        "a in (b,b000001,b000002)"
    );
    assert_eq!(
        grown("s:Pod/list.labelSelector.1"),
        "a in (b),k000001,k000002"
    );
}

#[test]
fn an_absent_field_is_borrowed_from_another_example() {
    assert_eq!(
        grown("t:Service/y.spec.selector"),
        json!({"a": "b", "a000001": "b", "a000002": "b"})
    );
}

#[test]
fn identical_copies_are_the_last_resort() {
    let scenes = scenes();
    let cases = cases::all(&scenes);
    let ports = cases.iter().find(|it| it.name == "s:Service/x.spec.ports");
    let alternatives = ports.unwrap().sites[0].alternatives();
    let leaves = alternatives.iter().map(|site| match &site.growth {
        Growth::List(leaves) => leaves.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(leaves), [2, 1, 1, 1, 1, 0]);
}

#[test]
fn sites_are_paired_in_and_across_objects_unless_they_overlap() {
    let scenes = scenes();
    let cases = cases::all(&scenes);
    let names = names(&cases);
    assert!(names.contains(&"s:Service/x.spec.ports+Service/x.spec.selector"));
    assert!(names.contains(&"s:Pod/list.labelSelector.0+Service/x.spec.selector"));
    assert!(!names.contains(&"s:Pod/list.labelSelector.0+Pod/list.labelSelector.1"));
}

#[test]
fn the_seed_decides_the_order() {
    let scenes = scenes();
    let order = |seed| {
        let mut cases = cases::all(&scenes);
        cases::shuffle(&mut cases, seed);
        names(&cases).join(" ")
    };
    assert_eq!(order(1), order(1));
    assert_ne!(order(1), order(2));
}

#[test]
fn collections_without_an_example_are_named() {
    let missing = cases::without_example(&scenes());
    assert!(missing.contains("core/v1.PodSpec.tolerations"));
    assert!(!missing.contains("core/v1.ServiceSpec.ports"));
}

#[test]
fn every_case_of_the_repository_has_its_own_name_and_grows() {
    let scenes = examples::load().unwrap();
    let cases = cases::all(&scenes);
    assert_eq!(BTreeSet::from_iter(names(&cases)).len(), cases.len());
    for case in cases.iter().filter(|case| case.sites.len() == 1) {
        let site = &case.sites[0];
        let bytes = [0, 2].map(|count| {
            let mut object = expand(&case.scene.examples[site.example].value);
            site.grow(&mut object, count);
            object.to_string().len()
        });
        assert!(bytes[0] < bytes[1], "{}", case.name);
    }
}

#[test]
fn a_limit_is_found_to_within_a_tenth_without_a_leap() {
    for legal in [2, 3, 63, 1000, 99_999, 140_000, 500_000] {
        let mut limit = Limit::new(2, 140_000);
        while let Some(count) = limit.next_count() {
            assert!(count < (limit.accepted + 1) * 10);
            limit.record(count, count <= legal);
        }
        let wanted = legal.min(140_000);
        assert!(
            (wanted * 9 / 10..=wanted).contains(&limit.accepted),
            "{legal}"
        );
    }
}

#[test]
fn only_growth_above_twentyfold_and_above_noise_is_a_finding() {
    let run = |api, controllers| {
        let times = [("api", api), ("controllers", controllers)];
        let times = times.map(|(name, time)| (name.into(), Duration::from_millis(time)));
        [Step {
            name: "create",
            status: StatusCode::OK,
            cpu: Cpu::from(times),
        }]
    };
    let outcome = compare(&[9], &run(100, 1), &run(1900, 90));
    assert!(matches!(outcome, Outcome::Linear(_)));
    assert_eq!(
        compare(&[9], &run(100, 10), &run(1000, 300)),
        Outcome::Finding("at [9]: create x30 in controllers (10ms to 300ms)".into())
    );
}
