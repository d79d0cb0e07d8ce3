//! Types and values that come from schemas, and device selectors.

use super::{assert_cases, rule};
use crate::{Attribute, Device, DeviceSelector, Environment, Mode, Type};

const SCHEMA: &str = r#"{"type":"object","properties":{"spec":{"type":"object","properties":{
    "at":{"type":"string","format":"date-time"}, "wait":{"type":"string","format":"duration"},
    "raw":{"type":"string","format":"byte"}, "ratio":{"type":"number"}, "port":{"x-kubernetes-int-or-string":true},
    "max-age":{"type":"integer"}, "namespace":{"type":"string"}, "gone":{"type":"string","nullable":true},
    "wrong":{"type":"integer"}, "free":{"x-kubernetes-preserve-unknown-fields":true},
    "set":{"type":"array","x-kubernetes-list-type":"set","items":{"type":"integer"}},
    "maps":{"type":"array","items":{"type":"array","x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["k"],
        "items":{"type":"object","properties":{"k":{"type":"string"},"v":{"type":"integer"}}}}}}}}}"#;

const OBJECT: &str = r#"{"kind":"K","metadata":{"name":"n","labels":{}},"spec":{
    "at":"2024-01-01T01:00:00+01:00", "wait":"2d", "raw":"aGk=", "ratio":1, "port":"http", "max-age":3,
    "namespace":"ns", "gone":null, "wrong":"x", "free":{"a":1}, "set":[1,2],
    "maps":[[{"k":"a","v":1},{"k":"b","v":2}], [{"k":"b","v":2},{"k":"a","v":1}], [{"k":"a","v":9}]]}}"#;

#[test]
fn values_follow_their_schema() {
    assert_cases(
        r#"
        self.kind == 'K' && self.metadata.name == 'n' && self.metadata == self.metadata
        self.metadata.labels => undefined field 'labels'
        self.spec.at == timestamp('2024-01-01T00:00:00Z') && self.spec.wait == duration('48h')
        self.spec.raw == b'hi' && type(self.spec.ratio) == double && type(self.spec.port) == string
        self.spec.max__dash__age == 3 && self.spec.namespace == self.spec.__namespace__
        !has(self.spec.gone)
        self.spec.wrong => invalid data, expected int, got string
        self.spec.free => undefined field 'free'
        self.spec.set == [2, 1] && [2, 1] != self.spec.set
        self.spec.set + [2, 3] => [1,2,3]
        self.spec.maps[0] == self.spec.maps[1] && self.spec.maps[0] != self.spec.maps[2]
        (self.spec.maps[0] + self.spec.maps[2]).map(entry, entry.v) => [9,2]
        self.spec == self.metadata => applied to '(selfType0.spec, selfType0.metadata)'
        "#,
        |text| rule(SCHEMA, OBJECT, text).0,
    );
}

#[test]
fn built_in_kinds_have_types() {
    let pod = Type::of_built_in(api::schema::type_named("core/v1.Pod").unwrap(), "Pod");
    let environment = Environment::new(Mode::New).variable("object", pod);
    assert_cases(
        "object.spec.containers[0].ports.map(p, p.containerPort) => list(int)
         object.metadata.creationTimestamp => google.protobuf.Timestamp
         object.kind + object.metadata.namespace => string
         object.spec.replicas => undefined field 'replicas'",
        |text| {
            environment
                .compile(text)
                .map_or_else(|error| error.to_string(), |p| p.output().to_string())
        },
    );
}

#[test]
fn device_selectors() {
    let device = Device {
        driver: "gpu.io",
        is_shareable: false,
        attributes: vec![
            ("model", Attribute::String("a1")),
            ("fast", Attribute::Bool(true)),
            ("pci.io/firmware", Attribute::Version("1.2.3")),
        ],
        capacity: vec![("memory", "16Gi")],
    };
    assert_cases(
        "device.driver == 'gpu.io' && !device.allowMultipleAllocations
         device.attributes['gpu.io'].fast
         cel.bind(gpu, device.attributes['gpu.io'], gpu.model == 'a1' && !has(gpu.firmware))
         device.attributes['pci.io'].firmware.isGreaterThan(semver('1.0.0'))
         device.capacity['gpu.io'].memory.compareTo(quantity('8Gi')) > 0
         device.attributes['other.io'].size() == 0 && !('other.io' in device.attributes)
         device.attributes['other.io'].fast => no such key: fast
         device.attributes['gpu.io'].model => CEL result of type string could not be converted to bool
         device.driver => must evaluate to bool or the unknown type, not string",
        |text| {
            let verdict = DeviceSelector::compile(Mode::New, text).and_then(|s| s.matches(&device).verdict);
            verdict.map_or_else(|error| error, |verdict| verdict.to_string())
        },
    );
    let selector = DeviceSelector::compile(Mode::New, "device.attributes['a'].b.contains('xy')");
    assert_eq!(selector.unwrap().max_cost(), 4 + 7);
}
