//! Rows that come and go on whole servers.

use api::doc::Doc;
use api::field::FieldError;
use api::schema::{Field, Role, Shape};
use http_body_util::BodyExt;
use raft_store::pb::etcdserverpb::{CompactionRequest, RangeRequest};
use tokio::time::timeout;
use tower::Service;

use super::*;
use crate::body::Body;
use crate::encryption::Encryption;
use crate::kinds::facts::{self, Facts};
use crate::registry::myself;
use crate::strategy::Cx;
use crate::testing::{PATIENCE, Server, until};
use crate::validation::{At, Errors};

// It has the name of a built-in resource that is like no other, and must not be taken for that.
const GROUP: &str = "example.com";
const PLURAL: &str = "events";
const ALL: &str = "/apis/example.com/v1/namespaces/default/events";
const PREFIX: &str = "/registry/example.com/events/";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn definition() -> Definition {
    let part = |name| {
        let part = Type::new(name, Role::Struct, [Field::new("size", Shape::Int64)]);
        Field::new(name, Shape::Struct(Link::Shared(Arc::new(part.unwrap()))))
    };
    let schema = Type::new("Party", Role::Object, ["spec", "status"].map(part));
    let described = openapi::Custom {
        group: GROUP.into(),
        plural: PLURAL.into(),
        uid: "u".into(),
        generation: 1,
        json: "{}".into(),
    };
    Definition {
        names: Names {
            group: GROUP.into(),
            version: "v1".into(),
            plural: PLURAL.into(),
            kind: "Party".into(),
            list_kind: "Parties".into(),
            namespaced: true,
            has_status: true,
            ..Names::default()
        },
        schema: Arc::new(schema.unwrap()),
        strategy: Arc::new(Facts {
            status: facts::Status::Created,
            ..Facts::PLAIN
        }),
        openapi: vec![described],
    }
}

async fn add(server: &Server, definition: Definition) -> Outcome<()> {
    let deadline = Instant::now() + PATIENCE;
    server.api.add_resource(definition, deadline).await
}

async fn serving() -> Server {
    let server = Server::start().await;
    add(&server, definition()).await.unwrap();
    server
}

async fn make(server: &Server, path: &str, name: &str) -> Doc {
    let body = format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{{"size":1,"odd":1}}}}"#);
    server.create(path, &body).await.ok()
}

fn part(doc: &Doc, name: &str) -> String {
    doc.root().get(name).unwrap().to_string()
}

fn names(list: &Doc) -> Vec<&str> {
    let items = list.root().get("items").unwrap().children();
    items.map(|item| item.text(&["metadata", "name"])).collect()
}

/// All that a watch says, which has to end.
async fn events(watch: Body) -> String {
    let all = timeout(PATIENCE, watch.collect()).await.unwrap();
    let all = all.unwrap().to_bytes();
    let told = all.split_inclusive(|byte| *byte == b'\n').map(|line| {
        let event = api::codec::json::parse(line.to_vec()).unwrap();
        let name = event.root().text(&["object", "metadata", "name"]);
        format!("{} {name}", event.root().text(&["type"]))
    });
    told.collect::<Vec<_>>().join(", ")
}

/// A watch of config maps goes on.
async fn tells_of(server: &Server, maps: &mut Body, name: &str) {
    make(server, MAPS, name).await;
    let frame = timeout(PATIENCE, maps.frame()).await.unwrap();
    let data = frame.unwrap().unwrap().into_data().unwrap();
    assert!(String::from_utf8_lossy(&data).contains(name), "{data:?}");
}

