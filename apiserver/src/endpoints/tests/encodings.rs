//! The same objects in every form that clients ask for: protobuf, compressed, indented.

use std::io::Read;

use api::codec::{Encoding, Incoming, json};
use api::conform::Unknown;
use api::doc::Doc;
use api::resources::split_group_version;
use apiserver_protocol::respond::list::PIECE;
use bytes::{Buf, Bytes};
use flate2::read::GzDecoder;
use http::Request;
use http_body::Body;
use prost::Message;

use super::{call, whole};
use crate::controllers::bootstrap::myself;
use crate::testing::Server;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// `WatchEvent`, read by other code than wrote it.
#[derive(Message)]
struct Event {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(message, optional, tag = "2")]
    object: Option<Extension>,
}

#[derive(Message)]
struct Extension {
    #[prost(bytes = "vec", tag = "1")]
    raw: Vec<u8>,
}

fn decode(enveloped: &[u8]) -> Doc {
    let incoming = Incoming::read(enveloped.to_vec(), Encoding::Protobuf).unwrap();
    let (group, version) = split_group_version(incoming.api_version());
    let schema = api::schema::kind(group, version, incoming.kind()).unwrap();
    incoming.decode(schema, Unknown::Keep).unwrap().0
}

/// Makes a ConfigMap with a value of so many bytes, and yields its resourceVersion.
async fn make(server: &Server, name: &str, bytes: usize) -> String {
    let value = "x".repeat(bytes);
    let body = format!(
        r#"{{"metadata":{{"name":"{name}"}},"data":{{"k":"{value}"}},"binaryData":{{"b":"AP8="}}}}"#
    );
    let made = server.create(MAPS, &body).await.ok();
    made.root().text(&["metadata", "resourceVersion"]).into()
}

