//! Keys, transactions, watches, history and maintenance.

use std::time::Instant;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::support::{Dev, Etcdctl, until};

#[test]
fn keys_are_put_read_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _) = Dev::of_three(dir.path());
    let etcdctl = cluster.etcdctl();
    assert_eq!(etcdctl.endpoints().len(), 3);
    for (key, value) in [
        ("a", "1"),
        ("b", "2"),
        ("c", "3"),
        ("d/x", "4"),
        ("d/y", "5"),
    ] {
        assert_eq!(etcdctl.must(&["put", key, value]), "OK\n");
    }
    let first = etcdctl.revision();
    assert_eq!(etcdctl.must(&["put", "a", "1+", "--prev-kv"]), "OK\na\n1\n");

    // Every member answers the same, linearizable and from its own state.
    for endpoint in etcdctl.endpoints() {
        let one = etcdctl.at(&endpoint);
        assert_eq!(one.must(&["get", "a"]), "a\n1+\n");
        until("the member has applied it", || {
            one.must(&["get", "a", "--consistency", "s", "--print-value-only"]) == "1+\n"
        });
    }
    assert_eq!(
        etcdctl.must(&["get", "a", "--rev", &first.to_string()]),
        "a\n1\n"
    );
    assert_eq!(
        etcdctl.must(&["get", "a", "c", "--keys-only"]),
        "a\n\nb\n\n"
    );
    assert_eq!(
        etcdctl.must(&["get", "c", "--from-key", "--print-value-only"]),
        "3\n4\n5\n"
    );
    let sorted = [
        "get",
        "--prefix",
        "",
        "--order",
        "DESCEND",
        "--sort-by",
        "MODIFY",
        "--limit",
        "2",
    ];
    assert_eq!(etcdctl.must(&sorted), "a\n1+\nd/y\n5\n");
    let kv = &etcdctl.json(&["get", "a"])["kvs"][0];
    let revision = |name: &str| kv[name].as_i64().unwrap();
    assert_eq!(
        (revision("version"), revision("mod_revision")),
        (2, first + 1)
    );
    assert_eq!(revision("create_revision"), first - 4);

    assert_eq!(etcdctl.must(&["put", "a", "--ignore-value"]), "OK\n");
    assert_eq!(etcdctl.get("a"), "1+");
    assert!(
        etcdctl
            .refused(&["put", "none", "--ignore-value"])
            .contains("key not found")
    );
    assert!(
        etcdctl
            .refused(&["put", "", "x"])
            .contains("key is not provided")
    );
    let future = etcdctl.refused(&["get", "a", "--rev", "100000"]);
    assert!(
        future.contains("required revision is a future revision"),
        "{future}"
    );

    assert_eq!(etcdctl.must(&["del", "b", "--prev-kv"]), "1\nb\n2\n");
    assert_eq!(etcdctl.must(&["del", "b"]), "0\n");
    assert_eq!(etcdctl.must(&["del", "d/", "--prefix"]), "2\n");
    assert_eq!(etcdctl.must(&["del", "", "--from-key"]), "2\n");

    let equal = "value(\"k\") = \"v\"\n\nput k w\nget k\n\nput k v\nget k\n\n";
    assert_eq!(
        etcdctl.with_input(&["txn"], equal),
        "FAILURE\n\nOK\n\nk\nv\n"
    );
    assert_eq!(
        etcdctl.with_input(&["txn"], equal),
        "SUCCESS\n\nOK\n\nk\nw\n"
    );
    let all = "mod(\"k\") > \"0\"\nver(\"k\") = \"2\"\nc(\"none\") = \"0\"\n\ndel k\n\n\n\n";
    assert_eq!(etcdctl.with_input(&["txn"], all), "SUCCESS\n\n1\n");
    cluster.stop();
}

