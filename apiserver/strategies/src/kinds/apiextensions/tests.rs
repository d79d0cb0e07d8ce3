//! Tests of the validation of definitions.

use super::*;
use crate::kinds::testing::{Case, cases, prepared_create, warnings};

const GOOD: &str = r#"{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","metadata":{"name":"foos.a.b"},"spec":{
    "group":"a.b","scope":"Namespaced","names":{"plural":"foos","singular":"foo","kind":"Foo","listKind":"FooList","shortNames":["f"]},
    "conversion":{"strategy":"None"},"versions":[{"name":"v1","served":true,"storage":true,
    "schema":{"openAPIV3Schema":{"type":"object","properties":{"spec":{"type":"object","properties":{
        "l":{"type":"array","items":{"type":"object","properties":{"k":{"type":"string"}},"required":["k"]},"x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["k"]},
        "m":{"type":"object","additionalProperties":{"type":"string"}}}}}}},
    "subresources":{"status":{},"scale":{"specReplicasPath":".spec.r","statusReplicasPath":".status.r"}},
    "additionalPrinterColumns":[{"name":"A","type":"string","jsonPath":".spec.a"}]}]},
    "status":{"conditions":[{"type":"Established","status":"True","lastTransitionTime":null}],"acceptedNames":{"plural":"foos","kind":"Foo"},"storedVersions":["v1"]}}"#;

