//! Seeded inputs for our parsers and for those of Go's standard library (`testdata/parsers.go`), which must agree.
//! `go` is 1.26 or later, as for Kubernetes 1.36: earlier versions accept more hosts.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};

use api::codec::json;
use api::query::pairs;
use api::url::{Url, UrlError};
use serde_json::{Value, json};

use crate::support::generate::Random;

const INPUTS: usize = 20_000;
const URL_STARTS: &str = "https:// https:// https://[ https://[::1 HTTP:// db:// // / a: ";
const URL_PIECES: &str =
    r"a B.b 1 80 : : @ / / // ? # [ ] ] ::1 1.2.3.4 % %25 %2F %41 %ff %C3%A9 é \ + * < { .. ;";
const QUERY_PIECES: &str = "a a b = = = & & & ; + % %3D %26 %3B %zz %C3%A9 é ? #";
/// Some are one key in several spellings.
const KEYS: &str = r"a a A \u0061 b \ud800 \ufffd \ud83d\ude00 😀 \/ /";

#[test]
fn urls_are_read_as_in_go() {
    compare_urls("url", Url::parse);
}

#[test]
fn request_targets_are_read_as_in_go() {
    compare_urls("request", Url::parse_request);
}

#[test]
fn queries_are_read_as_in_go() {
    let mut queries = inputs(|random| text(random, QUERY_PIECES, 12));
    queries.extend([9_999, 10_000].map(|count| format!("a=1{}", "&".repeat(count))));
    for (query, theirs) in in_go("query", queries) {
        let mut ours = BTreeMap::<String, Vec<String>>::new();
        for (key, value) in pairs(&query) {
            ours.entry(key).or_default().push(value);
        }
        assert_eq!(json!(ours), theirs, "{query:?}");
    }
}

/// A lookup, and the text that is written once duplicates are dropped, must both show what Go keeps.
#[test]
fn the_last_of_duplicate_keys_counts_as_in_go() {
    for (text, theirs) in in_go("json", inputs(|random| object(random, 3))) {
        let mut doc = json::parse(text.clone().into_bytes()).unwrap();
        for (key, value) in theirs.as_object().unwrap() {
            let found = doc.root().get(key).unwrap().to_string();
            assert_eq!(
                &serde_json::from_str::<Value>(&found).unwrap(),
                value,
                "{text}"
            );
        }
        doc.drop_duplicates();
        assert_eq!(
            doc.root().children().count(),
            theirs.as_object().unwrap().len(),
            "{text}"
        );
        assert_eq!(
            serde_json::from_str::<Value>(&doc.to_string()).unwrap(),
            theirs,
            "{text}"
        );
    }
}

fn compare_urls(parser: &str, parse: fn(&str) -> Result<Url, UrlError>) {
    let mut texts =
        inputs(|random| piece(random, URL_STARTS).to_string() + &text(random, URL_PIECES, 7));
    texts.extend(
        [
            "https://a b",
            "https://[::1%25a%20b]",
            "/a b",
            "/\n",
            "/#\n",
        ]
        .map(String::from),
    );
    let mut accepted = 0;
    for (text, theirs) in in_go(parser, texts) {
        match (parse(&text), theirs.as_str()) {
            (Ok(url), _) => {
                let (host, port) = url.host_and_port();
                let query = url.query.as_deref().unwrap_or_default();
                let has_user = url.user.is_some();
                let ours = json!([
                    url.scheme,
                    url.opaque,
                    has_user,
                    url.host,
                    host,
                    port,
                    url.path,
                    query,
                    url.fragment
                ]);
                assert_eq!(ours, theirs, "{text:?}");
                accepted += 1;
            }
            // Go details what is wrong with an IP address, and may cut an escape within a character.
            (Err(_), Some(theirs)) if theirs.contains("ParseAddr") || theirs.contains(r"\xc3") => {}
            (Err(error), _) => assert_eq!(json!(error.to_string()), theirs, "{text:?}"),
        }
    }
    assert!(
        (INPUTS / 10..INPUTS * 9 / 10).contains(&accepted),
        "{accepted} were accepted"
    );
}

/// Each text, and what the named parser made of it.
fn in_go(parser: &str, texts: Vec<String>) -> impl Iterator<Item = (String, Value)> {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/parsers.go");
    let mut command = Command::new("go");
    command
        .args(["run", program, parser])
        .envs([("GOTOOLCHAIN", "local"), ("CGO_ENABLED", "0")]);
    let mut go = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let input = json!(texts).to_string();
    go.stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = go.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", output.status);
    let results: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(results.len(), texts.len());
    texts.into_iter().zip(results)
}

fn inputs(generate: impl Fn(&mut Random) -> String) -> Vec<String> {
    let mut random = Random(0x9e37_79b9_7f4a_7c15);
    Vec::from_iter((0..INPUTS).map(|_| generate(&mut random)))
}

fn piece<'p>(random: &mut Random, pieces: &'p str) -> &'p str {
    random.one_of(&Vec::from_iter(pieces.split(' ')))
}

fn text(random: &mut Random, pieces: &str, most: usize) -> String {
    let count = random.below(most + 1);
    (0..count).map(|_| piece(random, pieces)).collect()
}

fn object(random: &mut Random, depth: usize) -> String {
    let count = random.below(5);
    let entries = (0..count).map(|_| {
        let value = match random.below(2 + depth.min(2)) {
            0 | 1 => piece(random, r#"null 1 2 true "" "x""#).to_string(),
            2 => object(random, depth - 1),
            _ => format!("[{}]", object(random, depth - 1)),
        };
        format!(r#""{}":{value}"#, piece(random, KEYS))
    });
    format!("{{{}}}", Vec::from_iter(entries).join(","))
}