#[tokio::test]
async fn a_row_built_at_run_time_takes_every_verb() {
    let (server, me) = (serving().await, myself());
    let watch = server.watch(&format!("{ALL}?watch=1")).await;
    let (a, status) = (format!("{ALL}/a"), format!("{ALL}/a/status"));
    let made = make(&server, ALL, "a").await;
    assert_eq!(part(&made, "spec"), r#"{"size":1}"#);
    assert_eq!(server.ask("GET", &a, "").await.ok(), made);

    let patched = server.ask("PATCH", &a, r#"{"spec":{"size":2}}"#).await.ok();
    assert_eq!(part(&patched, "spec"), r#"{"size":2}"#);
    let both = r#"{"spec":{"size":3},"status":{"size":3}}"#;
    let patched = server.ask("PATCH", &status, both).await.ok();
    assert_eq!(part(&patched, "spec"), r#"{"size":2}"#);
    assert_eq!(part(&patched, "status"), r#"{"size":3}"#);

    for (name, force, code) in [("a", false, 409), ("a", true, 200), ("b", false, 201)] {
        let path = format!("{ALL}/{name}?fieldManager=host&force={force}");
        let body = format!(
            "apiVersion: {GROUP}/v1\nkind: Party\nmetadata: {{name: {name}}}\nspec: {{size: 4}}"
        );
        let yaml = [("content-type", "application/apply-patch+yaml")];
        let (head, said) = server
            .send(&me, "PATCH", &path, &yaml, body.as_bytes())
            .await;
        assert_eq!(head.status, code, "{said:?}");
    }

    let first = server.ask("GET", &format!("{ALL}?limit=1"), "").await.ok();
    assert_eq!(first.root().text(&["kind"]), "Parties");
    server.ask("DELETE", &format!("{ALL}/b"), "").await.ok();
    let token = first.root().text(&["metadata", "continue"]);
    let rest = format!("{ALL}?limit=1&continue={token}");
    let rest = server.ask("GET", &rest, "").await.ok();
    assert_eq!([names(&first), names(&rest)], [["a"], ["b"]]);
    assert_eq!(names(&server.ask("GET", ALL, "").await.ok()), ["a"]);

    server.api.remove_resource(GROUP, PLURAL);
    let told = "ADDED a, MODIFIED a, MODIFIED a, MODIFIED a, ADDED b, DELETED b";
    assert_eq!(events(watch).await, told);
}

#[tokio::test]
async fn only_its_metadata_has_protobuf() {
    let (server, me) = (serving().await, myself());
    make(&server, ALL, "a").await;
    let protobuf = "application/vnd.kubernetes.protobuf";
    let metadata = ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    for (more, code, start) in [
        ("", 406, "k8s"),
        (",application/json", 200, "{"),
        (metadata, 200, "k8s"),
    ] {
        let accept = [("accept", &*format!("{protobuf}{more}"))];
        let (head, body) = server.send(&me, "GET", ALL, &accept, b"").await;
        assert!(
            head.status == code && body.starts_with(start.as_bytes()),
            "{body:?}"
        );
    }
    let sent = [("content-type", protobuf)];
    let (head, _) = server.send(&me, "POST", ALL, &sent, b"k8s\0").await;
    assert_eq!(head.status, 415);
}

#[tokio::test]
async fn its_errors_are_told_by_its_type() {
    struct Picky(Arc<Type>);
    impl Strategy for Picky {
        fn validate_create(&self, _: &Cx<'_>, new: &Doc) -> Vec<FieldError> {
            let mut errors = Errors::of_type(Link::Shared(self.0.clone()));
            errors.invalid(At::root(new).path(&["spec", "size"]), "no");
            errors.into_vec()
        }
    }
    let (server, mut picky) = (Server::start().await, definition());
    picky.strategy = Arc::new(Picky(picky.schema.clone()));
    add(&server, picky).await.unwrap();
    let answer = server.create(ALL, r#"{"metadata":{"name":"a"}}"#).await;
    let why = r#"Party.example.com "a" is invalid: spec.size: Invalid value: null: no"#;
    assert_eq!(answer.refusal(), (422, why));
}

#[tokio::test]
async fn discovery_and_openapi_have_it_as_long_as_it_is_served() {
    let server = serving().await;
    for is_served in [true, false] {
        for (path, word) in [
            ("/apis", "example.com/v1"),
            ("/apis/example.com/v1", "events/status"),
            ("/openapi/v3/apis/example.com/v1", "com.example.v1.Parties"),
            (ALL, "Parties"),
        ] {
            let request = http::Request::get(path).body(String::new()).unwrap();
            let Ok(answer) = server.service(myself()).call(request).await;
            let body = answer.into_body().collect().await.unwrap().to_bytes();
            let body = String::from_utf8_lossy(&body);
            assert_eq!(body.contains(word), is_served, "{path}: {body}");
        }
        assert_eq!(server.api.remove_resource(GROUP, PLURAL), is_served);
    }
}

#[tokio::test]
async fn what_is_written_while_it_is_added_arrives_once() {
    let one = serving().await;
    make(&one, ALL, "old").await;
    make(&one, ALL, "doomed").await;
    let (two, losses) = one.another_with_losses("two").await;
    let mut maps = two.watch(&format!("{MAPS}?watch=1")).await;
    // This one comes both by the stream and by the read.
    losses.silence(true);
    make(&one, ALL, "both").await;
    let read = losses.hold_read(PREFIX);
    let meanwhile = async {
        losses.silence(false);
        read.wait().await;
        let since = one.store().progress().await.unwrap();
        make(&one, ALL, "new").await;
        one.ask("DELETE", &format!("{ALL}/doomed"), "").await.ok();
        tells_of(&one, &mut maps, "meanwhile").await;
        assert_eq!(two.ask("GET", ALL, "").await.code, 404);
        read.wait().await;
        since
    };
    let (added, since) = tokio::join!(add(&two, definition()), meanwhile);
    added.unwrap();
    make(&one, ALL, "late").await;
    let list = two.ask("GET", ALL, "").await.ok();
    assert_eq!(names(&list), ["both", "late", "new", "old"]);
    let row = two.api.registry.get(GROUP, "v1", PLURAL).unwrap();
    assert_eq!(row.stored.as_ref().unwrap().collection.history(), 3);
    let watch = two
        .watch(&format!("{ALL}?watch=1&resourceVersion={since}"))
        .await;
    two.api.remove_resource(GROUP, PLURAL);
    assert_eq!(events(watch).await, "ADDED new, DELETED doomed, ADDED late");
    tells_of(&one, &mut maps, "afterwards").await;
}

#[tokio::test]
async fn a_cache_that_starts_anew_reads_it_too() {
    let one = serving().await;
    let (two, losses) = one.another_with_losses("two").await;
    add(&two, definition()).await.unwrap();
    losses.silence(true);
    make(&one, ALL, "a").await;
    make(&one, ALL, "b").await;
    let request = CompactionRequest {
        revision: one.store().progress().await.unwrap(),
        physical: true,
    };
    one.store().compact(request).await.unwrap();
    losses.silence(false);
    assert_eq!(names(&two.ask("GET", ALL, "").await.ok()), ["a", "b"]);
}

#[tokio::test]
async fn removal_ends_those_who_wait_and_keeps_nothing_but_names() {
    let (server, losses) = Server::start().await.another_with_losses("two").await;
    add(&server, definition()).await.unwrap();
    let row = || server.api.registry.get(GROUP, "v1", PLURAL).unwrap();
    let (resource, gone) = (row().resource, Arc::downgrade(&row()));
    let objects = Arc::downgrade(&row().stored.as_ref().unwrap().collection);
    let all = server.watch(&format!("{ALL}?watch=1")).await;
    let named = format!("{ALL}?watch=1&fieldSelector=metadata.name%3Da");
    let named = server.watch(&named).await;
    // The list waits for an object that its collection will never hear of.
    losses.silence(true);
    make(&server, ALL, "a").await;
    let remove = async {
        server.api.remove_resource(GROUP, PLURAL);
        losses.silence(false);
    };
    let list = server.ask("GET", ALL, "");
    let (all, named, list, ()) = tokio::join!(events(all), events(named), list, remove);
    assert_eq!((&*all, &*named, list.code), ("", "", 404));
    until("it is freed", || async {
        gone.strong_count() + objects.strong_count() == 0
    })
    .await;

    // Nor does an attempt that is given up stand in the way.
    let read = losses.hold_read(PREFIX);
    tokio::select! {
        _ = add(&server, definition()) => panic!("it has not read"),
        _ = read.wait() => {}
    }
    add(&server, definition()).await.unwrap();
    assert!(std::ptr::eq(row().resource, resource));
    assert_eq!(names(&server.ask("GET", ALL, "").await.ok()), ["a"]);
}

#[tokio::test]
async fn the_keys_of_others_are_not_to_be_had() {
    let server = serving().await;
    for (group, plural, code) in [
        (GROUP, PLURAL, 409),
        ("rbac.authorization.k8s.io", "roles", 409),
        ("secrets", "default", 400),
        (GROUP, "events/default", 400),
    ] {
        let mut other = definition();
        (other.names.group, other.names.plural) = (group.into(), plural.into());
        assert_eq!(add(&server, other).await.unwrap_err().code, code);
    }
    assert!(!server.api.remove_resource("", "pods"));
    make(&server, ALL, "a").await;
    assert_eq!(names(&server.ask("GET", ALL, "").await.ok()), ["a"]);
}

#[tokio::test]
async fn its_objects_are_encrypted_by_a_wildcard_and_do_not_expire() {
    let (plain, dir) = (Server::start().await, tempfile::tempdir().unwrap());
    let (seams, path) = (&plain.api.seams, dir.path().join("encryption.yaml"));
    let text = b"apiVersion: v1\nkind: EncryptionConfiguration\nresources:\n- resources: ['*.example.com']
  providers: [{aesgcm: {keys: [{name: one, secret: MDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDA=}]}}]";
    seams.disk.write_atomic(&path, text).unwrap();
    let encryption = Encryption::load(path, seams, &plain.tasks).unwrap();
    let server = plain
        .another_with("two", |parts| parts.encryption = Some(encryption))
        .await;
    add(&server, definition()).await.unwrap();
    make(&server, ALL, "a").await;
    server.api.remove_resource(GROUP, PLURAL);
    add(&server, definition()).await.unwrap();
    make(&server, ALL, "b").await;
    assert_eq!(names(&server.ask("GET", ALL, "").await.ok()), ["a", "b"]);
    let request = RangeRequest {
        key: format!("{PREFIX}default/a").into(),
        ..RangeRequest::default()
    };
    let stored = &plain.store().range(request).await.unwrap().kvs[0];
    assert!(stored.value.starts_with(b"k8s:enc:aesgcm:v1:one:"));
    assert_eq!(stored.lease, 0);
}
