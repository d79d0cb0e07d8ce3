//! The report of small, written histories.

use serde_json::{Value, json};

use super::timeline::{Timeline, percentiles};
use super::*;

const MILLI: u64 = 1_000_000;

/// Records from milliseconds, type, process, operation and value. A client uses the server with its number.
fn history(lines: &[(u64, &str, Value, &str, Value)]) -> Vec<Record> {
    let lines = lines.iter().enumerate();
    let records = lines.map(|(index, (millis, kind, process, f, value))| {
        json!({
            "index": index, "time_ns": millis * MILLI, "type": kind, "process": process, "f": f, "value": value,
            "node": process.as_u64(),
        })
    });
    serde_json::from_value(records.collect()).unwrap()
}

fn failover() -> Vec<Record> {
    let (nemesis, observer, none) = (|| json!("nemesis"), || json!("observer"), || Value::Null);
    history(&[
        (0, "ok", observer(), "leaders", json!({"store": "a"})),
        (10, "invoke", json!(0), "put", none()),
        (20, "ok", json!(0), "put", none()),
        (100, "info", nemesis(), "kill", json!("a")),
        (110, "invoke", json!(0), "put", json!("<script>")),
        (200, "info", nemesis(), "pause", json!("b")),
        (300, "ok", observer(), "leaders", json!({"store": null})),
        (400, "invoke", json!(1), "get", none()),
        (410, "ok", json!(1), "get", none()),
        (500, "info", nemesis(), "heal", json!({"fault": "kill"})),
        (600, "info", json!(0), "put", none()),
        (700, "ok", observer(), "leaders", json!({"store": "c"})),
        (790, "invoke", json!(1), "put", none()),
        (800, "ok", json!(1), "put", none()),
        (900, "info", nemesis(), "end", none()),
        (1000, "ok", observer(), "leaders", json!({"store": "c"})),
    ])
}

#[test]
fn overlapping_faults_leaders_and_pauses_are_derived() {
    let records = failover();
    let timeline = Timeline::of(&records);
    let spans = |spans: &[timeline::Span]| -> Vec<_> {
        let spans = spans.iter();
        spans
            .map(|one| {
                (
                    one.time.start / MILLI,
                    one.time.end / MILLI,
                    one.label.clone(),
                )
            })
            .collect()
    };
    assert_eq!(spans(&timeline.faults["kill"]), [(100, 500, "a".into())]);
    assert_eq!(spans(&timeline.faults["pause"]), [(200, 900, "b".into())]);
    assert_eq!(
        spans(&timeline.leaders["store"]),
        [(0, 300, "a".into()), (700, 1000, "c".into())]
    );
    // Neither the read nor the write with an unknown outcome ends the pause.
    let kill = &timeline.faults["kill"][0].time;
    assert_eq!(timeline.write_pause(kill), 700 * MILLI);
    let servers = charts::availability(&timeline.calls, 200 * MILLI);
    assert_eq!(
        servers[&0],
        [(0, true), (1, false), (2, false), (3, false)].into()
    );
    assert_eq!(servers[&1], [(2, true), (4, true)].into());
}

#[test]
fn expected_rejections_are_counted_apart_from_outages() {
    let codes = [404, 409, 408, 429, 503].map(|code| json!({"code": code}));
    let calls = codes.into_iter().chain([Value::Null]).map(|value| {
        let invocation = (0, "invoke", json!(0), "get", Value::Null);
        [invocation, (0, "fail", json!(0), "get", value)]
    });
    let page = page::render(&Run {
        title: "run".into(),
        facts: Vec::new(),
        records: &history(&Vec::from_iter(calls.flatten())),
        reports: &[],
    });
    assert!(page.contains("0 succeeded, 2 rejected as expected, 4 not served"));
    assert!(page.contains("<td>get</td><td>0</td><td>2</td><td>4</td>"));
}

#[test]
fn percentiles_are_by_nearest_rank() {
    assert_eq!(percentiles(Vec::new()), None);
    assert_eq!(percentiles(vec![7]), Some([7; 3]));
    assert_eq!(
        percentiles((1..=200).rev().collect()),
        Some([100, 198, 200])
    );
}

#[test]
fn a_violation_shows_its_operations_and_text_stays_text() {
    let mut report = Report::new("<script>");
    report.invalid("<script>", &[10, 9999], "<script>");
    report.count("<script>", 1);
    let mut records = failover();
    records[3].f = "<script>".into();
    records[5].value = json!("\"><script>");
    records[0].value = json!({"<script>": "<script>"});
    let page = page::render(&Run {
        title: "<script>".into(),
        facts: vec![("<script>".into(), "<script>".into())],
        records: &records,
        reports: &[report],
    });
    assert!(!page.contains("<script"));
    assert!(page.contains("<title>invalid: &lt;script&gt;</title>"));
    assert!(
        page.contains("<td>4</td><td>0.110 s</td><td>0.600 s</td>"),
        "{page}"
    );
}

#[test]
fn a_run_without_history_is_unknown_and_says_why() {
    let mut report = Report::new("prerequisites");
    report.unknown("nftables is missing");
    let page = page::render(&Run {
        title: "run".into(),
        facts: Vec::new(),
        records: &[],
        reports: &[report],
    });
    assert!(page.contains("The run is inconclusive: nftables is missing"));
}
