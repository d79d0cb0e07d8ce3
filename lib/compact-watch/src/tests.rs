//! The wire format. The node agent's tests compare whole streams with plain watches.

use api::doc::Doc;

use super::*;

fn slice(hosts: impl Iterator<Item = u8>) -> String {
    let endpoint = |host| format!(r#"{{"addresses":["10.0.0.{host}"],"nodeName":"nöde"}}"#);
    let endpoints = Vec::from_iter(hosts.map(endpoint)).join(",");
    format!(r#"{{"metadata":{{"name":"a"}},"endpoints":[{endpoints}]}}"#)
}

fn record(revision: u64, base: &str, text: &str) -> String {
    let mut out = String::new();
    let record = Record {
        revision,
        key: "odd\tkey\n",
        is_deleted: false,
        base,
        text,
    };
    record.write(&mut out);
    out
}

/// Feeds the bytes one by one.
fn expand(expander: &mut Expander, stream: &[u8]) -> Result<Vec<String>, Error> {
    let mut events = Vec::new();
    for byte in stream.chunks(1) {
        expander.add(byte);
        while let Some(event) = expander.next_event()? {
            events.push(event);
        }
    }
    Ok(events)
}

#[test]
fn released_projections_never_change() {
    let checksums = PROJECTIONS.map(|it| {
        record::checksum(&format!(
            "Projection {{ name: {:?}, group: {:?}, resource: {:?}, has_deltas: {}, keep: {:?} }}",
            it.name, it.group, it.resource, it.has_deltas, it.keep
        ))
    });
    assert_eq!(
        checksums,
        [0x400a38f0, 0xb614f664, 0x01588727],
        "add a projection with a new name"
    );
}

#[test]
fn a_projection_omits_other_fields_and_defaults() {
    let slice = Doc::literal(
        r#"{"kind":"EndpointSlice","metadata":{"name":"a","resourceVersion":"7","labels":{"app":"a"}},"endpoints":[
        {"addresses":["a"],"conditions":{"ready":true,"terminating":false},"targetRef":{"name":"p"}},
        {"addresses":["b"],"conditions":{"ready":false,"serving":true}}]}"#,
    );
    assert_eq!(
        ENDPOINT_SLICES.apply(slice.root()),
        r#"{"metadata":{"name":"a"},"endpoints":[{"addresses":["a"]},{"addresses":["b"],"conditions":{"ready":false}}]}"#
    );
}

#[test]
fn a_service_keeps_only_the_annotations_that_nodes_read() {
    let long = "ü".repeat(100_000);
    let service = Doc::literal(&format!(
        r#"{{"metadata":{{"name":"a","labels":{{"app":"a"}},
        "annotations":{{"a":"{long}","lb.trireme.io/announced-by":"n","lb.trireme.io/forwards-for":"{long}"}}}}}}"#
    ));
    let cut = "ü".repeat(254);
    assert_eq!(
        SERVICES.apply(service.root()),
        format!(
            r#"{{"metadata":{{"name":"a","annotations":{{"lb.trireme.io/announced-by":"n","lb.trireme.io/forwards-for":"{cut}"}}}}}}"#
        )
    );
}

#[test]
fn a_resumed_watch_skips_known_records_and_applies_small_deltas() {
    let old = slice(0..100);
    let new = slice((50..101).chain(0..49));
    let first = record(1, "", &old);
    let delta = record(2, &old, &new);
    assert!(delta.len() < 250, "{delta}");
    let mut expander = Expander::new(&ENDPOINT_SLICES);
    expand(&mut expander, &Block::encode(Kind::Records, 1, &first)).unwrap();
    expander.add(b"\x01a torn block");
    expander.restart(Some(1));
    let events = expand(
        &mut expander,
        &Block::encode(Kind::Records, 2, &(first + &delta)),
    );
    let object = new.replace(r#""name""#, r#""resourceVersion":"2","name""#);
    assert_eq!(
        events.unwrap(),
        [format!(r#"{{"type":"MODIFIED","object":{object}}}"#)]
    );
}

#[test]
fn a_missing_or_different_base_is_an_error() {
    let delta = record(2, &slice(0..5), &slice(0..6));
    for known in [String::new(), record(1, "", &slice(1..6))] {
        let block = Block::encode(Kind::Records, 2, &(known + &delta));
        let events = expand(&mut Expander::new(&ENDPOINT_SLICES), &block);
        assert_eq!(events, Err(Error::WrongBase));
    }
}

#[test]
fn damage_never_yields_a_wrong_event() {
    let block = Block::encode(Kind::Records, 1, &record(1, "", &slice(0..5)));
    let intact = expand(&mut Expander::new(&NODES), &block).unwrap();
    for at in 0..block.len() {
        let mut damaged = block.clone();
        damaged[at] ^= 0x10;
        let events = expand(&mut Expander::new(&NODES), &damaged).unwrap_or_default();
        assert!(events.is_empty() || events == intact, "byte {at}");
    }
}
