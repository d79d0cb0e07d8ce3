//! The server of the web console, seen with curl. The application has its own tests in `console/`.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Dev, Talk, eventually, refused, succeeded, trireme};

const MAPS: &str = "/k8s/api/v1/namespaces/default/configmaps";

pub(crate) struct Console {
    process: Talk,
    origin: String,
    token: String,
}

impl Console {
    pub(crate) fn start(kubeconfig: &Path, assets: &Path) -> Console {
        let mut command = trireme(&["console", "--kubeconfig"]);
        command.arg(kubeconfig).arg("--assets").arg(assets);
        let process = Talk::start(command);
        let link = process.line();
        let (origin, token) = link.split_once("/?token=").unwrap();
        Console {
            origin: origin.into(),
            token: token.into(),
            process,
        }
    }

    /// The status code, and the response with its headers.
    fn raw(&self, path: &str, options: &[&str]) -> (u16, String) {
        let mut curl = Command::new("curl");
        curl.args(["-sSi", "--noproxy", "*", "--max-time", "30"]);
        curl.args(options).arg(format!("{}{path}", self.origin));
        let response = succeeded("curl", &curl.output().unwrap());
        let code = response.split(' ').nth(1).unwrap().parse().unwrap();
        (code, response)
    }

    /// Starts a GET whose body is read as it comes. curl fails if the body is incomplete.
    pub(crate) fn follow(&self, path: &str) -> Talk {
        let mut curl = Command::new("curl");
        curl.args(["-sSfN", "--noproxy", "*", "-H"]);
        curl.arg(format!("X-Console-Token: {}", self.token));
        curl.arg(format!("{}{path}", self.origin));
        Talk::start(curl)
    }

    /// A GET with the token, or with a body a POST.
    fn call(&self, path: &str, body: Option<Value>) -> (u16, Value) {
        let token = format!("X-Console-Token: {}", self.token);
        let body = body.map(|body| body.to_string());
        let mut options = vec!["-H", &token];
        options.extend(body.iter().flat_map(|body| ["--json", body]));
        let (code, response) = self.raw(path, &options);
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        (code, serde_json::from_str(body).unwrap())
    }
}

#[test]
fn the_console_admits_only_its_user_and_outlives_a_master() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(other.path().join("index.html"), "<i>__CSP_NONCE__</i>").unwrap();
    let dev = Dev::of_masters(dir.path());
    let console = Console::start(&dir.path().join("kubeconfig"), other.path());

    let (code, page) = console.raw(&format!("/nodes?token={}", console.token), &[]);
    let nonce = page.split(['>', '<']).nth(2).unwrap();
    assert!(
        code == 200 && page.contains(&format!("'nonce-{nonce}'")),
        "{page}"
    );
    let cookie = page.split("set-cookie: ").nth(1).unwrap();
    let cookie = format!("Cookie: {}", cookie.split(';').next().unwrap());
    let token = format!("X-Console-Token: {}", console.token);
    assert_eq!(console.raw("/nodes", &["-H", &cookie]).0, 200);
    for (path, options) in [
        ("/", vec![]),
        (MAPS, vec![]),
        (MAPS, vec!["-H", &cookie]),
        ("/console/status", vec!["-H", &cookie]),
        (MAPS, vec!["-H", &token, "-H", "Host: rebound.example"]),
        (
            MAPS,
            vec!["-H", &token, "-H", "Origin: http://other.example"],
        ),
    ] {
        assert_eq!(console.raw(path, &options).0, 403, "{path} {options:?}");
    }

    let store_leaders = || -> Vec<Value> {
        let report = console.call("/console/status", None).1;
        let elections = report["elections"].as_array().unwrap().iter();
        let won = elections.filter(|one| one["role"] == "store" && one["leader"].is_string());
        won.map(|one| one["leader"].clone()).collect()
    };
    let first = eventually("the store has a leader", || store_leaders().pop());
    let endpoints = dev.etcdctl().endpoints();
    let index = endpoints.iter().position(|url| first == *url).unwrap();
    let kill = json!({"action": "kill", "name": format!("master-{}", index + 1)});
    let (code, answer) = console.call("/console/dev", Some(kill));
    assert_eq!(code, 200, "{answer}");
    eventually("another master leads", || {
        store_leaders().pop().filter(|leader| *leader != first)
    });
    eventually("a write succeeds", || {
        let map = json!({"metadata": {"generateName": "a-"}});
        (console.call(MAPS, Some(map)).0 == 201).then_some(())
    });
    eventually("requests are counted", || {
        let report = console.call("/console/status", None).1;
        let rate = report["traffic"].as_array()?.last()?["requestsPerSecond"].as_f64();
        rate.filter(|rate| *rate > 0.0)
    });

    eventually("past samples have closed their connections", || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", console.process.pid()));
        (open.unwrap().count() < 25).then_some(())
    });

    let missing = other.path().join("missing");
    let assets = other.path().to_str().unwrap();
    let said = refused(&[
        "console",
        "--assets",
        assets,
        "--kubeconfig",
        missing.to_str().unwrap(),
    ]);
    assert!(said.contains("missing"), "{said}");
    dev.stop();
}
