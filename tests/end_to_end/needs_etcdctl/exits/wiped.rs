//! A cluster is founded once: a member that has lost its data directory refuses to found it again.

use std::fs;
use std::path::Path;

use super::{Member, ports, serves};
use crate::support::{Etcdctl, must, until};

/// Starts a member and waits for its refusal, which it returns.
#[track_caller]
fn refusal(home: &Path, port: u16, further: &[&str]) -> String {
    fs::remove_file(home.join("a.log")).unwrap();
    let (code, said) = Member::start(home, "a", port, further).ended();
    assert_eq!(code, Some(3), "{said}");
    assert!(
        said.contains("has been part of this cluster before"),
        "{said}"
    );
    said
}

/// Two members that have joined `first` and have a vote.
fn grow(home: &Path, first: &Member) -> [Member; 2] {
    let peer = format!("http://127.0.0.1:{}", first.port + 1);
    let joined = ["b", "c"].map(|name| Member::start(home, name, ports(), &["--join", &peer]));
    until("there are three voters", || {
        let list = must(&[
            "member",
            "list",
            "--endpoints",
            &first.endpoint(),
            "-o",
            "json",
        ]);
        list.matches("\"isLearner\":false").count() == 3
    });
    joined
}

fn config_file(home: &Path) -> String {
    let file = home.join("etc/store.yaml");
    fs::create_dir(home.join("etc")).unwrap();
    fs::write(&file, "log-level: info\n").unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn a_single_member_founds_again_only_without_its_record() {
    let (home, port) = (tempfile::tempdir().unwrap(), ports());
    let home = home.path();
    let config = ["--config", &config_file(home)];
    let member = Member::start(home, "a", port, &config);
    serves(&member.endpoint());
    member.kill();
    fs::remove_dir_all(home.join("a")).unwrap();
    assert!(refusal(home, port, &config).contains("etc/a.member"));
    assert!(
        !home.join("a").exists(),
        "nothing is written to a mount point"
    );
    fs::write(home.join("etc/a.member"), "damaged").unwrap();
    refusal(home, port, &config);
    fs::remove_file(home.join("etc/a.member")).unwrap();
    serves(&Member::start(home, "a", port, &config).endpoint());
}

#[test]
fn a_trial_begins_again_unless_it_has_grown() {
    let (home, port) = (tempfile::tempdir().unwrap(), ports());
    let home = home.path();
    serves(&Member::start(home, "a", port, &[]).endpoint());
    fs::remove_dir_all(home.join("a")).unwrap();
    let first = Member::start(home, "a", port, &[]);
    serves(&first.endpoint());
    drop((grow(home, &first), first));
    fs::remove_dir_all(home.join("a")).unwrap();
    let error = refusal(home, port, &[]);
    assert!(error.contains("--join http://127.0.0.1:"), "{error}");
    assert!(error.contains("trireme reset --force"), "{error}");
}

#[test]
fn a_joined_member_without_data_stays_down() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let first = Member::start(home, "first", ports(), &[]);
    serves(&first.endpoint());
    let _others = grow(home, &first);
    let port = ports();
    let peer = format!("http://127.0.0.1:{}", first.port + 1);
    let arguments = ["--config", &config_file(home), "--join", &peer];
    let joined = Member::start(home, "a", port, &arguments);
    let etcdctl = Etcdctl::plain(&format!("127.0.0.1:{port}"));
    until("it serves", || etcdctl.succeeds(&["put", "k", "v"]));
    until("it has a record", || home.join("etc/a.member").exists());
    joined.kill();
    fs::remove_dir_all(home.join("a")).unwrap();
    let error = refusal(home, port, &arguments);
    for advice in ["mount it", "trireme member remove", "--witness"] {
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn a_first_member_without_a_record_hears_from_its_peers_and_rejoins() {
    let (home, port) = (tempfile::tempdir().unwrap(), ports());
    let home = home.path();
    let config = ["--config", &config_file(home)];
    let first = Member::start(home, "a", port, &config);
    serves(&first.endpoint());
    let [other, _third] = grow(home, &first);
    Etcdctl::plain(&format!("127.0.0.1:{port}")).must(&["put", "kept", "safe"]);
    first.kill();
    // As an older release leaves it.
    fs::remove_file(home.join("etc/a.member")).unwrap();
    fs::remove_dir_all(home.join("a")).unwrap();
    refusal(home, port, &config);
    assert!(home.join("etc/a.member").exists());

    let left = Etcdctl::plain(&format!("127.0.0.1:{}", other.port));
    until("the others write", || left.succeeds(&["put", "k", "v"]));
    must(&["member", "remove", "a", "--endpoints", &other.endpoint()]);
    let peer = format!("http://127.0.0.1:{}", other.port + 1);
    let again = Member::start(home, "a", port, &[config[0], config[1], "--join", &peer]);
    let etcdctl = Etcdctl::plain(&format!("127.0.0.1:{}", again.port));
    until("it serves", || etcdctl.succeeds(&["get", "kept"]));
    assert_eq!(etcdctl.get("kept"), "safe");
}
