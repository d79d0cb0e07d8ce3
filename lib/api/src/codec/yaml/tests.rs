//! The expected values are those of kubectl and kube-apiserver.

use super::*;

fn json(text: &str) -> String {
    match parse(text.as_bytes()) {
        Ok((doc, None)) => doc.to_string(),
        Ok((doc, Some(strict))) => format!("{doc} ({strict})"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn scalars_are_those_of_yaml_1_1() {
    for (text, want) in [
        ("yes", "true"),
        ("Off", "false"),
        ("y", "true"),
        ("yEs", r#""yEs""#),
        ("~", "null"),
        ("", "null"),
        ("0777", "511"),
        ("0o17", "15"),
        ("0x1F", "31"),
        ("0b11", "3"),
        ("08", "8"),
        ("1_000", "1000"),
        ("+1", "1"),
        ("1e3", "1000"),
        ("1.0", "1"),
        (".5", "0.5"),
        ("-", "[null]"),
        ("1:30", r#""1:30""#),
        ("2024-01-01", r#""2024-01-01""#),
        ("'yes'", r#""yes""#),
        ("\"1\"", r#""1""#),
        ("!!str 1", r#""1""#),
        ("!!int \"1\"", "1"),
        ("! yes", r#""yes""#),
        ("18446744073709551615", "18446744073709551615"),
        ("!!binary aGk=", r#""hi""#),
        ("|\n  a\n  b\n", r#""a\nb\n""#),
        ("1.2.3", r#""1.2.3""#),
        ("100m", r#""100m""#),
    ] {
        assert_eq!(json(text), want, "{text}");
    }
}

#[test]
fn collections_become_json() {
    assert_eq!(
        json("b: 1\na: [x, {c: d}]\n"),
        r#"{"a":["x",{"c":"d"}],"b":1}"#
    );
    assert_eq!(json("1: a\ntrue: b\n"), r#"{"1":"a","true":"b"}"#);
    assert_eq!(
        json("a: &x {b: 1}\nc: *x\n"),
        r#"{"a":{"b":1},"c":{"b":1}}"#
    );
    assert_eq!(
        json("x: &x {b: 1, c: 2}\nz:\n  <<: *x\n"),
        r#"{"x":{"b":1,"c":2},"z":{"b":1,"c":2}}"#
    );
    assert_eq!(json("a: 1\n---\nb: 2\n"), r#"{"a":1}"#);
    assert_eq!(json("# nothing\n"), "null");
    assert_eq!(json("{\"a\": [1, 2.50]}"), r#"{"a":[1,2.5]}"#);
}

#[test]
fn keys_that_come_twice_are_reported() {
    let twice = "spec:\n  foo: 1\n  bar: 2\n  foo: 3\n";
    let complaint = "yaml: unmarshal errors:\n  line 4: key \"foo\" already set in map";
    assert_eq!(
        json(twice),
        format!(r#"{{"spec":{{"bar":2,"foo":3}}}} ({complaint})"#)
    );
}

#[test]
fn what_json_cannot_say_is_refused() {
    assert!(json("? [a]\n: b\n").contains("invalid map key"));
    assert!(json(".inf").contains("unsupported value: +Inf"));
    assert!(
        json("a: b: c").starts_with("yaml: line 1: "),
        "{}",
        json("a: b: c")
    );
    let bomb = "a: &a [1,1,1,1,1,1,1,1,1,1]\n".to_string()
        + &('b'..='h').fold(String::new(), |text, key| {
            let before = char::from(u8::try_from(key).unwrap_or_default() - 1);
            text + &format!(
                "{key}: &{key} [{}]\n",
                vec![format!("*{before}"); 10].join(",")
            )
        });
    assert_eq!(json(&bomb), "yaml: document contains excessive aliasing");
    assert_eq!(
        json("&a [*a]"),
        "yaml: line 1: anchor value contains itself"
    );
    assert!(json(&"[".repeat(2000)).starts_with("yaml: "));
}

fn all(input: &[u8]) -> String {
    match parse_all(input) {
        Ok(docs) => Vec::from_iter(docs.iter().map(Doc::to_string)).join(" "),
        Err(error) => error.to_string(),
    }
}

fn file(input: &[u8], scalars: Scalars) -> String {
    parse_file(input, scalars).map_or_else(|error| error.to_string(), |doc| doc.to_string())
}

#[test]
fn forms_that_yaml_1_2_forbids_are_accepted() {
    for (text, want) in [
        ("a:\n  b: [\n    c\n  ]\n", r#"{"a":{"b":["c"]}}"#),
        ("a:\n  b: [\n  c\n  ]\n", r#"{"a":{"b":["c"]}}"#),
        ("a:\n  b: \"c\n  d\"\n", r#"{"a":{"b":"c d"}}"#),
        ("a: \"b\"# c\n", r#"{"a":"b"}"#),
        ("a:\tb\n", r#"{"a":"b"}"#),
        ("[cat, -]", r#"["cat","-"]"#),
        ("[a:, b:]", r#"["a:","b:"]"#),
        ("a: b:, c:]", r#"{"a":"b:, c:]"}"#),
        (
            r#"{"a":[1],"b":{},"c":"d:,"}"#,
            r#"{"a":[1],"b":{},"c":"d:,"}"#,
        ),
        (r#""it\'s \\' ""#, r#""it's \\' ""#),
        (r"['a\', b\'c]", r#"["a\\","b\\'c"]"#),
        (
            "[\u{fdd0}, \"\\uFDD1\", a:]",
            "[\"\u{fdd0}\",\"\u{fdd1}\",\"a:\"]",
        ),
        ("{\"a\":\"b \u{85} c\"}", "{\"a\":\"b \u{85} c\"}"),
        ("12e4567", r#""12e4567""#),
        ("!!set {a}", r#"{"a":null}"#),
        ("&k a: *k\n", r#"{"a":"a"}"#),
        ("a: &k b\n*k : c\n", r#"{"a":"b","b":"c"}"#),
        ("<<: []\na: b\n", r#"{"a":"b"}"#),
        ("\u{ff21}: b\n", "{\"\u{ff21}\":\"b\"}"),
        (r#"{"a":"\ud83d\ude00"}"#, "{\"a\":\"\u{1f600}\"}"),
    ] {
        assert_eq!(json(text), want, "{text}");
    }
}

#[test]
fn a_block_scalar_at_the_end_gains_no_line_break() {
    for (text, want) in [
        ("|\n  b", r#""b""#),
        (">\n  a\n  b", r#""a b""#),
        ("|+\n  b", r#""b""#),
        ("|-\n  b", r#""b""#),
        ("|\n  b\n  ", r#""b\n""#),
        ("|+\n  b\n ", r#""b\n""#),
        ("|", r#""""#),
    ] {
        assert_eq!(json(text), want, "{text}");
    }
    // kubectl terminates every line while it splits a file into documents.
    assert_eq!(all(b"|\n  b"), r#""b\n""#);
}

#[test]
fn encodings_and_markers_give_the_result_of_the_clean_file() {
    let utf16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        let units = "\u{feff}a: é\u{1f600}\r\nb: c\r\n".encode_utf16();
        units.flat_map(bytes).collect()
    };
    let clean = "a: é\u{1f600}\nb: c\n";
    for input in [
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        format!("\u{feff}{clean}").into(),
        format!("---\n\u{feff}{clean}").into(),
        format!("{clean}---").into(),
        format!("{clean}...\n").into(),
        format!("%YAML 1.1\n---\n{clean}--- # end\n\n---\n").into(),
    ] {
        let want = json(clean);
        assert_eq!(parse(&input).unwrap().0.to_string(), want);
        assert_eq!(all(&input), want);
        assert_eq!(file(&input, Scalars::Kubernetes), want);
    }
    let request = parse(b"\xff\xfea\0b").unwrap_err().to_string();
    assert_eq!(request, "yaml: incomplete UTF-16 character");
    assert!(all(b"a: b\n# \xe9").contains("line 2 is not valid UTF-8"));
}

#[test]
fn a_stream_is_read_whole_or_not_at_all() {
    let two = r#"{"a":"}\""} {"b":2}"#;
    assert_eq!(all(two.as_bytes()), two);
    assert_eq!(all(b"{\"a\":1}\n---\nb: 2\n"), r#"{"a":1} {"b":2}"#);
    assert_eq!(all(b"{\"a\":1,\"a\":2}"), r#"{"a":2}"#);
    for partial in [
        "{\"a\":1}\n{\"b\":",
        "{\"a\":1} x",
        "{a: 1}\n{b: 2}\n",
        "  a: 1\nb: 2\n",
        "a: 1\n...\nb: 2\n",
        "a: 1\n\0\0\0",
    ] {
        assert!(parse_all(partial.as_bytes()).is_err(), "{partial}");
    }
}

#[test]
fn a_file_has_one_document_and_no_duplicate_keys() {
    let file = |text: &str| file(text.as_bytes(), Scalars::Kubernetes);
    let several = "yaml: line 2: the file has more than one document";
    assert_eq!(file("a: 1\n---\nb: 2\n"), several);
    assert_eq!(
        file("a: 1\na: 2\n"),
        "yaml: line 2: key \"a\" already set in map"
    );
    let merged = file("a: &a {x: 1, z: 1}\nb: {<<: *a, x: 2}\n");
    assert_eq!(merged, r#"{"a":{"x":1,"z":1},"b":{"x":2,"z":1}}"#);
    assert_eq!(file("# nothing"), "null");
}

#[test]
fn core_scalars_keep_ambiguous_words_as_text() {
    let text = b"[no, y, 0755, 1_000, true, 0, 0.5, 0x10, ~]";
    let want = r#"["no","y","0755","1_000",true,0,0.5,16,null]"#;
    assert_eq!(file(text, Scalars::Core), want);
}

#[test]
fn small_input_cannot_cost_much() {
    let aliases = format!("[&a {}, {}]", "x".repeat(100_000), "*a,".repeat(1000));
    assert_eq!(json(&aliases), "yaml: document contains excessive aliasing");
    let list = "1,".repeat(1000);
    let merges = format!("{}{{a: [{list}]}}{}", "{<<: ".repeat(200), "}".repeat(200));
    assert_eq!(json(&merges), "yaml: document contains excessive aliasing");
    let directives = "%TAG !a! b\n".repeat(1000) + "---\na";
    assert_eq!(json(&directives), "yaml: too many %TAG directives");
    let deep = format!(
        "{}{}{}",
        "[".repeat(990),
        "a,".repeat(60_000),
        "]".repeat(990)
    );
    assert!(json(&deep).contains("too many deeply nested values"));
}

#[test]
fn every_short_input_has_a_result() {
    let alphabet = [
        "[", "]", "{", "}", ",", ":", " ", "\n", "\"", "'", "\\", "|", "a", "&a", "*a", "!", "?",
        "-", "%",
    ];
    let mut inputs = vec![String::new()];
    for _ in 0..3 {
        let longer = |text: &String| alphabet.map(|next| format!("{text}{next}"));
        inputs = inputs.iter().flat_map(longer).collect();
        for input in &inputs {
            // Only a tag before a comma makes the scanner panic.
            let is_caught = json(input).contains(events::SCANNER_FAILED);
            assert!(!is_caught || input.ends_with("!,"), "{input:?}");
        }
    }
    assert!(json("[!a, b]").contains(events::SCANNER_FAILED));
}