#[test]
fn watches_and_history_are_kept_and_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _) = Dev::of_three(dir.path());
    let etcdctl = cluster.etcdctl();
    let start = (etcdctl.revision() + 1).to_string();
    etcdctl.must(&["put", "w/a", "1"]);
    // From the past into the present, through one member while another one dies.
    let watching = etcdctl.at(&etcdctl.endpoints()[0]);
    let watch = watching.start(&["watch", "--prefix", "w/", "--rev", &start, "--prev-kv"]);
    assert_eq!(watch.read_to("1"), ["PUT", "w/a", "1"]);
    etcdctl.must(&["put", "elsewhere", "x"]);
    etcdctl.must(&["put", "w/a", "2"]);
    assert_eq!(watch.read_to("2"), ["PUT", "w/a", "1", "w/a", "2"]);
    crate::support::signal(cluster.pid(3).unwrap(), Signal::SIGKILL);
    let others = etcdctl.at(&etcdctl.endpoints()[..2].join(","));
    until("the others write", || others.succeeds(&["put", "w/b", "3"]));
    assert!(watch.read_to("w/b").iter().any(|line| line == "PUT"));
    assert_eq!(watch.line(), "3");
    others.must(&["del", "w/a"]);
    assert_eq!(watch.read_to("DELETE").last().unwrap(), "DELETE");
    assert_eq!(watch.read_to("w/a").len(), 1);
    drop(watch);
    crate::support::must(&["dev", "start", "master-3", "--data", cluster.data()]);
    until("all are well again", || {
        etcdctl.succeeds(&["endpoint", "health"])
    });

    let revision = etcdctl.revision().to_string();
    let done = etcdctl.must(&["compaction", &revision, "--physical"]);
    assert_eq!(done, format!("compacted revision {revision}\n"));
    let compacted = "required revision has been compacted";
    assert!(
        etcdctl
            .refused(&["get", "w/b", "--rev", &start])
            .contains(compacted)
    );
    assert!(
        etcdctl
            .refused(&["compaction", &revision])
            .contains(compacted)
    );
    let late = etcdctl.run(&["watch", "w/", "--rev", &start]);
    assert!(
        crate::support::text(&late.stderr).contains(compacted),
        "{late:?}"
    );
    assert_eq!(etcdctl.get("w/b"), "3");
    let far = (etcdctl.revision() + 10).to_string();
    assert!(
        etcdctl
            .refused(&["compaction", &far])
            .contains("future revision")
    );
    cluster.stop();
}

