//! The scheduler with an extender that a test plays, over HTTP on the loopback.

use std::sync::Mutex;

use apiserver_access::outbound;
use seams::BoxedStream;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::*;

type Answer = fn(&str, &Value) -> Value;

/// What it was asked: verbs and arguments.
type Asked = Arc<Mutex<Vec<(String, Value)>>>;

/// Answers requests; yields where it is and what it is asked.
async fn serve(seams: &Seams, tasks: &Tasks, answer: Answer) -> (String, Asked) {
    let mut listener = seams.net.listen("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/scheduler/", listener.local_addr().unwrap());
    let asked = Asked::default();
    let (ends, seen) = (tasks.token(), asked.clone());
    tasks.spawn("extender", async move {
        loop {
            tokio::select! {
                accepted = listener.accept() => talk(accepted.unwrap().0, answer, &seen).await,
                () = ends.cancelled() => return,
            }
        }
    });
    (url, asked)
}

async fn talk(stream: BoxedStream, answer: Answer, seen: &Asked) {
    let mut stream = BufReader::new(stream);
    let (mut verb, mut length) = (String::new(), 0);
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        let line = line.trim().to_ascii_lowercase();
        if let Some(rest) = line.strip_prefix("post /scheduler/") {
            verb = rest.split(' ').next().unwrap_or_default().to_string();
        } else if let Some(size) = line.strip_prefix("content-length:") {
            length = size.trim().parse().unwrap();
        } else if line.is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.unwrap();
    let args: Value = client::from_slice(&body).unwrap();
    let body = answer(&verb, &args).to_string();
    seen.lock().unwrap().push((verb, args));
    let head = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length";
    let response = format!("{head}: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.unwrap();
}

fn post() -> Post {
    let identity = outbound::Identity::default();
    let client = outbound::Client::new(&identity, PATIENCE, &Seams::real()).unwrap();
    Post::new(move |url, body| {
        let client = client.clone();
        async move { client.post_once(&url, body).await }
    })
}

fn names(args: &Value) -> Vec<&str> {
    let items = args["Nodes"]["items"].as_array().into_iter().flatten();
    let names = items.map(|node| node["metadata"]["name"].as_str().unwrap());
    names.collect()
}

async fn cluster(answer: Answer, set: fn(&mut Extender)) -> (Cluster, Asked) {
    let seams = Seams::real();
    let (url, asked) = serve(&seams, &seams.tasks(), answer).await;
    let mut extender = Extender {
        url,
        weight: 1,
        ..Extender::default()
    };
    set(&mut extender);
    let cluster = Cluster::extended(Config::default(), vec![(extender, post())]).await;
    (cluster, asked)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_writes_nothing_and_calls_no_extender() {
    let seams = Seams::real();
    let answer: Answer = |_, args| json!({"Nodes": args["Nodes"]});
    let (url, asked) = serve(&seams, &seams.tasks(), answer).await;
    let extender = Extender {
        url,
        filter: "filter".to_string(),
        ..Extender::default()
    };
    let cluster =
        Cluster::standing_by(Config::default(), vec![(extender, post())], |same| same).await;
    cluster.node("n0", "4").await;
    for name in ["first", "second"] {
        cluster.pod(name, "1", json!({})).await;
        cluster.catch_up().await;
        let next = cluster.scheduler.standby.refresh().await;
        assert_eq!(next.as_ref().unwrap().queue.sizes().active, 1);
        drop(next);
        let path = format!("/api/v1/namespaces/default/pods/{name}");
        assert!(cluster.get(&path).await["spec"]["nodeName"].is_null());
        assert!(
            !cluster
                .get(EVENTS)
                .await
                .to_string()
                .contains(&format!("default/{name}"))
        );
        assert!(asked.lock().unwrap().is_empty());

        let term = cluster.lead();
        cluster
            .eventually("it is bound", &path, |pod| pod["spec"]["nodeName"] == "n0")
            .await;
        term.shutdown().await;
        assert!(!std::mem::take(&mut *asked.lock().unwrap()).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extender_takes_nodes_out_and_rates_the_others() {
    let answer: Answer = |verb, args| match verb {
        "filter" => {
            let kept = args["Nodes"]["items"].as_array().unwrap().iter();
            let kept: Vec<_> = kept
                .filter(|node| node["metadata"]["name"] != "n0")
                .collect();
            json!({"Nodes": {"items": kept}, "FailedNodes": {"n0": "too loud"}, "Error": ""})
        }
        _ => json!([{"Host": "n1", "Score": 0}, {"Host": "n2", "Score": 10}]),
    };
    let (cluster, asked) = cluster(answer, |extender| {
        extender.filter = "filter".to_string();
        extender.prioritize = "prioritize".to_string();
        extender.weight = 100;
    })
    .await;
    cluster.node("n0", "64").await;
    cluster.pod("first", "1", json!({})).await;
    let path = "/api/v1/namespaces/default/pods/first";
    cluster
        .eventually("it is told", path, |pod| {
            let message = pod["status"]["conditions"][0]["message"].as_str();
            message
                .is_some_and(|message| message.starts_with("0/1 nodes are available: 1 too loud."))
        })
        .await;
    // Any change may help whom an extender refused.
    cluster.node("n1", "64").await;
    cluster
        .eventually("it is bound", path, |pod| pod["spec"]["nodeName"] == "n1")
        .await;
    cluster.node("n2", "2").await;
    cluster.pod("second", "1", json!({})).await;
    // The extender's word counts more than that n1 is emptier.
    let path = "/api/v1/namespaces/default/pods/second";
    cluster
        .eventually("it is bound", path, |pod| {
            pod["spec"]["nodeName"].is_string()
        })
        .await;
    assert_eq!(cluster.get(path).await["spec"]["nodeName"], "n2");
    let asked = asked.lock().unwrap();
    let (_, rated) = asked
        .iter()
        .rfind(|(verb, _)| verb == "prioritize")
        .unwrap();
    let mut nodes = names(rated);
    nodes.sort_unstable();
    assert_eq!(nodes, ["n1", "n2"]);
    assert_eq!(rated["Pod"]["metadata"]["name"], "second");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extender_binds_the_pods_that_want_its_resources() {
    let answer: Answer = |_, args| match args["PodName"].as_str() {
        Some("mine") => json!({"Error": "no licence"}),
        _ => json!({"Error": "not asked"}),
    };
    let (cluster, asked) = cluster(answer, |extender| {
        extender.bind = "bind".to_string();
        extender.resources = ["example.com/licence".to_string()].into();
    })
    .await;
    cluster.node("n0", "64").await;
    let status = json!({"status": {"allocatable": {"example.com/licence": "1"}, "capacity": {"example.com/licence": "1"}}});
    cluster
        .server
        .ask("PATCH", "/api/v1/nodes/n0/status", &status.to_string())
        .await
        .ok();
    let wants = json!({"example.com/licence": "1"});
    let container =
        json!({"name": "c", "image": "i", "resources": {"requests": wants, "limits": wants}});
    cluster
        .pod("mine", "1", json!({"containers": [container]}))
        .await;
    // An event would tell just the first reason, and the node's licence may be seen after the pod.
    let mine = "/api/v1/namespaces/default/pods/mine";
    cluster
        .eventually("it is told", mine, |pod| {
            pod["status"]["conditions"][0]["message"] == "no licence"
        })
        .await;
    cluster.pod("other", "1", json!({})).await;
    let path = "/api/v1/namespaces/default/pods/other";
    cluster
        .eventually("it is bound", path, |pod| pod["spec"]["nodeName"] == "n0")
        .await;
    let asked = asked.lock().unwrap();
    assert!(
        asked
            .iter()
            .all(|(_, args)| args["PodName"] == "mine" && args["Node"] == "n0")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extender_says_who_makes_way() {
    let answer: Answer = |_, args| {
        let mut victims = args["NodeNameToMetaVictims"].clone();
        victims.as_object_mut().unwrap().remove("n0");
        json!({"NodeNameToMetaVictims": victims})
    };
    let (cluster, _) = cluster(answer, |extender| {
        extender.preempt = "preempt".to_string();
        extender.knows_nodes = true;
    })
    .await;
    let high = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000});
    cluster
        .create("/apis/scheduling.k8s.io/v1/priorityclasses", high)
        .await;
    for node in ["n0", "n1"] {
        cluster.node(node, "2").await;
        cluster.pod(&format!("on-{node}"), "2", json!({})).await;
        let path = format!("/api/v1/namespaces/default/pods/on-{node}");
        cluster
            .eventually("it runs", &path, |pod| pod["spec"]["nodeName"] == node)
            .await;
    }
    cluster
        .pod("high", "2", json!({"priorityClassName": "high"}))
        .await;
    // Of two victims alike the first would go, were it not for the extender.
    cluster
        .eventually(
            "room is made",
            "/api/v1/namespaces/default/pods/high",
            |pod| pod["status"]["nominatedNodeName"] == "n1",
        )
        .await;
    let kept = cluster.get("/api/v1/namespaces/default/pods/on-n0").await;
    assert!(kept["metadata"]["deletionTimestamp"].is_null());
}
