//! A recovered or restored cluster replaces the old one: old members stop, and no revision is issued twice.

use std::fs;
use std::path::Path;

use super::{Member, ports, serves, three};
use crate::support::{Etcdctl, must, text, trireme, until};

fn etcdctl(port: u16) -> Etcdctl {
    Etcdctl::plain(&format!("127.0.0.1:{port}"))
}

fn writes(port: u16) {
    until("it takes a write", || {
        etcdctl(port).succeeds(&["put", "k", "v"])
    });
}

/// The client ports of a stopped cluster of three.
fn stopped(home: &Path) -> Vec<u16> {
    let (members, _) = three(home);
    members.iter().map(|member| member.port).collect()
}

fn start(home: &Path, ports: &[u16], at: usize) -> Member {
    Member::start(home, &format!("m{at}"), ports[at], &[])
}

fn dir(home: &Path, at: usize) -> String {
    home.join(format!("m{at}")).to_str().unwrap().to_owned()
}

#[track_caller]
fn stays_out(mut member: Member) {
    let (code, said) = member.ended();
    assert_eq!(code, Some(3), "{said}");
    assert!(said.contains("belongs to another cluster"), "{said}");
    assert!(!said.contains("empty its data directory"), "{said}");
    fs::remove_file(&member.log).unwrap();
}

#[test]
fn an_old_majority_stays_out_also_while_the_recovered_member_is_down() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let ports = stopped(home);
    must(&["recover", &dir(home, 0), "--yes"]);
    let recovered = start(home, &ports, 0);
    writes(ports[0]);
    [1, 2]
        .map(|at| start(home, &ports, at))
        .into_iter()
        .for_each(stays_out);
    serves(&recovered.endpoint());
    recovered.kill();
    [1, 2]
        .map(|at| start(home, &ports, at))
        .into_iter()
        .for_each(stays_out);
}

#[test]
fn an_old_majority_that_serves_stops_when_the_recovered_member_starts() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let ports = stopped(home);
    must(&["recover", &dir(home, 0), "--yes"]);
    let old = [1, 2].map(|at| start(home, &ports, at));
    writes(ports[1]);
    let recovered = start(home, &ports, 0);
    old.into_iter().for_each(stays_out);
    serves(&recovered.endpoint());
}

#[test]
fn a_member_that_recover_was_given_never_starts_again() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let ports = stopped(home);
    let done = must(&["recover", &dir(home, 0), &dir(home, 1), "--yes"]);
    let other = usize::from(done.contains("Chosen: m0"));
    stays_out(start(home, &ports, other));
}

/// Recovers the data in `dir` as a member at a new address, and starts it.
fn recover_elsewhere(home: &Path, at: usize) -> Member {
    let port = ports();
    let moved = format!("m{at}=http://127.0.0.1:{}", port + 1);
    must(&[
        "recover",
        &dir(home, at),
        "--initial-cluster",
        &moved,
        "--yes",
    ]);
    Member::start(home, &format!("m{at}"), port, &[])
}

#[test]
fn a_recovered_member_stops_an_old_majority_that_cannot_find_it() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let ports = stopped(home);
    let recovered = recover_elsewhere(home, 0);
    [1, 2]
        .map(|at| start(home, &ports, at))
        .into_iter()
        .for_each(stays_out);
    writes(recovered.port);
}

#[test]
fn a_cluster_that_kept_its_quorum_goes_on_and_the_recovered_one_halts() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let (mut members, _) = three(home);
    let ports = Vec::from_iter(members.iter().map(|member| member.port));
    writes(ports[0]);
    members.remove(0).kill();
    writes(ports[1]);
    let recovered = recover_elsewhere(home, 0);
    until("the recovered member halts", || {
        let status = trireme(&["status", "--endpoints", &recovered.endpoint()]).output();
        text(&status.unwrap().stdout)
            .contains("still served when a recovery or restore made this one")
    });
    let refusal = etcdctl(recovered.port).refused(&["put", "k", "v"]);
    assert!(refusal.contains("split cluster"), "{refusal}");
    for at in 1..3 {
        let lineage = Path::new(&dir(home, at)).join("lineage.json");
        until("it has outlived the copy", || {
            fs::read_to_string(&lineage).is_ok_and(|text| text.contains("outlived"))
        });
    }
    // That holds although they now start after the recovery.
    members.into_iter().for_each(Member::kill);
    let _old = [1, 2].map(|at| start(home, &ports, at));
    writes(ports[1]);
    writes(ports[2]);
}

#[test]
fn every_restore_begins_above_the_revisions_of_the_one_before() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let (members, founders) = three(home);
    let ports: Vec<u16> = members.iter().map(|member| member.port).collect();
    let file = home.join("backup").to_str().unwrap().to_owned();
    writes(ports[0]);
    must(&[
        "backup",
        "save",
        &file,
        "--endpoints",
        &members[0].endpoint(),
    ]);
    let mut seen = etcdctl(ports[0]).revision();
    drop(members);
    let alone = founders.split(',').next().unwrap();
    let restored = |cluster: &str, at: usize| {
        let (name, dir) = (format!("m{at}"), dir(home, at));
        fs::remove_dir_all(&dir).unwrap();
        let target = [
            "--name",
            &name,
            "--data-dir",
            &dir,
            "--initial-cluster",
            cluster,
        ];
        must(&[&["backup", "restore", &file], &target[..]].concat());
        start(home, &ports, at)
    };
    // The last time, the third member is restored after the others serve.
    for (cluster, first, all) in [
        (alone, 1, 1),
        (alone, 1, 1),
        (&founders, 3, 3),
        (&founders, 2, 3),
    ] {
        let mut members: Vec<Member> = (0..first).map(|at| restored(cluster, at)).collect();
        writes(ports[0]);
        members.extend((first..all).map(|at| restored(cluster, at)));
        for member in &members {
            writes(member.port);
            let past = etcdctl(member.port).refused(&["get", "k", "--rev", &seen.to_string()]);
            assert!(past.contains("has been compacted"), "{past}");
        }
        serves(&members[0].endpoint());
        seen = etcdctl(ports[0]).revision();
    }
}
