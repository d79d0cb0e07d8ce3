//! DNS's pure parts: answers from the zone, message sizes and the cache.

use std::time::Duration;

use client::Key;
use hickory_proto::op::{Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::RecordType::{self, A, AAAA, CNAME, PTR, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::answer::{Lookup, lookup};
use super::cache::{Cache, Question};
use super::message::{self, Answer, Transport};
use super::zone::{Entry, Saved, Zone};
use crate::network::testing::{service, slice};
use crate::support::endpoint;

pub(super) fn name(text: &str) -> Name {
    Name::from_ascii(text).unwrap()
}

fn request(text: &str, kind: RecordType) -> Message {
    let mut request = Message::query();
    request.add_query(Query::query(name(text), kind));
    request
}

/// The sorted data of the records, or else the response code.
pub(super) fn summary(answer: &Answer) -> String {
    let mut data = Vec::from_iter(answer.records.iter().map(|it| it.data.to_string()));
    data.sort();
    match data.is_empty() {
        true => format!("{:?}", answer.code),
        false => data.join(", "),
    }
}

fn zone() -> Zone {
    let mut named = endpoint("10.0.0.1", "n1");
    named["hostname"] = "db-0".into();
    let mut unready = endpoint("10.0.0.3", "n1");
    unready["conditions"] = json!({ "ready": false });
    let endpoints = [named, endpoint("10.0.0.2", "n1"), unready];
    let mut zone = Zone::default();
    let mut add = |name, spec, endpoints: &[Value]| {
        let entry = Entry::new(&service(name, spec), &[slice(name, endpoints)]);
        zone.set(&Key::new("default", name), Some(entry));
    };
    let dual_stack = json!({ "clusterIPs": ["10.96.0.80", "fd96::80"] });
    add("web", dual_stack, &endpoints[1..]);
    add("db", json!({ "clusterIP": "None" }), &endpoints);
    add(
        "v6",
        json!({ "clusterIP": "fd96::81" }),
        &[endpoint("fd44::", "n1")],
    );
    add("idle", json!({ "clusterIP": "None" }), &endpoints[2..]);
    let external = json!({ "type": "ExternalName", "externalName": "example.test" });
    add("alias", external, &[]);
    zone
}

fn ask(zone: Option<&Zone>, text: &str, kind: RecordType) -> String {
    let text = text.replace('@', "default.svc.cluster.local.");
    describe(lookup(zone, &name("cluster.local."), &name(&text), kind))
}

pub(super) fn describe(found: Lookup) -> String {
    let found = match found {
        Lookup::Answer(answer) => summary(&answer),
        Lookup::Alias(_, target) => format!("alias {target}"),
        Lookup::Foreign => "foreign".into(),
    };
    found.replace("default.svc.cluster.local.", "@")
}

#[test]
fn answers_follow_the_specification_also_from_a_saved_zone() {
    let cases = [
        ("web.@", A, "10.96.0.80"),
        ("WEB.Default.SVC.Cluster.Local.", AAAA, "fd96::80"),
        ("web.@", TXT, "NoError"),
        ("_http._tcp.web.@", SRV, "0 100 80 web.@"),
        ("_http._udp.web.@", SRV, "NXDomain"),
        ("_tcp.web.@", SRV, "NoError"),
        ("10-0-0-2.web.@", A, "10.0.0.2"),
        ("10-0-0-2.web.@", SRV, "0 100 8080 10-0-0-2.web.@"),
        ("10-0-0-3.web.@", A, "NXDomain"),
        ("fd44--0.v6.@", AAAA, "fd44::"),
        (
            "2.0.0.10.in-addr.arpa.",
            PTR,
            "10-0-0-2.db.@, 10-0-0-2.web.@",
        ),
        ("db.@", A, "10.0.0.1, 10.0.0.2"),
        ("db.@", AAAA, "NoError"),
        ("db-0.db.@", A, "10.0.0.1"),
        ("10-0-0-2.db.@", A, "10.0.0.2"),
        ("10-0-0-3.db.@", A, "NXDomain"),
        (
            "_http._tcp.db.@",
            SRV,
            "0 50 8080 10-0-0-2.db.@, 0 50 8080 db-0.db.@",
        ),
        ("idle.@", A, "NXDomain"),
        ("alias.@", A, "alias example.test."),
        ("alias.@", CNAME, "example.test."),
        ("missing.@", A, "NXDomain"),
        ("web.default.svc.cluster.local.@", A, "NXDomain"),
        ("@", A, "NoError"),
        ("empty.svc.cluster.local.", A, "NXDomain"),
        ("10-0-0-9.any.pod.cluster.local.", A, "10.0.0.9"),
        ("fd44--9.any.pod.cluster.local.", AAAA, "fd44::9"),
        ("web.any.pod.cluster.local.", A, "NXDomain"),
        ("dns-version.cluster.local.", TXT, "1.1.0"),
        ("80.0.96.10.in-addr.arpa.", PTR, "web.@"),
        ("1.0.0.10.in-addr.arpa.", PTR, "db-0.db.@"),
        ("9.0.0.10.in-addr.arpa.", PTR, "foreign"),
        ("example.test.", A, "foreign"),
    ];
    let saved = serde_json::to_vec(&zone().snapshot()).unwrap();
    let restored = Zone::from(client::from_slice::<Saved>(&saved).unwrap());
    for zone in [zone(), restored] {
        for (text, kind, expected) in cases {
            assert_eq!(ask(Some(&zone), text, kind), expected, "{text} {kind}");
        }
    }
}

#[test]
fn a_reverse_lookup_lists_the_hostname_first() {
    let (mut zone, spec) = (zone(), json!({ "clusterIP": "10.96.0.81" }));
    let slices = [slice("a", &[endpoint("10.0.0.1", "n1")])];
    zone.set(
        &Key::new("default", "a"),
        Some(Entry::new(&service("a", spec), &slices)),
    );
    let reverse = name("1.0.0.10.in-addr.arpa.");
    let Lookup::Answer(answer) = lookup(Some(&zone), &name("test."), &reverse, PTR) else {
        panic!("no answer");
    };
    let names = Vec::from_iter(answer.records.iter().map(|it| it.data.to_string()));
    assert_eq!(
        names,
        ["db-0.db.default.svc.test.", "10-0-0-1.a.default.svc.test."]
    );
}

#[test]
fn an_unknown_zone_fails_and_a_deleted_service_is_absent() {
    assert_eq!(ask(None, "web.@", A), "ServFail");
    assert_eq!(ask(None, "example.test.", A), "foreign");
    let mut zone = zone();
    assert!(zone.set(&Key::new("default", "web"), None));
    assert_eq!(ask(Some(&zone), "web.@", A), "NXDomain");
    assert_eq!(ask(Some(&zone), "80.0.96.10.in-addr.arpa.", PTR), "foreign");
}

pub(super) fn addresses(count: u8, ttl: u32) -> Vec<Record> {
    let data = |n| RData::from(std::net::IpAddr::from([10, 0, 0, n]));
    Vec::from_iter((0..count).map(|n| Record::from_rdata(name("a.test."), ttl, data(n))))
}

#[test]
fn responses_are_truncated_to_what_the_client_accepts() {
    let respond = |request: &Message, records, additionals, transport| {
        let answer = Answer {
            records: addresses(records, 5),
            additionals: addresses(additionals, 5),
            ..Answer::empty(ResponseCode::NoError)
        };
        let bytes = message::encode_response(request, answer, transport);
        let response = Message::from_vec(&bytes).unwrap();
        (response.metadata.truncation, response.answers.len())
    };
    let mut request = request("a.test.", A);
    assert_eq!(respond(&request, 60, 0, Transport::Udp), (true, 30));
    assert_eq!(respond(&request, 20, 40, Transport::Udp), (false, 20));
    assert_eq!(respond(&request, 200, 0, Transport::Tcp), (false, 200));
    request.set_edns(message::edns(false));
    assert_eq!(respond(&request, 60, 0, Transport::Udp), (false, 60));
}

#[test]
fn unsupported_requests_are_rejected() {
    assert!(message::parse_request(b"garbage").is_none());
    let response = Message::response(1, OpCode::Query).to_vec().unwrap();
    assert!(message::parse_request(&response).is_none());
    let code = |request: &Message| message::question(request).unwrap_err();
    assert_eq!(code(&Message::query()), ResponseCode::FormErr);
    let transfer = request("cluster.local.", RecordType::AXFR);
    assert_eq!(code(&transfer), ResponseCode::Refused);
}

#[test]
fn the_cache_ages_its_entries_and_keeps_no_failures() {
    let question = |text| Question {
        name: name(text),
        kind: A,
        dnssec_ok: false,
        checking_disabled: false,
    };
    let (mut cache, now) = (Cache::new(), Instant::now());
    let mut put = |text, code, records| {
        let mut response = Message::error_msg(1, OpCode::Query, code);
        response.answers = records;
        cache.put(question(text), &response, now);
    };
    put("short.", ResponseCode::NoError, addresses(1, 10));
    put("long.", ResponseCode::NoError, addresses(1, 3600));
    put("huge.", ResponseCode::NoError, addresses(200, 10));
    put("failed.", ResponseCode::ServFail, addresses(1, 10));
    put("no-soa.", ResponseCode::NXDomain, Vec::new());
    let mut ttl = |text, age| {
        let answer = cache.get(&question(text), now + Duration::from_secs(age));
        answer.map(|answer| answer.records[0].ttl)
    };
    assert_eq!([ttl("SHORT.", 4), ttl("short.", 10)], [Some(6), None]);
    assert_eq!([ttl("long.", 29), ttl("long.", 30)], [Some(3571), None]);
    assert_eq!(
        ["huge.", "failed.", "no-soa."].map(|it| ttl(it, 0)),
        [None; 3]
    );
}
