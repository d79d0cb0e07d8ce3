//! Tests of the layout of a local cluster.

mod certificates;

use deploy::config::{self, ServerConfig, Sources};

use super::prepare::quoted;
use super::*;

fn options(dir: &Path) -> Options {
    Options {
        data: dir.join("c"),
        port_base: Some(20000),
        ..Options::default()
    }
}

#[test]
fn a_cluster_has_the_files_and_ports_of_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::open(&options(dir.path())).unwrap();
    layout.prepare().unwrap();
    let root = layout.dir().display();
    assert_eq!(
        fs::read_to_string(layout.env_file()).unwrap(),
        format!(
            "ETCDCTL_ENDPOINTS=https://127.0.0.1:20010,https://127.0.0.1:20020,https://127.0.0.1:20030\n\
             ETCDCTL_CACERT={root}/pki/ca.crt\nETCDCTL_CERT={root}/pki/admin.crt\nETCDCTL_KEY={root}/pki/admin.key\n"
        )
    );
    let sources = Sources {
        file: Some(layout.config_file(Unit::Master(2))),
        ..Sources::default()
    };
    let config: ServerConfig = config::load(&sources).unwrap();
    let config = config.store;
    assert_eq!(config.name, "master-2");
    assert_eq!(
        config.listen_peer_urls[0].to_string(),
        "https://127.0.0.1:20021"
    );
    assert_eq!(config.initial_cluster.len(), 3);
    assert_eq!(
        layout.select(&["master-3".into()]),
        Ok(vec![Unit::Master(3)])
    );
    assert!(layout.select(&["master-4".into()]).is_err());
}

#[test]
fn the_same_options_resume_and_others_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    Layout::open(&options(dir.path()))
        .unwrap()
        .prepare()
        .unwrap();
    let authority = fs::read(dir.path().join("c/pki/ca.crt")).unwrap();
    let unspecific = Options {
        data: dir.path().join("c"),
        ..Options::default()
    };
    for again in [options(dir.path()), unspecific] {
        let layout = Layout::open(&again).unwrap();
        layout.prepare().unwrap();
        assert_eq!(layout.client_url(1).port, 20010);
    }
    assert_eq!(
        fs::read(dir.path().join("c/pki/ca.crt")).unwrap(),
        authority
    );
    for other in [
        Options {
            masters: Some(5),
            ..options(dir.path())
        },
        Options {
            port_base: Some(1),
            ..options(dir.path())
        },
        Options {
            insecure: Some(true),
            ..options(dir.path())
        },
    ] {
        let error = Layout::open(&other).unwrap_err().to_string();
        assert!(
            error.contains("holds a cluster of 3 masters with port base 20000 and mTLS"),
            "{error}"
        );
    }
}

#[test]
fn settings_reach_the_members_and_stay() {
    let dir = tempfile::tempdir().unwrap();
    let mut first = options(dir.path());
    first.insecure = Some(true);
    first
        .settings
        .insert("quota-backend-bytes".into(), "64MiB".into());
    Layout::open(&first).unwrap().prepare().unwrap();
    first.settings.clear();
    let layout = Layout::open(&first).unwrap();
    layout.prepare().unwrap();
    let text = fs::read_to_string(layout.config_file(Unit::Master(1))).unwrap();
    assert!(
        text.contains("quota-backend-bytes: 64MiB") && text.contains("insecure"),
        "{text}"
    );
    let env = fs::read_to_string(layout.env_file()).unwrap();
    assert!(
        env.contains("ETCDCTL_ENDPOINTS=127.0.0.1:20010,") && env.contains("ETCDCTL_CERT=\n"),
        "{env}"
    );

    let good = first.clone();
    first.settings.insert("no-such-setting".into(), "1".into());
    let error = Layout::open(&first).unwrap().prepare().unwrap_err();
    assert!(
        matches!(
            error,
            LocalError::Config {
                unit: Unit::Master(1),
                ..
            }
        ),
        "{error}"
    );
    // It does not stay.
    Layout::open(&good).unwrap().prepare().unwrap();
}

#[test]
fn impossible_clusters_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for wrong in [
        Options {
            masters: Some(0),
            ..options(dir.path())
        },
        Options {
            masters: Some(10),
            ..options(dir.path())
        },
        Options {
            nodes: Some(33),
            ..options(dir.path())
        },
        Options {
            images: vec!["/dev/null".into()],
            ..options(dir.path())
        },
        Options {
            port_base: Some(0),
            ..options(dir.path())
        },
        Options {
            port_base: Some(65530),
            ..options(dir.path())
        },
    ] {
        assert!(matches!(Layout::open(&wrong), Err(LocalError::Options(_))));
    }
    let highest = Options {
        port_base: Some(65496),
        ..options(dir.path())
    };
    assert_eq!(Layout::open(&highest).unwrap().client_url(3).port, 65526);
}

