//! Credentials and access are decided by our normalized name, and containerd gets the pod's text. Both must mean one image.

use hosts::process::Process;
use hosts::{Containerd, Host, Mounts, images};
use nix::sys::signal::Signal;
use seams::{Rng, SeededRng};

use super::*;
use crate::runtime::CriRuntime;

const TEXTS: usize = 600;
/// Without the form `A/`: containerd 1.6 rejects a registry that only a capital marks as one.
const REGISTRIES: &str = "|||docker.io/|index.docker.io/|Docker.io/|docker.io:443/|registry-1.docker.io/\
                          |localhost/|localhost:1/|a/|a:1/|a.b/|a.B/|a-b.c./|10.0.0.1:5/";
const PATHS: &str = "|||library/|library/library/|a/|a.b/|a__b/|a--b/|docker.io/|/";
const SUFFIXES: &str = "||:latest|:1|:A_b.c-d|:5000|:|/x|.x";

/// Ends the process, also when the test fails.
struct Killed(Process);

impl Drop for Killed {
    fn drop(&mut self) {
        self.0.signal(Signal::SIGKILL);
    }
}

/// Valid references, each of its own repository.
fn references() -> Vec<Reference> {
    let rng = SeededRng::new(1);
    let pick = |choices: &'static str| {
        let choices = Vec::from_iter(choices.split('|'));
        choices[rng.below(choices.len() as u64) as usize]
    };
    let text = |n| format!("{}{}n{n}{}", pick(REGISTRIES), pick(PATHS), pick(SUFFIXES));
    let parsed = (0..TEXTS).map(|n| Reference::parse(&text(n)));
    parsed.filter_map(Result::ok).collect()
}

#[tokio::test]
async fn containerd_finds_each_reference_under_our_name_for_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut mounts = Mounts::default();
    mounts.sysfs().overlay("/etc").overlay("/var/lib");
    mounts.tmpfs(Containerd::ROOT, 0o711).keep(&dir);
    let containerd = Containerd {
        host: Host::new().unwrap().boot("n1", &mounts).unwrap(),
        dir: dir.path().into(),
        log: dir.path().join("log"),
        environment: Vec::new(),
    };
    let _process = Killed(containerd.start(None).await.unwrap());
    let archive = images::write_pause(dir.path()).unwrap();
    containerd.import(&archive).await.unwrap();

    let references = references();
    assert!(references.len() > TEXTS / 2, "{}", references.len());
    let names = Vec::from_iter(references.iter().map(Reference::normalized));
    let mut arguments = vec!["--namespace=k8s.io", "images", "tag", images::PAUSE];
    arguments.extend(names.iter().map(String::as_str));
    containerd.host.run("ctr", &arguments).unwrap();

    let timeout = node_base::config::Config::new("n").runtime_timeout;
    let runtime = CriRuntime::new(&containerd.host.path(Containerd::SOCKET), timeout);
    for (reference, name) in references.iter().zip(&names) {
        let spec = cri::ImageSpec {
            image: reference.with_default_tag.clone(),
            ..cri::ImageSpec::default()
        };
        let what = format!("containerd finds {} as {name}", spec.image);
        eventually(&what, async || {
            runtime.image_status(spec.clone()).await.ok()?
        })
        .await;
    }
}
