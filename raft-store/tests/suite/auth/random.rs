//! Seeded sequences of auth and key operations get the same responses from a member and from etcd.
//!
//! They leave out the requests that docs/operate/store-users.md lists as stricter than in etcd.

use std::collections::{BTreeMap, BTreeSet};

use seams::{Rng, SeededRng};
use serde_json::{Value, json};

use super::{Client, b64};
use crate::debian::Etcd;
use crate::support::Cluster;

const USERS: [&str; 3] = ["root", "ann", "bob"];
const KEYS: [&str; 5] = ["a", "b", "b\0", "c", "d"];
/// The ranges of permissions. Their starts differ, because etcd's order of equal ones depends on Go's unstable sort.
const GRANTS: [(&str, &str); 6] = [
    ("a", "b"),
    ("b", ""),
    ("b\0", "c"),
    ("c", "e"),
    ("d", "\0"),
    ("0", "d"),
];
const STEPS: usize = 1200;

/// A caller, a path and a message.
type Request = (&'static str, &'static str, Value);

struct Generator(SeededRng);

impl Generator {
    fn pick(&self, from: &[&'static str]) -> &'static str {
        from[self.0.below(from.len() as u64) as usize]
    }

    fn one_in(&self, n: u64) -> bool {
        self.0.below(n) == 0
    }

    /// Adds a key and a range end to a message.
    fn range(&self, mut message: Value) -> Value {
        let (key, end) = (self.pick(&KEYS), self.pick(&["", "\0", "b", "c", "e"]));
        message["key"] = b64(key).into();
        if end > key || end == "\0" {
            message["range_end"] = b64(end).into();
        }
        message
    }

    fn request(&self) -> Request {
        let anyone = self.pick(&["", "root", "ann", "ann", "ann", "bob", "bob", "bob"]);
        let (caller, (path, body)) = match self.0.below(10) {
            0..3 => ("root", self.auth_request()),
            3 => (anyone, self.auth_request()),
            _ => (anyone, self.key_request()),
        };
        (caller, path, body)
    }

    fn auth_request(&self) -> (&'static str, Value) {
        let user = self.pick(&["root", "ann", "ann", "bob", "bob", "cy"]);
        let own = self.pick(&["ann", "ann", "bob", "bob", "other"]);
        let role = if self.one_in(12) { "root" } else { own };
        let login = json!({ "name": user, "password": user });
        let (key, end) = GRANTS[self.0.below(GRANTS.len() as u64) as usize];
        let (key, end) = (b64(key), b64(end));
        match self.0.below(100) {
            0..10 => ("auth/enable", json!({})),
            10 => ("auth/disable", json!({})),
            11..15 => ("auth/user/add", login),
            15 => ("auth/user/delete", json!({ "name": user })),
            16 => ("auth/user/changepw", login),
            17 => (
                "auth/authenticate",
                json!({ "name": user, "password": "wrong" }),
            ),
            18..32 => ("auth/user/grant", json!({ "user": user, "role": role })),
            32..40 => ("auth/user/revoke", json!({ "name": user, "role": role })),
            40..46 => ("auth/user/get", json!({ "name": user })),
            46..48 => ("auth/user/list", json!({})),
            48..56 => (
                "auth/role/add",
                json!({ "name": self.pick(&[role, role, ""]) }),
            ),
            56..60 => ("auth/role/delete", json!({ "role": role })),
            // etcd 3.4 lists no permission for the role `root`.
            60..68 => ("auth/role/get", json!({ "role": own })),
            68..70 => ("auth/role/list", json!({})),
            70..82 => (
                "auth/role/revoke",
                json!({ "role": role, "key": key, "range_end": end }),
            ),
            _ => {
                let perm = json!({ "permType": self.0.below(3), "key": key, "range_end": end });
                ("auth/role/grant", json!({ "name": role, "perm": perm }))
            }
        }
    }

    fn key_request(&self) -> (&'static str, Value) {
        let (key, prev_kv) = (b64(self.pick(&KEYS)), self.one_in(3));
        let value = b64(&self.0.below(1000).to_string());
        let lease = self.0.below(3);
        let read = self.range(json!({ "serializable": self.one_in(2) }));
        let delete = self.range(json!({ "prev_kv": prev_kv }));
        match self.0.below(16) {
            0..5 => (
                "kv/put",
                json!({ "key": key, "value": value, "prev_kv": prev_kv, "lease": lease }),
            ),
            5..9 => ("kv/range", read),
            9 => ("kv/deleterange", delete),
            10..12 => ("lease/grant", json!({ "ID": lease.max(1), "TTL": 3600 })),
            12 => ("lease/revoke", json!({ "ID": lease })),
            _ => {
                let ops = [
                    json!([]),
                    json!([{ "request_range": read }]),
                    json!([{ "request_put": { "key": key, "value": value } }]),
                    json!([{ "request_delete_range": delete }]),
                ];
                let branch = || &ops[self.0.below(4) as usize];
                let compare = self.range(json!({ "version": 0 }));
                (
                    "kv/txn",
                    json!({ "compare": [compare], "success": branch(), "failure": branch() }),
                )
            }
        }
    }
}

/// One of the two servers, with the latest token of each user.
struct Server {
    anonymous: Client,
    tokens: BTreeMap<String, String>,
}

impl Server {
    async fn prepare(address: &str) -> Server {
        let anonymous = Client {
            address: address.to_owned(),
            token: String::new(),
        };
        for name in USERS {
            anonymous.add_user(name).await;
        }
        Server {
            anonymous,
            tokens: BTreeMap::new(),
        }
    }

    /// The response without the fields that differ between any two servers.
    async fn call(&mut self, caller: &str, path: &str, body: &Value) -> Value {
        let client = Client {
            token: self.tokens.get(caller).cloned().unwrap_or_default(),
            ..self.anonymous.clone()
        };
        let mut response = client.call(path, body).await;
        if !response["code"].is_null() {
            return json!({ "code": response["code"], "message": response["message"] });
        }
        if let Value::String(token) = response["token"].take() {
            self.tokens
                .insert(body["name"].as_str().unwrap().to_owned(), token);
        }
        // Unlike 3.6, etcd 3.4 rejects old tokens while authentication is disabled.
        if path == "auth/disable" {
            self.tokens.clear();
        }
        response["header"] = response["header"]["revision"].take();
        response
    }
}

/// The request that a user would send after an error. Without it, a sequence may never be authenticated.
fn remedy(caller: &str, error: &str) -> Option<Request> {
    let login = |name| json!({ "name": name, "password": name });
    let (path, body) = match error.strip_prefix("etcdserver: ")? {
        "invalid auth token" | "user name is empty" if !caller.is_empty() => {
            ("auth/authenticate", login(caller))
        }
        "root user does not exist" => ("auth/user/add", login("root")),
        "root user does not have root role" => {
            ("auth/user/grant", json!({ "user": "root", "role": "root" }))
        }
        _ => return None,
    };
    Some(("", path, body))
}

async fn compare(seed: u64) {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(0);
    let start = || Etcd::start(&["--unsafe-no-fsync", "--bcrypt-cost", "4"]);
    let etcd = member.tasks().blocking(start).await;
    let mut ours = Server::prepare(&Client::anonymous(member).address).await;
    let mut theirs = Server::prepare(etcd.endpoint.trim_start_matches("http://")).await;

    let (generator, mut seen, mut next) = (Generator(SeededRng::new(seed)), BTreeSet::new(), None);
    for step in 0..STEPS {
        let (caller, path, body) = next.take().unwrap_or_else(|| generator.request());
        // etcd lets anonymous clients use leases.
        if path.starts_with("lease/") && !ours.tokens.contains_key(caller) {
            continue;
        }
        let (found, expected) = tokio::join!(
            ours.call(caller, path, &body),
            theirs.call(caller, path, &body)
        );
        println!("{step} {caller:?} {path} {body} -> {expected}");
        assert_eq!(found, expected, "seed {seed}, step {step}");
        let outcome = found["message"].as_str().unwrap_or(path);
        next = remedy(caller, outcome);
        seen.insert(outcome.to_owned());
    }
    assert!(
        seen.len() >= 25 && seen.contains(super::DENIED),
        "seed {seed} reached only {seen:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_equal_those_of_etcd_needs_etcd_server() {
    compare(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn soak_responses_equal_those_of_etcd_needs_etcd_server() {
    for seed in 2..14 {
        compare(seed).await;
    }
}
