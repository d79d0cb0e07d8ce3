//! Sends the same seeded paths, credentials and image references to our API server and to upstream's, and compares
//! how they read them.

use seams::{Rng, SeededRng};
use serde_json::{Value, json};

use super::servers::{ADMINISTRATOR, Pair, Server};

const ROUNDS: u64 = 400;
const METHODS: &str = "GET|GET|GET|GET|POST|PUT|PATCH|DELETE";
const ROOTS: &str =
    "/api/v1|/api/v1|/apis/apps/v1|/apis/a.example/v1|/apis%2Fa.example/v1|//api/v1|/apis|/x";
const SEGMENTS: &str = "/namespaces|/namespaces/n|/pods|/pods|/p|/status|/finalize|/watch/p|/proxy/p|%2Fp|/%70ods|//p|/..|/";
const PARAMETERS: &str = "&watch|&watch=0|&watch=False|&w%61tch=1|&fieldSelector=metadata.name%3Dp|\
    &fieldSelector=metadata.name==q|,a!=b|;|%zz|%2F|+";
const SCHEMES: &str = "Bearer|Bearer |Bearer |bEARER |Basic ";
const TOKEN_PIECES: &str = "secret|secret|secret| |\t|x|,";
const USERS: &str = "system:serviceaccount:|system:serviceaccount:a:|system:serviceaccounts:|system:node:|system:anonymous";
const USER_PIECES: &str = "a|b|1|:|.|-|A";
const EXTRA_PIECES: &str = "a|B|%2f|%41|%|%zz|+|%C3%A9";
const REGISTRIES: &str =
    "||||docker.io/|index.docker.io/|localhost/|a.example:1/|a_b.example/|A/|A_b/|[::1]/|a:b/";
const IMAGE_PIECES: &str = "a|a|a|b1|/c|.d|__e|--f|_|-|/|G";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

#[test]
fn requests_are_read_as_on_a_stock_cluster() {
    let pair = Pair::start();
    let mut differences = Vec::new();
    for seed in 0..ROUNDS {
        for read in [attributes, bearer_token, impersonation, image] {
            let [ours, theirs] = pair
                .servers
                .each_ref()
                .map(|server| read(server, &SeededRng::new(seed)));
            if ours != theirs {
                differences.push(format!(
                    "seed {seed}:\n  ours:       {ours}\n  upstream's: {theirs}"
                ));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// The message of a 403 names the verb, the resource, the name and the namespace that were authorized.
fn attributes(server: &Server, rng: &SeededRng) -> Value {
    let method = text(rng, METHODS, 1, 1);
    let uri = format!(
        "{}/{}?{}",
        text(rng, ROOTS, 1, 1),
        text(rng, SEGMENTS, 1, 5).trim_start_matches('/'),
        text(rng, PARAMETERS, 0, 3)
    );
    let headers = [
        ADMINISTRATOR,
        ("impersonate-user", "u"),
        ("impersonate-group", "system:unauthenticated"),
    ];
    let (code, response) = server.request(&method, &uri, &headers, String::new());
    assert_eq!(code, 403, "{method} {uri}: {response}");
    let message = response["message"].as_str().unwrap();
    // For an empty resource, upstream begins with `.GROUP "NAME" is`, and we with what follows.
    let start = message
        .find("forbidden")
        .filter(|_| message.starts_with('.'));
    json!([method, uri, message[start.unwrap_or(0)..]])
}

fn bearer_token(server: &Server, rng: &SeededRng) -> Value {
    let header = text(rng, SCHEMES, 1, 1) + &text(rng, TOKEN_PIECES, 0, 3);
    who(server, &[("authorization", header.trim())])
}

/// A service account's name gives groups.
fn impersonation(server: &Server, rng: &SeededRng) -> Value {
    let user = text(rng, USERS, 1, 1) + &text(rng, USER_PIECES, 0, 4);
    let extra = format!("impersonate-extra-{}", text(rng, EXTRA_PIECES, 1, 3));
    who(
        server,
        &[ADMINISTRATOR, ("impersonate-user", &user), (&extra, "v")],
    )
}

/// The default pull policy is `Always` only for a valid reference whose tag is `latest`.
fn image(server: &Server, rng: &SeededRng) -> Value {
    let hex = "0f".repeat(32);
    let long = format!("|||{}", "a".repeat(245));
    let versions = format!(
        "|||:latest|:1|:|:latest@sha256:{hex}|@sha256:{hex}|:latest@sha512:{hex}|:latest@md5:{hex}"
    );
    let image = text(rng, REGISTRIES, 1, 1)
        + &text(rng, &long, 1, 1)
        + &text(rng, IMAGE_PIECES, 1, 3)
        + &text(rng, &versions, 1, 1);
    let pod =
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": image}]}});
    let (code, pod) = server.send(
        "POST",
        "/api/v1/namespaces/default/pods?dryRun=All",
        "json",
        pod.to_string(),
    );
    assert_eq!(code, 201, "{image}: {pod}");
    json!([image, pod["spec"]["containers"][0]["imagePullPolicy"]])
}

fn who(server: &Server, headers: &[(&str, &str)]) -> Value {
    let headers = [headers, &[("content-type", "application/json")]].concat();
    let (code, review) = server.request("POST", REVIEWS, &headers, "{}".into());
    json!([headers, code, review["status"]["userInfo"]])
}

/// From `least` to `most` of the pieces, which are separated by bars.
fn text(rng: &SeededRng, pieces: &str, least: u64, most: u64) -> String {
    let pieces = Vec::from_iter(pieces.split('|'));
    let count = least + rng.below(most - least + 1);
    (0..count)
        .map(|_| pieces[rng.below(pieces.len() as u64) as usize])
        .collect()
}