#[test]
fn an_advertised_address_is_in_settings_and_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let plain = Layout::open(&options(dir.path())).unwrap();
    plain.prepare().unwrap();
    assert_eq!(plain.advertised(), None);
    let certificate = || fs::read(plain.dir().join("pki/master-1-api.crt")).unwrap();
    let before = certificate();
    let at = |address: &str| Options {
        advertise_address: Some(address.parse().unwrap()),
        ..options(dir.path())
    };
    for wrong in ["127.0.0.1", "::", "169.254.0.1", "fe80::1"] {
        let error = Layout::open(&at(wrong)).unwrap_err().to_string();
        assert!(error.contains("reaches no other machine"), "{error}");
    }
    for address in ["192.0.2.1", "2001:db8::1"] {
        Layout::open(&at(address)).unwrap().prepare().unwrap();
        // It stays until there is another one.
        let layout = Layout::open(&options(dir.path())).unwrap();
        layout.prepare().unwrap();
        let text = fs::read_to_string(layout.config_file(Unit::Master(2))).unwrap();
        let url = layout.advertised().unwrap();
        assert_eq!((url.host.as_str(), url.port), (address, 20000));
        assert!(
            text.contains(&format!("advertise-api-urls:\n- {url}")),
            "{text}"
        );
        assert_ne!(certificate(), before);
    }
}

fn load<S: config::Settings>(layout: &Layout, unit: Unit) -> S {
    let sources = Sources {
        file: Some(layout.config_file(unit)),
        ..Sources::default()
    };
    config::load(&sources).unwrap()
}

fn with_nodes(dir: &Path) -> Options {
    Options {
        nodes: Some(2),
        ..options(dir)
    }
}

#[test]
fn real_nodes_precede_hollow_ones_and_use_the_bridge() {
    let dir = tempfile::tempdir().unwrap();
    let mixed = Options {
        hollow: Some(20),
        ..with_nodes(dir.path())
    };
    let mut layout = Layout::open(&mixed).unwrap();
    layout.choose_subnets(&[]).unwrap();
    layout.prepare().unwrap();
    assert_eq!(layout.nodes().count(), 3);
    let real: config::NodeConfig = load(&layout, Unit::Node(2));
    assert_eq!((real.hollow, real.impersonate), (0, false));
    assert_eq!(real.agent.node_ip[0].to_string(), "10.243.0.12");
    assert_eq!(real.process.servers, [layout.advertised().unwrap()]);
    assert_eq!(real.process.servers[0].host, "10.243.0.1");
    let hollow: config::NodeConfig = load(&layout, Unit::Node(3));
    assert_eq!((hollow.first_node, hollow.hollow), (3, 20));
    assert_eq!(hollow.agent.runtime_socket(), None);
}

#[test]
fn a_new_cluster_avoids_the_hosts_routes_and_keeps_its_ranges() {
    let dir = tempfile::tempdir().unwrap();
    let mut layout = Layout::open(&with_nodes(dir.path())).unwrap();
    let lan = "10.96.1.0/24".parse().unwrap();
    let chosen = layout.choose_subnets(&[lan]).unwrap();
    layout.prepare().unwrap();
    let master: ServerConfig = load(&layout, Unit::Master(1));
    assert_eq!(master.api.service_cluster_ip_range, "10.112.0.0/16");
    let reopened = || Layout::open(&options(dir.path())).unwrap();
    assert_eq!(reopened().choose_subnets(&[]).unwrap(), chosen);
    let error = reopened().choose_subnets(&[chosen.pods]).unwrap_err();
    assert!(error.to_string().contains("10.245.0.0/16"), "{error}");
}

#[test]
fn a_cluster_from_before_real_nodes_keeps_its_file_and_service_range() {
    let dir = tempfile::tempdir().unwrap();
    let old = "format: 1\nmasters: 1\nport-base: 20000\ninsecure: false\nstore-only: false\n\
               hollow: 2\nsettings: {}\nnode-settings: {}\n";
    let path = directory(&dir.path().join("c")).unwrap().join(DEFINITION);
    fs::write(&path, old).unwrap();
    let layout = Layout::open(&options(dir.path())).unwrap();
    layout.prepare().unwrap();
    let keys = |file: &[u8]| deploy::yaml::decode::<deploy::yaml::Mapping>(file).unwrap();
    assert_eq!(keys(&fs::read(&path).unwrap()), keys(old.as_bytes()));
    let mut layout = Layout::open(&with_nodes(dir.path())).unwrap();
    let other_bridge = "10.243.0.0/24".parse().unwrap();
    let chosen = layout.choose_subnets(&[other_bridge]).unwrap();
    assert_eq!(chosen.services.to_string(), "10.96.0.0/12");
    assert_eq!(chosen.nodes.to_string(), "10.243.1.0/24");
}

#[test]
fn a_new_cluster_enforces_network_policies_until_the_setting_changes() {
    let dir = tempfile::tempdir().unwrap();
    for (given, mode) in [(None, "enforce"), (Some("audit"), "audit"), (None, "audit")] {
        let mut options = options(dir.path());
        let given = given.map(|mode| ("network-policy".to_string(), mode.to_string()));
        options.settings.extend(given);
        let layout = Layout::open(&options).unwrap();
        layout.prepare().unwrap();
        let text = fs::read_to_string(layout.config_file(Unit::Master(1))).unwrap();
        assert!(text.contains(&format!("network-policy: {mode}")), "{text}");
    }
}

#[test]
fn odd_paths_are_quoted() {
    assert_eq!(quoted("/tmp/a-b/c.crt"), "/tmp/a-b/c.crt");
    assert_eq!(quoted("/tmp/it's here"), r"'/tmp/it'\''s here'");
}
