//! `trireme support-bundle`, with secrets planted wherever they occur in practice.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;

use crate::support::{Dev, Kubectl, must, refused};

/// Every planted secret contains it.
const MARK: &str = "hunter2";

pub(super) fn plant_in_objects(kubectl: &Kubectl) {
    kubectl.must(&[
        "create",
        "secret",
        "generic",
        "s",
        "--from-literal=password=hunter2",
    ]);
    kubectl.must(&[
        "create",
        "configmap",
        "c",
        "--from-literal=password=hunter2",
    ]);
    kubectl.must(&[
        "annotate",
        "namespace/secrets",
        "node/node-1",
        "name=hunter2-annotation",
    ]);
    kubectl.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: planted, annotations: {message: hunter2}}
spec:\n  containers:\n  - name: c\n    image: web\n    args: [--password, hunter2-argument]
    env: [{name: DB_PASSWORD, value: hunter2-variable}, {name: PLAIN, value: hunter2}]
    livenessProbe: {httpGet: {port: 80, path: /hunter2, httpHeaders: [{name: X-Key, value: hunter2}]}}
---\napiVersion: v1\nkind: Event\nmetadata: {name: quoting}\ninvolvedObject: {namespace: secrets}
message: 'login with hunter2-variable failed'
---\napiVersion: v1\nkind: Event\nmetadata: {name: expanded}\ninvolvedObject: {namespace: secrets}\nreason: Failed
message: 'Error: runc create failed: exec: \"login hunter2\": executable file not found in $PATH'",
    );
}

/// Returns the lines of the private keys, one of which is now in a log.
fn plant_in_files(dir: &Path) -> Vec<String> {
    let append = |name: &str, text: &str| {
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(dir.join(name))
            .unwrap();
        writeln!(file, "{text}").unwrap();
    };
    let paths = fs::read_dir(dir.join("pki"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let keys = paths.filter(|path| path.extension().is_some_and(|extension| extension == "key"));
    let keys: String = keys.map(|path| fs::read_to_string(path).unwrap()).collect();
    let lines: Vec<String> = keys
        .lines()
        .filter(|line| line.len() == 64)
        .map(str::to_string)
        .collect();
    append("pki/extra.key", "hunter2-in-a-key-file");
    append("tokens.csv", "hunter2-static,admin,1");
    let settings = "# hunter2\notlp-endpoint: http://me:hunter2@127.0.0.1:1\npassword: hunter2";
    append(
        "master-1/server.yaml",
        &format!("{settings}\ntoken-auth-file: {}/tokens.csv", dir.display()),
    );
    append("master-2/server.yaml", "broken: [hunter2");
    append(
        "master-1/server.env",
        "TRIREME_LOG_FORMAT=json\nTRIREME_INITIAL_CLUSTER_TOKEN=hunter2\nAWS_SECRET_ACCESS_KEY='hunter2-aws'",
    );
    append(
        "master-1/log",
        &format!(
            "leaked hunter2-aws, hunter2-static, hunter2-in-a-key-file, {} here",
            lines[0]
        ),
    );
    lines
}

/// Creates a bundle, checks it for secrets, and returns its files.
fn bundle(dir: &Path, archive: &Path, keys: &[String]) -> BTreeMap<String, String> {
    must(&[
        "support-bundle",
        archive.to_str().unwrap(),
        "--dir",
        dir.to_str().unwrap(),
    ]);
    assert_eq!(
        fs::metadata(archive).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let encoded = STANDARD.encode(MARK);
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(GzDecoder::new(File::open(archive).unwrap()))
        .entries()
        .unwrap()
    {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        let name = entry
            .path()
            .unwrap()
            .strip_prefix("trireme-support")
            .unwrap()
            .display()
            .to_string();
        for secret in keys.iter().map(String::as_str).chain([MARK, &encoded]) {
            assert!(
                !text.contains(secret),
                "{name}: {:?}",
                text.lines().find(|line| line.contains(secret))
            );
        }
        files.insert(name, text);
    }
    files
}

#[track_caller]
fn assert_has(files: &BTreeMap<String, String>, expected: &[(&str, &str)]) {
    for (name, part) in expected {
        let found = files
            .iter()
            .any(|(file, text)| file.ends_with(name) && text.contains(part));
        assert!(
            found,
            "no {name} has {part:?} among {:?}; errors: {}",
            files.keys(),
            files["errors.txt"]
        );
    }
}

pub(super) fn has_no_secrets_and_needs_no_cluster(dev: Dev, output: &Path) {
    let dir = dev.dir.clone();
    let keys = plant_in_files(&dir);
    let local = [
        (
            "machine/master-1/log",
            "leaked [redacted], [redacted], [redacted], [redacted] here",
        ),
        ("machine/master-3/log", "serving the Kubernetes API"),
        ("machine/master-1/server.yaml", "listen-api-url"),
        ("machine/master-1/server.env", "TRIREME_LOG_FORMAT=json"),
        ("machine/files.txt", "pki/extra.key"),
        ("errors.txt", "master-2/server.yaml: invalid YAML"),
    ];
    let up = output.join("up.tar.gz");
    let files = bundle(&dir, &up, &keys);
    assert_has(&files, &local);
    assert_has(
        &files,
        &[
            ("status.json", "kube-scheduler"),
            ("/metrics", "etcd_server_has_leader 1"),
            ("/readyz", "readyz check passed"),
            ("objects/pods.json", "DB_PASSWORD"),
            ("objects/events.json", "login with [redacted] failed"),
        ],
    );
    let why = refused(&["support-bundle", up.to_str().unwrap(), "--dir", dev.data()]);
    assert!(why.contains("exists already"), "{why}");

    dev.stop();
    let files = bundle(&dir, &output.join("down.tar.gz"), &keys);
    assert_has(&files, &local);
    assert_has(&files, &[("errors.txt", "no API server responds")]);
}