#[test]
fn a_cluster_is_looked_after() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _) = Dev::of_three(dir.path());
    let etcdctl = cluster.etcdctl();
    etcdctl.must(&["put", "a", "1"]);

    let health = etcdctl.json(&["endpoint", "health"]);
    assert_eq!(health.as_array().unwrap().len(), 3);
    assert!(
        health
            .as_array()
            .unwrap()
            .iter()
            .all(|one| one["health"] == true),
        "{health}"
    );
    // The members tell their addresses right after they began to serve.
    until("every member can be found through any other", || {
        let found = etcdctl.json(&["endpoint", "health", "--cluster"]);
        found.as_array().unwrap().len() == 3
    });

    let status = etcdctl.json(&["endpoint", "status"]);
    let each = |name: &str| -> Vec<Value> {
        status
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["Status"][name].clone())
            .collect()
    };
    assert!(
        each("version")
            .iter()
            .all(|version| version.as_str().unwrap().starts_with("3.7."))
    );
    assert!(
        each("leader").windows(2).all(|pair| pair[0] == pair[1]),
        "{status}"
    );
    assert!(
        each("dbSize").iter().all(|size| size.as_u64() > Some(0)),
        "{status}"
    );
    assert!(
        each("raftIndex")
            .iter()
            .all(|index| index.as_u64() > Some(0)),
        "{status}"
    );
    assert!(
        each("header")
            .iter()
            .any(|header| header["member_id"] == status[0]["Status"]["leader"])
    );

    until("the hashes agree", || {
        hashes(&etcdctl).windows(2).all(|pair| pair[0] == pair[1])
    });
    let before = hashes(&etcdctl);
    etcdctl.must(&["put", "a", "2"]);
    until("they agree on another hash", || {
        let now = hashes(&etcdctl);
        now.windows(2).all(|pair| pair[0] == pair[1]) && now != before
    });

    assert_eq!(etcdctl.must(&["alarm", "list"]), "");
    assert_eq!(etcdctl.must(&["alarm", "disarm"]), "");
    let defragmented = etcdctl.must(&["defrag"]);
    assert_eq!(
        defragmented.matches("Finished defragmenting").count(),
        3,
        "{defragmented}"
    );

    // 0, which JSON leaves out, while a member knows of none.
    let leader = || etcdctl.json(&["endpoint", "status"])[0]["Status"]["leader"].as_u64();
    let old = crate::support::eventually("somebody leads", leader);
    let members = etcdctl.json(&["member", "list"]);
    let mut ids = members["members"]
        .as_array()
        .unwrap()
        .iter()
        .map(|m| m["ID"].as_u64().unwrap());
    let next = ids.find(|id| *id != old).unwrap();
    let moved = etcdctl.must(&["move-leader", &format!("{next:x}")]);
    assert!(moved.contains(&format!("{old:x} to {next:x}")), "{moved}");
    until("it is known to lead", || leader() == Some(next));
    let unknown = etcdctl.refused(&["move-leader", "4711"]);
    assert!(unknown.contains("bad leader transferee"), "{unknown}");
    etcdctl.must(&["put", "after", "all"]);
    cluster.stop();
}

fn hashes(etcdctl: &Etcdctl) -> Vec<Value> {
    let all = etcdctl.json(&["endpoint", "hashkv"]);
    all.as_array()
        .unwrap()
        .iter()
        .map(|one| one["HashKV"]["hash"].clone())
        .collect()
}

#[test]
fn a_full_store_refuses_writes_until_there_is_room() {
    let dir = tempfile::tempdir().unwrap();
    let base = crate::support::port_base().to_string();
    let quota = ["--set", "quota-backend-bytes=2MiB"];
    let options = [&["--masters", "1", "--port-base", &base], &quota[..]].concat();
    let cluster = Dev::start(dir.path(), &options);
    let etcdctl = cluster.etcdctl();
    let large = "x".repeat(100_000);
    let full = "database space exceeded";
    let started = Instant::now();
    let refusal = crate::support::eventually("the quota is used up", || {
        let output = etcdctl.run(&["put", "large", &large]);
        (!output.status.success()).then(|| crate::support::text(&output.stderr))
    });
    assert!(
        refusal.contains(full),
        "{refusal} after {:?}",
        started.elapsed()
    );
    assert!(etcdctl.must(&["alarm", "list"]).contains("alarm:NOSPACE"));
    assert!(etcdctl.refused(&["lease", "grant", "60"]).contains(full));
    // Reads, deletes and compactions pass; then there is room, and the alarm goes by itself.
    assert_eq!(etcdctl.get("large").len(), large.len());
    assert_eq!(etcdctl.must(&["del", "large"]), "1\n");
    etcdctl.must(&["compaction", &etcdctl.revision().to_string()]);
    until("there is room", || etcdctl.succeeds(&["put", "small", "x"]));
    assert_eq!(etcdctl.must(&["alarm", "list"]), "");
    cluster.stop();
}

/// It puts load on for a minute. Its verdict is not checked, since it judges the machine more than the store.
#[test]
#[ignore = "a minute: make soak"]
fn soak_the_performance_check_of_etcdctl_runs() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _) = Dev::of_three(dir.path());
    let output = cluster.etcdctl().run(&["check", "perf", "--load", "s"]);
    let report = crate::support::text(&output.stdout);
    assert!(
        report.contains("Throughput") && report.contains("Stddev"),
        "{report}"
    );
    cluster.stop();
}
