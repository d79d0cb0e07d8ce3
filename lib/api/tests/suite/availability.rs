//! The schema's gate marks, against what upstream's strategies drop.

use api::availability::drop_disabled;
use api::doc::Doc;
use api::minor::Minor;

/// What is left of `new` in an update of `old`.
fn updated(type_name: &str, new: &str, old: &str) -> String {
    let schema = api::schema::type_named(type_name).expect("a known type");
    let mut new = Doc::literal(new);
    drop_disabled(&mut new, Some(&Doc::literal(old)), schema, Minor::V1_36);
    new.to_string()
}

#[test]
fn a_device_keeps_disabled_features_only_if_it_had_them() {
    let plain = r#""attributes":{"a":{"int":1}}"#;
    let lists = r#""attributes":{"a":{"int":1,"bools":[true],"ints":[1],"strings":["s"],"versions":["1.0.0"]}}"#;
    let mappings = r#""nodeAllocatableResourceMappings":{"cpu":{}}"#;
    let new = format!("{{{lists},{mappings}}}");
    for (had, want) in [
        (plain, [true, false, false]),
        (mappings, [true, false, true]),
        (r#""attributes":{"b":{"ints":[2]}}"#, [false, true, false]),
    ] {
        let left = updated("resource/v1.Device", &new, &format!("{{{had}}}"));
        assert_eq!(
            [plain, lists, mappings].map(|text| left.contains(text)),
            want,
            "{had}"
        );
    }
}

#[test]
fn a_pod_status_keeps_disabled_features_only_if_it_had_them() {
    let list = r#"[{"stopSignal":"SIGHUP","volumeMounts":[{"name":"v","volumeStatus":{"image":{"imageRef":"i"}}}]}]"#;
    let claims = r#""nodeAllocatableResourceClaimStatuses":[{"resourceClaimName":"c"}]"#;
    let new = format!(
        r#"{{"initContainerStatuses":{list},"containerStatuses":{list},"ephemeralContainerStatuses":{list},{claims}}}"#
    );
    let left = |had: &str| {
        let status = updated("core/v1.PodStatus", &new, &format!("{{{had}}}"));
        ["volumeStatus", claims, "stopSignal"].map(|text| status.matches(text).count())
    };
    assert_eq!(left(""), [0, 0, 3]);
    assert_eq!(left(claims), [0, 1, 3]);
    assert_eq!(left(&format!(r#""containerStatuses":{list}"#)), [3, 0, 3]);
}
