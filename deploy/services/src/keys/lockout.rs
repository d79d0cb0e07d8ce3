//! Finds the nodes, tokens and clients that still depend on the previous authorities.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use client::dynamic::{condition, is_terminating, text};
use controllers::manifests::ingress;
use deploy::join::objects::JOIN_SECRET_LABEL;
use deploy::keys::authorities::API_CERTIFICATE;
use deploy::keys::keyring::Material;
use deploy::keys::ring::Ring;
use deploy::keys::{AUTHORITIES, GENERATION_ANNOTATION, TRUST_ANNOTATION};
use deploy::master::KUBELET_CLIENT;
use kube::Client;
use serde_json::Value;

use super::board::Board;
use super::tokens;
use crate::objects::{created, get, list, name};

/// A client that was seen within this time is taken to still use its previous credentials.
const RECENT_SECONDS: i64 = 300;
/// The names that a line about many objects shows.
const EXAMPLES: usize = 5;

/// The effects of retiring the previous authorities now.
#[derive(Debug, Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Lockouts {
    /// Known to lose access.
    pub locked_out: Vec<String>,
    /// May lose access; they do not prevent the retirement.
    pub notes: Vec<String>,
}

/// Checks the cluster against the active authorities. `now` is in Unix seconds.
pub async fn find(
    api: &Client,
    board: &Board,
    ring: &Ring,
    active: &Material,
    now: i64,
) -> Result<Lockouts> {
    let generation = active.id().to_string();
    let mut locked_out = list(api, "/api/v1/nodes", "", |node| of_node(node, &generation)).await?;
    let witness = |name| format!("witness {name}: remove it, and join it again afterwards");
    locked_out.extend(board.witnesses.iter().map(|one| witness(&one.name)));
    for secret in tokens::previous_in_secrets(api, active).await? {
        let secret = name(&secret);
        locked_out.push(format!(
            "copies of the token in Secret {secret}: recreate the Secret and hand out its new token"
        ));
    }
    let signer = active.part(API_CERTIFICATE).unwrap_or_default().trim_end();
    // Their ConfigMaps are no longer updated, and a finalizer can keep them for ever.
    let phase = "status.phase=Terminating";
    let terminating = list(api, "/api/v1/namespaces", phase, |one| Some(name(one))).await?;
    let terminating = BTreeSet::from_iter(terminating);
    let lacks_signer = |map: &Value| {
        if terminating.contains(map["metadata"]["namespace"].as_str()?) {
            return None;
        }
        let has_it = map["data"]["ca.crt"]
            .as_str()
            .is_some_and(|bundle| bundle.contains(signer));
        (!has_it).then(|| format!("pods that use ConfigMap {}: it lacks the new CA", name(map)))
    };
    locked_out.extend(
        list(
            api,
            "/api/v1/configmaps",
            "metadata.name=kube-root-ca.crt",
            lacks_signer,
        )
        .await?,
    );
    let map = get(api, ingress::BUNDLE).await?;
    let bundle = map["data"]["ca.crt"].as_str().unwrap_or_default();
    let is_older = |pod: &Value| created(pod) <= ring.since && !ingress::has_bundle(pod, bundle);
    locked_out.extend(stale_ingress_pods(api, is_older).await?);

    let mut notes = Vec::new();
    for (client, at) in clients(board) {
        let age = (now - at).max(0);
        let line = format!(
            "{}: previous credentials used {} ago",
            client.escape_debug(),
            ago(age)
        );
        if age < RECENT_SECONDS {
            &mut locked_out
        } else {
            &mut notes
        }
        .push(line);
    }
    let if_older = |pod: &Value| is_older(pod).then(|| name(pod));
    let pods = list(api, "/api/v1/pods", "status.phase=Running", if_older).await?;
    notes.extend(some(
        &pods,
        "pods from before the rotation, which need a restart if they call the API and read ca.crt only once",
    ));
    let (mut tokens, mut secrets) = (Vec::new(), Vec::new());
    for token in tokens::bootstrap_tokens(api).await? {
        match token["metadata"]["labels"][JOIN_SECRET_LABEL].is_null() {
            true => tokens.push(name(&token)),
            false => secrets.push(name(&token)),
        }
    }
    notes.extend(some(&tokens, "bootstrap tokens that will be deleted"));
    notes.extend(some(&secrets, "join secrets that will be revoked, until `trireme token create --secret-file` registers them again"));
    notes.push(
        "kubeconfigs and store certificates that were copied before the rotation will stop working"
            .into(),
    );
    Ok(Lockouts { locked_out, notes })
}

/// The Secrets, each `NAMESPACE/NAME`, whose token the retirement has invalidated but not replaced.
pub async fn stale_secrets(api: &Client, active: &Material) -> Result<Vec<String>> {
    let secrets = tokens::previous_in_secrets(api, active).await?;
    Ok(secrets.iter().map(name).collect())
}

/// A node that may still accept retired certificates at its kubelet API.
#[derive(Debug, PartialEq)]
pub struct Laggard {
    /// The name of its Node.
    pub name: String,
    /// Whether it is ready and has followed the rotation, so that it will follow the retirement soon.
    pub is_following: bool,
}

