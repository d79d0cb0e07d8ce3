//! Starts that are refused for a damaged file or a wrong setting, and that work once it is corrected.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests change real files"
)]

use std::fs;
use std::sync::{Arc, Mutex};

use raft_store::member::config::{Config, Start};
use raft_store::member::{FailureKind, Identity};

use crate::support::{Cluster, get, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_is_named_and_costs_no_data() {
    let mut cluster = Cluster::start(1).await;
    put(cluster.member(0), "key", "value").await.unwrap();
    cluster.stop(0).await;
    let dir = cluster.dir.path().join("m0");
    let mut identity: Identity =
        serde_json::from_slice(&fs::read(dir.join("identity.json")).unwrap()).unwrap();
    identity.member_id ^= 1;
    let no_founder = serde_json::to_string(&identity).unwrap();

    for (file, contents) in [
        ("identity.json", no_founder.as_str()),
        ("lineage.json", "{"),
        ("restore.json", "{"),
    ] {
        let path = dir.join(file);
        let sound = fs::read(&path);
        fs::write(&path, contents).unwrap();
        let error = cluster.try_restart(0).await.unwrap_err();
        assert_eq!(error.kind(), FailureKind::Directory, "{file}: {error}");
        assert!(error.to_string().contains(file), "{file}: {error}");
        match sound {
            Ok(sound) => fs::write(&path, sound).unwrap(),
            Err(_) => fs::remove_file(&path).unwrap(),
        }
    }

    // These only save a member from waiting for its peers, or can be derived.
    fs::write(dir.join("placements.json"), "{").unwrap();
    fs::write(dir.join("db/CURRENT"), "../0").unwrap();
    cluster.restart(0).await;
    assert!(get(cluster.member(0), "key").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_that_cannot_work_says_why_and_adds_no_member() {
    type Slip = fn(&mut Config);
    let cases: [(&str, Slip); 4] = [
        ("another member has the peer URLs", |config| {
            if let Start::Join { peers, .. } = &config.start {
                config.advertise_peer = vec![peers[0].clone()];
            }
        }),
        ("URLs are invalid", |config| {
            config.advertise_peer = vec!["no URL".to_owned()];
        }),
        ("too old for it", |config| {
            config.join_limit = Some((1, "too old for it".to_owned()));
        }),
        ("does not name this member", |config| {
            config.start = Start::New {
                members: vec![("other".to_owned(), config.advertise_peer.clone())],
                token: "test".to_owned(),
            };
        }),
    ];
    let slip = Arc::new(Mutex::new((|_| {}) as Slip));
    let current = slip.clone();
    let mut cluster = Cluster::start_tuned(1, move |config| current.lock().unwrap()(config)).await;
    for (reason, case) in cases {
        *slip.lock().unwrap() = case;
        let error = cluster.try_join(false).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{reason}: {error}");
        assert_eq!(cluster.member(0).members_now().len(), 1, "{reason}");
    }
}
