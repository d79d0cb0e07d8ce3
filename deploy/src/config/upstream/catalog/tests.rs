//! Checks the page against the declared settings and upstream's gates.

use std::collections::BTreeSet;

use super::*;
use crate::config::*;

/// The command line has these beside the settings.
const ARGUMENTS: [&str; 3] = ["config", "help", "version"];

fn read<S: Settings>(name: &str, value: &str) -> Result<(usize, Vec<String>), String> {
    let sources = Sources::of_flags(&[(name, value)]);
    let settings = given::<S>(&sources).map_err(|error| error.to_string())?;
    Ok((settings.len(), notices::<S>(&sources)))
}

fn check_role<S: Settings>() {
    for row in rows(S::PROGRAMS).filter(|row| !ARGUMENTS.contains(&row.name)) {
        let is_setting = S::setting(canonical::<S>(row.name)).is_some();
        let is_listed_so = matches!(row.state, State::Implemented | State::SameAs(_));
        assert_eq!(is_setting, is_listed_so, "{row:?}");
        let result = read::<S>(row.name, "other");
        match row.state {
            State::Implemented | State::SameAs(_) => continue,
            State::NoEffect => assert_eq!(result.unwrap().1.len(), 1, "{row:?}"),
            State::Only(values) => {
                assert!(result.unwrap_err().contains(values), "{row:?}");
                for value in quoted(values) {
                    assert_eq!(read::<S>(row.name, value), Ok((0, Vec::new())));
                }
            }
            State::Refused => assert!(result.unwrap_err().contains("not supported"), "{row:?}"),
        }
        assert!(
            row.note.ends_with('.') && !row.note.contains("]("),
            "{row:?}"
        );
    }
}

#[test]
fn each_role_treats_each_name_as_listed() {
    check_role::<ApiServerConfig>();
    check_role::<ControllerManagerConfig>();
    check_role::<SchedulerConfig>();
    check_role::<NodeConfig>();
}

#[test]
fn a_program_lists_a_name_once() {
    for program in [ServerConfig::PROGRAMS, NodeConfig::PROGRAMS].concat() {
        let mut names = BTreeSet::new();
        for row in rows(&[program]) {
            assert!(names.insert(row.name), "{row:?}");
        }
    }
}

#[test]
fn the_listed_gates_have_their_states_in_the_schema() {
    let table = include_str!("../../../../../lib/api/schema/gates.txt");
    let mut listed = 0;
    for line in table.lines().filter(|line| line.contains(" on")) {
        let row = gate(line.split_once(' ').unwrap().0);
        listed += usize::from(row.is_some());
        let state = match row.filter(|row| row.state == State::NoEffect) {
            Some(row) if row.note.starts_with("Not implemented") => "missing",
            Some(_) => "internal",
            None => "implemented",
        };
        assert!(line.ends_with(state), "{line}: the page says {state}");
    }
    let rows = ROWS.iter().filter(|row| row.section == GATES);
    assert_eq!(rows.count(), listed, "a listed gate is off or repeated");
}

#[test]
fn a_master_takes_the_flags_of_three_programs() {
    let master = read::<ServerConfig>;
    assert_eq!(master("logging-format", "json"), Ok((1, Vec::new())));
    for name in [
        "watch-cache",
        "min-resync-period",
        "pod-max-in-unschedulable-pods-duration",
    ] {
        assert!(master(name, "1").unwrap().1[0].starts_with(&format!("{name} has no effect")));
    }
    assert!(
        master("etcd-servers", "a")
            .unwrap_err()
            .contains("trireme apiserver")
    );
    assert!(master("max-pods", "1").unwrap_err().contains("unknown"));
    assert!(
        read::<StoreConfig>("vmodule", "a")
            .unwrap_err()
            .contains("unknown")
    );
}

#[test]
fn a_node_reads_a_kubelet_configuration() {
    let read = |more: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "{kind: KubeletConfiguration, maxPods: 9, imageMinimumGCAge: 0s, memorySwap: {}, \
            evictionHard: {pid.available: 5%}, cgroupDriver: systemd, authentication: {x509: {clientCAFile: /ca}";
        fs::write(&file, format!("{text}, {more}}}}}")).unwrap();
        let sources = Sources {
            file: Some(file.path().into()),
            ..Sources::default()
        };
        given::<NodeConfig>(&sources).map_err(|error| error.to_string())
    };
    let settings = listed(&read("anonymous: {enabled: false}, webhook: {cacheTTL: 2m0s}").unwrap());
    let mut settings = Vec::from_iter(settings.iter().map(|(key, value)| format!("{key}={value}")));
    settings.sort();
    assert_eq!(
        settings,
        [
            "client-ca-file=/ca",
            "eviction-hard=pid.available<5%",
            "max-pods=9"
        ]
    );
    assert!(
        read("anonymous: {enabled: true}")
            .unwrap_err()
            .contains("only `false`")
    );
    assert!(read("anonymus: 0s").unwrap_err().contains("unknown"));
}
