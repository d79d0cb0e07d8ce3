//! Whatever a client sends, it gets an answer that says what is wrong with it.

use seams::{Rng, SeededRng};

use crate::controllers::bootstrap::myself;
use crate::testing::Server;

const PODS: &str = "/api/v1/namespaces/n/pods";
const POD: &str = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i","ports":[{"containerPort":80}],"resources":{"limits":{"cpu":"1500m"}}}],"tolerations":[{"operator":"Exists","effect":"NoExecute","tolerationSeconds":5}]}}"#;
const MERGE: &str =
    r#"{"metadata":{"annotations":{"x":"y","z":null}},"spec":{"activeDeadlineSeconds":9}}"#;
const JSON: &str = r#"[{"op":"replace","path":"/metadata/labels/a","value":"c"},{"op":"copy","from":"/metadata/labels","path":"/metadata/annotations"}]"#;
const STRATEGIC: &str = r#"{"spec":{"containers":[{"name":"c","image":"j"},{"$patch":"delete","name":"d"}],"$setElementOrder/containers":[{"name":"c"}]}}"#;
const APPLY: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: p, labels: {x: 'y'}}\nspec: {containers: [{name: c, image: k}]}\n";

/// Changes some bytes of a text: flips, cuts, repeats.
fn spoil(bytes: &[u8], rng: &SeededRng) -> Vec<u8> {
    let mut spoilt = bytes.to_vec();
    for _ in 0..=rng.next_u64() % 4 {
        if spoilt.is_empty() {
            break;
        }
        let at = usize::try_from(rng.next_u64()).unwrap() % spoilt.len();
        match rng.next_u64() % 5 {
            0 => spoilt[at] = rng.next_u64().to_le_bytes()[0],
            1 => spoilt[at] = b"{}[]\":,0\\-e"[usize::try_from(rng.next_u64() % 11).unwrap()],
            2 => drop(spoilt.remove(at)),
            3 => spoilt.truncate(at),
            _ => {
                let tail = spoilt[at..].to_vec();
                spoilt.extend(tail);
            }
        }
    }
    spoilt
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spoilt_requests_are_refused_and_break_nothing() {
    let server = Server::start().await;
    server.namespace("n").await;
    server.create(PODS, POD).await.ok();
    let (one, applied) = (format!("{PODS}/p"), format!("{PODS}/p?fieldManager=m"));
    let pod = api::schema::kind("", "v1", "Pod").unwrap();
    let doc = api::codec::json::parse(POD.as_bytes().to_vec()).unwrap();
    let mut protobuf = Vec::new();
    api::codec::protobuf::encode_enveloped(&doc, pod, &mut protobuf);
    let requests: [(&str, &str, &str, &[u8]); 7] = [
        ("POST", PODS, "application/json", POD.as_bytes()),
        ("POST", PODS, "application/yaml", APPLY.as_bytes()),
        (
            "POST",
            PODS,
            "application/vnd.kubernetes.protobuf",
            &protobuf,
        ),
        (
            "PATCH",
            &one,
            "application/merge-patch+json",
            MERGE.as_bytes(),
        ),
        (
            "PATCH",
            &one,
            "application/json-patch+json",
            JSON.as_bytes(),
        ),
        (
            "PATCH",
            &one,
            "application/strategic-merge-patch+json",
            STRATEGIC.as_bytes(),
        ),
        (
            "PATCH",
            &applied,
            "application/apply-patch+yaml",
            APPLY.as_bytes(),
        ),
    ];
    let rng = SeededRng::new(7);
    for turn in 0..300 {
        for (method, path, content_type, body) in requests {
            let spoilt = spoil(body, &rng);
            let headers = [("content-type", content_type)];
            let (parts, answer) = server
                .send(&myself(), method, path, &headers, &spoilt)
                .await;
            let answer = String::from_utf8_lossy(&answer).into_owned();
            let code = parts.status.as_u16();
            // Upstream answers a configuration that does not fit its type, and a patch that does not
            // fit the object, with 500 and no reason.
            let is_known = code == 500 && !answer.contains("InternalError");
            assert!(
                code < 500 || is_known,
                "turn {turn}: {code} {method} {content_type} {:?}: {answer}",
                String::from_utf8_lossy(&spoilt)
            );
            if code >= 400 {
                assert!(answer.contains(r#""status":"Failure""#), "{answer}");
            }
        }
    }
    assert_eq!(server.ask("GET", &one, "").await.code, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strange_paths_and_queries_are_answered() {
    let server = Server::start().await;
    let rng = SeededRng::new(11);
    let path = "/api/v1/namespaces/n/pods/p/status";
    let query = "labelSelector=a+in+(b,c)&fieldSelector=metadata.name%3Dx&limit=5&continue=abc&resourceVersion=1&timeoutSeconds=1";
    for _ in 0..500 {
        let path = String::from_utf8_lossy(&spoil(path.as_bytes(), &rng)).into_owned();
        let query = String::from_utf8_lossy(&spoil(query.as_bytes(), &rng)).into_owned();
        let (parts, _) = server
            .send(&myself(), "GET", &format!("{path}?{query}"), &[], b"")
            .await;
        assert!(
            parts.status.as_u16() < 500 || parts.status == 504,
            "{path}?{query}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn for_ever_is_a_long_time() {
    let server = Server::start().await;
    server.namespace("n").await;
    let bound = POD.replace(r#""containers""#, r#""nodeName":"m","containers""#);
    server.create(PODS, &bound).await.ok();
    let ever = i64::MAX;
    let watch = format!("{PODS}?watch=1&timeoutSeconds={ever}");
    server.watch_until(&watch, "ADDED").await;
    let list = format!("{PODS}?limit={ever}&timeoutSeconds={ever}");
    server.ask("GET", &list, "").await.ok();
    let delete = format!("{PODS}/p?gracePeriodSeconds={ever}");
    let ends = server.ask("DELETE", &delete, "").await.ok();
    assert!(ends.root().text(&["metadata", "deletionTimestamp"]) > "2100");
    let token = format!(r#"{{"spec":{{"expirationSeconds":{ever}}}}}"#);
    let tokens = "/api/v1/namespaces/n/serviceaccounts/default/token";
    assert_eq!(server.ask("POST", tokens, &token).await.code, 422);
}