async fn get(
    server: &Server,
    path: &str,
    headers: &[(&'static str, &str)],
) -> (http::HeaderMap, Bytes) {
    let (head, body) = server.send(&myself(), "GET", path, headers, b"").await;
    assert_eq!(head.status, 200, "{path}");
    (head.headers, body)
}

/// A list that is the same whatever else is written meanwhile.
fn list_at(version: &str) -> String {
    format!("{MAPS}?resourceVersion={version}&resourceVersionMatch=Exact")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_in_protobuf_say_what_those_in_json_say() {
    let server = Server::start().await;
    make(&server, "a", 1).await;
    // Its length takes a byte more on the wire.
    make(&server, "b", 20_000).await;
    let list = list_at(&make(&server, "c", 0).await);
    for (limit, items) in [(0, 3), (2, 2)] {
        let path = format!("{list}&limit={limit}");
        let want = server.ask("GET", &path, "").await.ok();
        assert_eq!(want.root().get("items").unwrap().len(), items);
        let (headers, body) = get(&server, &path, &[("accept", PROTOBUF)]).await;
        assert_eq!(headers["content-type"], PROTOBUF);
        assert_eq!(decode(&body), want);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_in_protobuf_say_what_those_in_json_say() {
    let server = Server::start().await;
    make(&server, "a", 1).await;
    let path = format!("{MAPS}?watch=1&allowWatchBookmarks=true");
    let in_json = server.watch(&path).await;
    let request = Request::get(&path).header("accept", PROTOBUF);
    let in_protobuf = call(&server, myself(), request, "").await;
    let media_type = format!("{PROTOBUF};stream=watch");
    assert_eq!(in_protobuf.headers()["content-type"], media_type);
    make(&server, "b", 20_000).await;
    let one = format!("{MAPS}/a");
    server
        .ask("PATCH", &one, r#"{"data":{"k":"2"}}"#)
        .await
        .ok();
    server.ask("DELETE", &one, "").await.ok();
    // Once a list has seen all that, the watches tell it before they end.
    server.ask("GET", MAPS, "").await.ok();
    server.api.tasks.cancel();

    let mut frames = whole(in_protobuf.into_body()).await;
    let lines = whole(in_json).await;
    let mut kinds = Vec::new();
    for line in String::from_utf8_lossy(&lines).lines() {
        let length = frames.get_u32() as usize;
        let event = Event::decode(frames.split_to(length)).unwrap();
        let mut object = decode(&event.object.unwrap().raw);
        let line = Doc::literal(line);
        let want = line.root().get("object").unwrap();
        assert_eq!(event.kind, line.root().text(&["type"]));
        if event.kind == "BOOKMARK" {
            // The server's own writes may come between the two.
            let version = ["metadata", "resourceVersion"];
            assert_ne!(object.root().text(&version), "");
            object.set_path(&version, want.text(&version));
        }
        assert_eq!(object.root(), want);
        kinds.push(event.kind);
    }
    assert!(frames.is_empty());
    assert_eq!(
        kinds.join(" "),
        "ADDED BOOKMARK ADDED MODIFIED DELETED BOOKMARK"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_answers_are_compressed_for_those_who_take_it() {
    let server = Server::start().await;
    make(&server, "short", 127 << 10).await;
    // Together they make a list that would leave in pieces.
    let list = list_at(&make(&server, "long", 130 << 10).await);
    let (short, long) = (format!("{MAPS}/short"), format!("{MAPS}/long"));
    for (path, accept, codings, is_compressed) in [
        (&short, "application/json", "gzip", false),
        (&long, "application/json", "br", false),
        (&long, "application/json", "br, gzip", true),
        (&list, "application/json", "gzip", true),
        (&list, PROTOBUF, "gzip", true),
    ] {
        let asked = [("accept", accept), ("accept-encoding", codings)];
        let (_, plain) = get(&server, path, &asked[..1]).await;
        let (headers, mut body) = get(&server, path, &asked).await;
        let is_encoded = headers.contains_key("content-encoding");
        assert_eq!(is_encoded, is_compressed, "{path} {asked:?}");
        if is_compressed {
            assert_eq!(headers["content-encoding"], "gzip");
            assert_eq!(headers["vary"], "Accept-Encoding");
            let mut unpacked = Vec::new();
            GzDecoder::new(&*body).read_to_end(&mut unpacked).unwrap();
            body = unpacked.into();
        }
        assert!(body == plain, "{path} {asked:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_lists_are_streamed_in_every_form() {
    let server = Server::start().await;
    let value = "x".repeat(PIECE / 2);
    for name in ["a", "b", "c", "d", "e"] {
        let body = format!(r#"{{"metadata":{{"name":"{name}","annotations":{{"a":"{value}"}}}}}}"#);
        server.create(MAPS, &body).await.ok();
    }
    let [json, yaml] = ["application/json", "application/yaml"];
    let meta = |kind, version| format!(";as={kind};g=meta.k8s.io;v={version}");
    let partial = ["v1", "v1beta1"].map(|version| meta("PartialObjectMetadataList", version));
    for (shape, key, others) in [
        ("", "items", &[yaml, PROTOBUF][..]),
        (&partial[0], "items", &[yaml, PROTOBUF]),
        (&partial[1], "items", &[yaml, PROTOBUF]),
        (&meta("Table", "v1"), "rows", &[]),
    ] {
        let read = async |media_type: &str, query: &str| {
            let request = Request::get(format!("{MAPS}?{query}"));
            let request = request.header("accept", format!("{media_type}{shape}"));
            let body = call(&server, myself(), request, "").await.into_body();
            assert_eq!(body.size_hint().exact(), None, "{media_type}{shape}");
            whole(body).await.to_vec()
        };
        let want = json::parse(read(json, "").await).unwrap();
        assert_eq!(want.root().get(key).unwrap().len(), 5, "{shape}");
        let version = want.root().text(&["metadata", "resourceVersion"]);
        let exact = format!("resourceVersion={version}&resourceVersionMatch=Exact");
        for media_type in others {
            let body = read(media_type, &exact).await;
            let got = match *media_type {
                PROTOBUF => decode(&body),
                _ => api::codec::yaml::parse(&body).unwrap().0,
            };
            let names = |doc: &Doc| {
                let items = doc.root().get(key).unwrap().children();
                Vec::from_iter(items.map(|item| item.text(&["metadata", "name"]).to_string()))
            };
            assert_eq!(names(&got), names(&want), "{media_type}{shape}");
            assert_eq!(got.root().get("metadata"), want.root().get("metadata"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_is_indented_for_people_and_for_those_who_ask() {
    let server = Server::start().await;
    let list = list_at(&make(&server, "a", 1).await);
    for path in [format!("{MAPS}/a?"), format!("{list}&")] {
        let want = server.ask("GET", &path, "").await.ok();
        for (query, header, is_pretty) in [
            ("", ("user-agent", "kubectl/v1.36.0"), false),
            ("pretty=true", ("user-agent", "kubectl/v1.36.0"), true),
            ("", ("user-agent", "curl/8.0"), true),
            ("pretty=false", ("user-agent", "curl/8.0"), false),
            ("", ("accept", "application/json;pretty=1"), true),
        ] {
            let (_, body) = get(&server, &format!("{path}{query}"), &[header]).await;
            let is_indented = body.starts_with(b"{\n  \"kind\": \"ConfigMap");
            assert_eq!(is_indented, is_pretty, "{path}{query} {header:?}");
            assert_eq!(json::parse(body.to_vec()).unwrap(), want);
        }
    }
}