/// The nodes that have not confirmed a retirement, after which `generation` is the only one.
pub async fn laggards(api: &Client, generation: &str) -> Result<Vec<Laggard>> {
    // The authorities were never rotated.
    if get(api, AUTHORITIES).await?.is_null() {
        return Ok(Vec::new());
    }
    Ok(list(api, "/api/v1/nodes", "", |node| laggard(node, generation)).await?)
}

fn laggard(node: &Value, generation: &str) -> Option<Laggard> {
    let annotation = |key: &str| node["metadata"]["annotations"][key].as_str();
    let has_rotated = annotation(GENERATION_ANNOTATION) == Some(generation);
    let trusted = annotation(TRUST_ANNOTATION);
    // The operator confirms a stock kubelet's generation.
    let version = text(&node["status"]["nodeInfo"]["kubeletVersion"]);
    let is_stock = trusted.is_none() && client::release::of_kubelet(version).is_none();
    if has_rotated && (is_stock || trusted == Some("1")) {
        return None;
    }
    let is_ready = condition(&node["status"], "Ready").is_some();
    Some(Laggard {
        name: name(node),
        is_following: has_rotated && trusted.is_some() && is_ready,
    })
}

/// The pods of the built-in Traefik that the rollout has not replaced. They would stay ready, with stale routes.
async fn stale_ingress_pods(
    api: &Client,
    is_older: impl Fn(&Value) -> bool,
) -> Result<Vec<String>> {
    let stale = |pod: &Value| {
        (is_older(pod) && !is_terminating(pod)).then(|| {
            format!(
                "pod {}: it lacks the new CA: wait for the rollout of Traefik, or delete it",
                name(pod)
            )
        })
    };
    let pods = get(
        api,
        &format!("{}&fieldSelector=status.phase=Running", ingress::PODS),
    )
    .await?;
    let pods = pods["items"].as_array().into_iter().flatten();
    Ok(pods.filter_map(stale).collect())
}

/// Why a Node would be locked out, if it would.
fn of_node(node: &Value, generation: &str) -> Option<String> {
    let annotation = |key: &str| node["metadata"]["annotations"][key].as_str();
    let is_verified = annotation("trireme.io/verified-serving-certificate") == Some("true");
    let lacks = if annotation(GENERATION_ANNOTATION) != Some(generation) {
        "CA and client certificate"
    } else if is_verified && annotation("trireme.io/serving-key-generation") != Some(generation) {
        "serving certificate"
    } else {
        return None;
    };
    Some(format!(
        "node {}: it has not confirmed its new {lacks}",
        name(node)
    ))
}

/// When any master last saw each client with previous credentials.
fn clients(board: &Board) -> BTreeMap<&str, i64> {
    let mut latest = BTreeMap::new();
    for (client, at) in board.reported().flat_map(|(_, report)| &report.clients) {
        let known = latest.entry(client.as_str()).or_insert(*at);
        *known = (*at).max(*known);
    }
    // The masters' own, for relays. The retirement reissues it before it ends any trust.
    latest.remove(format!("certificate of {KUBELET_CLIENT}").as_str());
    latest
}

/// A line with the number of names and the first few; `None` if there are none.
pub fn some(names: &[String], text: &str) -> Option<String> {
    let shown = names
        .iter()
        .take(EXAMPLES)
        .cloned()
        .collect::<Vec<_>>()
        .join(", ");
    let more = if names.len() > EXAMPLES { ", ..." } else { "" };
    (!names.is_empty()).then(|| format!("{text}: {} ({shown}{more})", names.len()))
}

fn ago(seconds: i64) -> String {
    match seconds {
        ..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        _ => format!("{}h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_lags_until_it_trusts_one_authority_of_the_new_generation() {
        for (generation, trusted, ready, is_following) in [
            ("2", Some("1"), "True", None),
            ("2", None, "True", Some(false)),
            ("2", Some("2"), "True", Some(true)),
            ("2", Some("2"), "Unknown", Some(false)),
            ("1", Some("1"), "True", Some(false)),
        ] {
            let annotations = json!({GENERATION_ANNOTATION: generation, TRUST_ANNOTATION: trusted});
            let info = json!({"kubeletVersion": "v1.37.0+trireme-0.3.0"});
            let status =
                json!({"conditions": [{"type": "Ready", "status": ready}], "nodeInfo": info});
            let node = json!({"metadata": {"annotations": annotations}, "status": status});
            assert_eq!(
                laggard(&node, "2").map(|one| one.is_following),
                is_following,
                "{node}"
            );
        }
        let stock = json!({"metadata": {"annotations": {GENERATION_ANNOTATION: "2"}}});
        assert_eq!(laggard(&stock, "2"), None);
    }

    #[test]
    fn a_node_needs_its_client_certificate_and_any_verified_serving_certificate() {
        let lacks = |annotations: Value| {
            of_node(
                &json!({"metadata": {"name": "n", "annotations": annotations}}),
                "2",
            )
        };
        assert!(lacks(Value::Null).unwrap().ends_with("client certificate"));
        assert!(lacks(json!({GENERATION_ANNOTATION: "1"})).is_some());
        assert_eq!(lacks(json!({GENERATION_ANNOTATION: "2"})), None);
        let mut real =
            json!({GENERATION_ANNOTATION: "2", "trireme.io/verified-serving-certificate": "true"});
        assert!(
            lacks(real.clone())
                .unwrap()
                .ends_with("serving certificate")
        );
        real["trireme.io/serving-key-generation"] = "2".into();
        assert_eq!(lacks(real), None);
    }
}
