//! Stores across regions: the test bed of `trireme dev`, the topology in `trireme status`, and witnesses.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Dev, Etcdctl, Members, eventually, must, port_base, refused, trireme, until};

/// Waits until the topology in `trireme status` meets a condition, whether the cluster is healthy or not.
#[track_caller]
fn topology(cluster: &[&str], what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(what, || {
        let output = trireme(&[&["status", "-o", "json"], cluster].concat()).output();
        let mut status: Value = serde_json::from_slice(&output.unwrap().stdout).ok()?;
        Some(status["topology"].take()).filter(&holds)
    })
}

/// One field of every item of a list.
fn column(list: &Value, field: &str) -> Value {
    let items = list.as_array().into_iter().flatten();
    items.map(|item| item[field].clone()).collect()
}

#[test]
fn a_cluster_in_three_regions_survives_the_loss_of_one() {
    let dir = tempfile::tempdir().unwrap();
    let base = port_base().to_string();
    let options = [
        "--regions=a,b,c",
        "--rtt=30ms,70ms,100ms",
        "--port-base",
        &base,
    ];
    let dev = Dev::start(dir.path(), &options);
    let cluster = ["--data", dev.data()];
    let ask = |request: &[&str]| must(&[&["dev"], request, &cluster].concat());
    let measured = topology(&cluster, "all round trips are measured", |topology| {
        let times = column(&topology["roundTrips"], "milliseconds");
        (0..6).all(|at| times[at].is_f64())
    });
    // A busy machine only adds to the delay.
    for (at, least) in [30.0, 70.0, 30.0, 100.0, 70.0, 100.0]
        .into_iter()
        .enumerate()
    {
        let link = &measured["roundTrips"][at];
        assert!(link["milliseconds"].as_f64().unwrap() >= least, "{link}");
    }
    assert_eq!(measured["regions"], json!(["a", "b", "c"]));
    assert_eq!(
        column(&measured["members"], "takeoverMode"),
        json!(["manual", "manual", "manual"])
    );
    assert_eq!(
        column(&measured["losses"], "survives"),
        json!([true, true, true])
    );

    let all = dev.etcdctl();
    let [a, b, _] = [0, 1, 2].map(|at| all.at(&all.endpoints()[at]));
    until("region a leads", || {
        let command = [&["member", "move-leader", "master-1"], &cluster[..]].concat();
        trireme(&command).output().unwrap().status.success()
    });
    until("a write succeeds", || a.succeeds(&["put", "before", "1"]));
    ask(&["partition", "a"]);
    assert!(ask(&["status"]).contains("region a, partitioned"));
    a.refused(&["put", "cut", "1", "--command-timeout=1s"]);
    until("the majority writes", || {
        b.succeeds(&["put", "during", "1"])
    });
    assert_eq!(b.get("before"), "1");
    let cut = topology(&cluster, "region a is down", |topology| {
        column(&topology["members"], "up") == json!([false, true, true])
    });
    assert_eq!(
        column(&cut["losses"], "survivesNow"),
        json!([true, false, false])
    );
    ask(&["heal"]);
    until("region a has caught up", || a.succeeds(&["get", "during"]));
    assert_eq!((a.get("during"), a.get("cut")), ("1".into(), String::new()));

    // The members that restart have only their files to place the one that stays down.
    assert!(ask(&["kill", "a", "b", "c"]).contains("master-3 killed"));
    ask(&["start", "a", "b"]);
    let restarted = topology(&cluster, "two regions are back", |topology| {
        column(&topology["members"], "up") == json!([true, true, false])
    });
    assert_eq!(
        column(&restarted["members"], "region"),
        json!(["a", "b", "c"])
    );
    let unknown = refused(&[&["dev", "partition", "d"], &cluster[..]].concat());
    assert!(unknown.contains("there is no d here"), "{unknown}");
    dev.stop();
}

#[test]
fn a_witness_that_alone_has_a_write_leads_and_then_hands_over_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let base = port_base();
    let url = |offset: u16| format!("http://127.0.0.1:{}", base + offset);
    let founders = format!("--initial-cluster=a={},b={},w={}", url(1), url(11), url(21));
    let mut members = Members::default();
    let start = |members: &mut Members, name: &str, offset| {
        members.run_plain(name, &dir.path().join(name), base + offset, &[&founders]);
    };
    start(&mut members, "a", 0);
    start(&mut members, "b", 10);
    let (data, log) = (dir.path().join("w"), dir.path().join("w.log"));
    let (data, peer) = (data.to_str().unwrap(), url(21));
    let witness = ["--insecure", "--witness", "--name=w", &founders];
    let place = ["--data-dir", data, "--listen-peer-urls", &peer];
    members.run("w", log.clone(), &[witness, place].concat());
    let endpoints = format!("{},{}", url(0), url(10));
    let cluster = ["--endpoints", &endpoints];
    topology(&cluster, "all three are up", |topology| {
        column(&topology["members"], "role") == json!(["voter", "voter", "witness"])
            && column(&topology["members"], "up") == json!([true, true, true])
    });

    let [a, b] = [0, 10].map(|offset| Etcdctl::plain(&format!("127.0.0.1:{}", base + offset)));
    members.stop("b");
    until("a writes with the witness", || {
        a.succeeds(&["put", "key", "kept"])
    });
    let terms_led = || {
        fs::read_to_string(&log)
            .unwrap()
            .matches("this witness leads")
            .count()
    };
    let before = terms_led();
    // Killed, so that it hands leadership to nobody.
    members.kill("a");
    start(&mut members, "b", 10);
    until("b leads", || {
        let list = trireme(&["member", "list", "-o", "json", "--endpoints", &url(10)]).output();
        let list: Value = serde_json::from_slice(&list.unwrap().stdout).unwrap_or_default();
        let mut members = list["members"].as_array().into_iter().flatten();
        members.any(|member| member["name"] == "b" && member["isLeader"] == true)
    });
    assert!(terms_led() > before);
    assert_eq!(b.get("key"), "kept");

    start(&mut members, "a", 0);
    members.kill("w");
    until("status reports the witness", || {
        let output = trireme(&[&["status"], &cluster[..]].concat())
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        !output.status.success() && errors.contains("w: the witness is unreachable")
    });
}