#[test]
fn wrong_definitions_are_told() {
    let root = "spec versions 0 schema openAPIV3Schema";
    let at = |rest: &str| format!("{root} {rest}");
    cases(
        &DEFINITION,
        GOOD,
        &[
            Case::create(
                "metadata name",
                r#""x""#,
                &[r#"metadata.name: Invalid value: "x": must be spec.names.plural+"."+spec.group"#],
            ),
            Case::create(
                "spec group",
                r#""a""#,
                &[
                    r#"metadata.name: Invalid value: "foos.a.b": must be spec.names.plural+"."+spec.group"#,
                    r#"spec.group: Invalid value: "a": should be a domain with at least one dot"#,
                ],
            ),
            Case::create(
                "spec scope",
                r#""x""#,
                &[
                    r#"spec.scope: Unsupported value: "x": supported values: "Cluster", "Namespaced""#,
                ],
            ),
            Case::create(
                "spec versions 0 storage",
                "false",
                &[
                    r#"spec.versions: Invalid value: [{"Name":"v1","Served":true,"Storage":false,"Deprecated":false,"DeprecationWarning":null,"Schema":null,"Subresources":null,"AdditionalPrinterColumns":null,"SelectableFields":null}]: must have exactly one version marked as storage version"#,
                ],
            ),
            Case::create(
                "spec versions 0 schema",
                "-",
                &["spec.versions[0].schema.openAPIV3Schema: Required value"],
            ),
            Case::create(
                "spec names listKind",
                r#""Foo""#,
                &[
                    r#"spec.names.listKind: Invalid value: "Foo": kind and listKind may not be the same"#,
                ],
            ),
            Case::create(
                "spec names shortNames 0",
                r#""F""#,
                &["spec.names.shortNames[0]: Invalid value: \"F\": a DNS-1035 label…"],
            ),
            Case::create(
                "spec versions 0 additionalPrinterColumns 0 type",
                r#""x""#,
                &[
                    r#"spec.additionalPrinterColumns[0].type: Invalid value: "x": must be one of boolean,date,integer,number,string"#,
                ],
            ),
            Case::create(
                "spec versions 0 additionalPrinterColumns 0 jsonPath",
                r#""x""#,
                &[
                    r#"spec.additionalPrinterColumns[0].JSONPath: Invalid value: "x": must be a simple json path starting with ."#,
                ],
            ),
            Case::create(
                "spec versions 0 subresources scale specReplicasPath",
                r#"".x""#,
                &[
                    r#"spec.subresources.scale.specReplicasPath: Invalid value: ".x": should be a json path under .spec"#,
                ],
            ),
            Case::create(
                "spec conversion strategy",
                r#""Webhook""#,
                &[
                    "spec.conversion.webhookClientConfig: Required value: required when strategy is set to Webhook",
                    "spec.conversion.conversionReviewVersions: Required value",
                ],
            ),
            Case::create(
                "status storedVersions",
                r#"["v0","v1"]"#,
                &[
                    r#"status.storedVersions[0]: Invalid value: "v0": missing from spec.versions; v0 was previously…"#,
                ],
            ),
            Case::update(
                "spec scope",
                r#""Cluster""#,
                &[r#"spec.scope: Invalid value: "Cluster": field is immutable"#],
            ),
            Case::create(
                &at("properties spec type"),
                "-",
                &[
                    "spec.validation.openAPIV3Schema.properties[spec].type: Required value: must not be empty for specified object fields",
                ],
            ),
            Case::create(
                &at("type"),
                r#""array""#,
                &[
                    r#"spec.validation.openAPIV3Schema.type: Invalid value: "array": only "object" is allowed as the type at the root of the schema if the status subresource is enabled"#,
                    "spec.validation.openAPIV3Schema.items: Required value: must be specified",
                    r#"spec.validation.openAPIV3Schema.type: Invalid value: "array": must be object at the root"#,
                ],
            ),
            Case::create(
                &at("properties spec properties l items required"),
                "-",
                &[
                    "spec.validation.openAPIV3Schema.properties[spec].properties[l].items.properties[k].default: Required value: this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property",
                ],
            ),
            Case::create(
                &at("properties spec properties l x-kubernetes-list-map-keys"),
                r#"["z"]"#,
                &[
                    r#"spec.validation.openAPIV3Schema.properties[spec].properties[l].x-kubernetes-list-map-keys: Invalid value: ["z"]: entries must all be names of item properties"#,
                ],
            ),
            Case::create(
                &at("properties spec properties m properties"),
                r#"{"a":{"type":"string"}}"#,
                &[
                    "spec.validation.openAPIV3Schema.properties[spec].properties[m].additionalProperties: Forbidden: additionalProperties and properties are mutual exclusive",
                ],
            ),
            Case::create(
                &at("properties spec anyOf"),
                r#"[{"properties":{"q":{"minLength":1}}}]"#,
                &[],
            ),
            Case::create(
                &at("anyOf"),
                r#"[{"properties":{"q":{"minLength":1}}}]"#,
                &[
                    "spec.validation.openAPIV3Schema: Invalid value: …",
                    "spec.validation.openAPIV3Schema.properties[q]: Required value: because it is defined in spec.validation.openAPIV3Schema.anyOf[0].properties[q]",
                ],
            ),
            Case::create(
                &at("properties spec x-kubernetes-validations"),
                r#"[{"rule":" "}]"#,
                &[
                    "spec.validation.openAPIV3Schema.properties[spec].x-kubernetes-validations[0].rule: Required value: rule is not specified",
                ],
            ),
        ],
    );
}

#[test]
fn new_unknown_formats_are_warned_of() {
    let with = |name: &str| GOOD.replace(r#""k":{"#, &format!(r#""k":{{"format":"{name}","#));
    let odd = with("int32");
    let want = [r#"unrecognized format "int32""#];
    assert_eq!(warnings(&DEFINITION, &odd, None), want);
    assert_eq!(warnings(&DEFINITION, &odd, Some(GOOD)), want);
    assert!(warnings(&DEFINITION, &odd, Some(&odd)).is_empty());
    assert!(warnings(&DEFINITION, &with("date-time"), None).is_empty());
}

#[test]
fn the_stored_version_is_recorded() {
    let made = prepared_create(
        &DEFINITION,
        r#"{"spec":{"versions":[{"name":"v1","storage":true}]}}"#,
    );
    assert_eq!(
        made.root()
            .path(&["status", "storedVersions"])
            .unwrap()
            .to_string(),
        r#"["v1"]"#
    );
}
