//! Valid and invalid DNS settings.

use hickory_proto::rr::RecordType;

use super::*;
use crate::dns::answer::lookup_static;
use crate::dns::tests::{describe, name};

fn parse(entries: &[(&str, &str)]) -> Result<Settings, SettingsError> {
    let data = entries.iter().map(|&(key, text)| (key.into(), text.into()));
    Settings::parse(
        &data.collect(),
        &name("cluster.local."),
        &[[10, 96, 0, 10].into()],
    )
}

#[test]
fn servers_are_json_or_yaml_with_optional_ports() {
    for text in [
        r#"{"corp.test": ["192.0.2.1", "[2001:db8::1]:5353"]}"#,
        "\u{feff}Corp.Test.:\r\n- 192.0.2.1:53 # main\r\n- '[2001:db8::1]:5353'\r\n",
    ] {
        let routes = parse(&[("stubDomains", text)]).unwrap().routes;
        let servers = &routes.stub_domains[&name("corp.test.")];
        assert_eq!(format!("{servers:?}"), "[192.0.2.1:53, [2001:db8::1]:5353]");
    }
    let empty = ["stubDomains", "upstreamNameservers", "hosts", "aliases"].map(|key| (key, "\n"));
    assert_eq!(parse(&empty).unwrap(), Settings::default());
}

#[test]
fn hosts_have_both_directions_and_precede_aliases() {
    let hosts = "\u{feff}# lab\r192.0.2.1\tNAS.test nas # old\r\n\n192.0.2.1 nas\n2001:db8::1 nas";
    let aliases = "shop.test: default/web\nnas.test: default/web";
    let settings = parse(&[("hosts", hosts), ("aliases", aliases)]).unwrap();
    let reverse = Name::from("2001:db8::1".parse::<IpAddr>().unwrap()).to_ascii();
    for (text, kind, expected) in [
        ("nas.TEST.", RecordType::A, "192.0.2.1"),
        ("nas.test.", RecordType::AAAA, "NoError"),
        ("nas.", RecordType::A, "192.0.2.1"),
        ("nas.", RecordType::AAAA, "2001:db8::1"),
        (
            "1.2.0.192.in-addr.arpa.",
            RecordType::PTR,
            "nas., nas.test.",
        ),
        (reverse.as_str(), RecordType::PTR, "nas."),
        ("www.nas.test.", RecordType::A, "foreign"),
        ("shop.test.", RecordType::A, "alias web.@"),
        ("shop.test.", RecordType::CNAME, "web.@"),
    ] {
        let found = lookup_static(&settings.names, &name(text), kind);
        assert_eq!(describe(found), expected, "{text} {kind}");
    }
}

#[test]
fn errors_name_the_key_and_the_problem() {
    let (stubs, upstreams) = ("stubDomains", "upstreamNameservers");
    for (key, text, expected) in [
        ("stubdomains", "{}", "unknown key"),
        (stubs, "{", "expected a value such as"),
        (stubs, "a: 192.0.2.1", "expected a value such as"),
        (stubs, "a: []", "has no servers"),
        (stubs, "a: [192.0.2.1]\nA.: [192.0.2.2]", "listed twice"),
        (stubs, "'*.a': [192.0.2.1]", "not a DNS name"),
        (stubs, "'': [192.0.2.1]", "not a DNS name"),
        (stubs, "a: [10.96.0.10]", "cluster DNS itself"),
        (upstreams, "[ns.test]", "not a server address"),
        (upstreams, "['192.0.2.1:0']", "not a server address"),
        (upstreams, "['::1', '::2', '::3', '::4']", "more than 3"),
        ("hosts", "\nnas 192.0.2.1", "line 2: \"nas\" is not an IP"),
        ("hosts", "192.0.2.1", "no name"),
        ("hosts", "192.0.2.1 a 192.0.2.2 b", "not a DNS name"),
        ("hosts", "192.0.2.1 a.cluster.local", "cluster domain"),
        ("aliases", "a: web.default", "NAMESPACE/SERVICE"),
    ] {
        let error = parse(&[(key, text)]).unwrap_err().to_string();
        assert!(
            error.starts_with(key) && error.contains(expected),
            "{error}"
        );
    }
}
