//! `trireme volume`: lists and erases the directories that nodes keep of deleted local-path volumes.
//!
//! A node erases only on the word of a released PersistentVolume, so `erase` creates one for the directory. Its
//! creation fails if a restore has brought the volume back.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::local_path::{
    ERASE, KEPT, KeptList, NODE, PROVISIONED_BY, PROVISIONER, REQUEST_PREFIX, ROOT, is_volume_name,
};
use client::{View, errors};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::Api;
use kube::api::{ListParams, PostParams};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::base::access::{self, Cluster};
use crate::base::output::{confirm, printable, say, table};
use crate::cli::{VolumeArguments, VolumeCommand};

/// For the list of nodes, and for each volume.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PAGE: u32 = 500;

/// By the name of the node.
type Lists = BTreeMap<String, KeptList>;

/// Runs the command.
pub(crate) async fn run(arguments: VolumeArguments) -> Result<()> {
    let paths = access::kubeconfig(arguments.kubeconfig.as_deref())?;
    let cluster = Cluster::open(&paths, arguments.context.as_deref()).await?;
    let client = cluster.client()?;
    let lists = timeout(TIMEOUT, kept_lists(&client)).await;
    let lists = lists.context("the API does not respond")??;
    let VolumeCommand::Erase { names, node, yes } = arguments.action else {
        say(&describe(&lists));
        return Ok(());
    };
    let mut targets = BTreeMap::new();
    for name in &names {
        targets.insert(name, find_node(&lists, name, node.as_deref())?);
    }
    for (name, node) in &targets {
        let claim = lists[*node].volumes.get(*name);
        let claim = claim.map_or("unknown", |volume| volume.claim.as_str());
        say(&printable(&format!(
            "This will ERASE {name} (claim {claim}) on node {node}."
        )));
    }
    if !yes {
        confirm("erase")?;
    }
    // All are ordered first, so that a node that is off holds up no other.
    for (name, node) in &targets {
        let ordered = timeout(TIMEOUT, order(&client, name, node)).await;
        ordered.with_context(|| format!("{name} is still being deleted: run this again"))??;
    }
    for (name, node) in &targets {
        let erased = timeout(TIMEOUT, wait_until_erased(&client, name, node)).await;
        erased.with_context(|| {
            format!(
                "node {node} has not erased {name} yet, and will when it can: see `kubectl describe pv {name}`"
            )
        })??;
        say(&format!("erased {name}"));
    }
    Ok(())
}

async fn kept_lists(client: &kube::Client) -> Result<Lists> {
    let nodes = Api::<Node>::all(client.clone());
    let (mut lists, mut params) = (Lists::new(), ListParams::default().limit(PAGE));
    loop {
        let page = nodes.list(&params).await;
        let page = page.context("cannot list the nodes")?;
        for node in &page.items {
            let list = KeptList::parse(node.annotation(KEPT)).filter(|list| !list.is_empty());
            lists.extend(list.map(|list| (node.name().to_string(), list)));
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(lists);
        }
    }
}

fn describe(lists: &Lists) -> String {
    if lists.is_empty() {
        return "no node keeps a deleted volume".into();
    }
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for (node, list) in lists {
        for (name, volume) in &list.volumes {
            let cells = [name, &volume.claim, node, &volume.deleted];
            rows.push(cells.map(|cell| printable(cell)).to_vec());
        }
        if list.unlisted > 0 {
            let count = list.unlisted;
            notes += &format!("\nNode {node} keeps {count} older volumes too, in {ROOT}.");
        }
    }
    table(&["VOLUME", "CLAIM", "NODE", "DELETED"], &rows) + &notes
}

/// A node can list any name, so two that list the same one leave the choice to the user.
fn find_node<'a>(lists: &'a Lists, name: &str, chosen: Option<&str>) -> Result<&'a str> {
    let holders = lists.iter().filter(|(node, list)| match chosen {
        Some(chosen) => *node == chosen && (list.unlisted > 0 || list.volumes.contains_key(name)),
        None => list.volumes.contains_key(name),
    });
    match Vec::from_iter(holders.map(|(node, _)| node.as_str()))[..] {
        [node] if is_volume_name(name) => Ok(node),
        [_, _, ..] => bail!("several nodes list {name:?}: choose one with --node"),
        _ => bail!("{name:?} is not a kept volume: see `trireme volume list`. Nothing was erased"),
    }
}

async fn order(client: &kube::Client, name: &str, node: &str) -> Result<()> {
    let volumes = Api::<PersistentVolume>::all(client.clone());
    let nodes = Api::<Node>::all(client.clone());
    loop {
        if let Some(volume) = volumes.get_opt(name).await? {
            if volume.annotation(ERASE).is_some() {
                return Ok(());
            }
            ensure!(
                volume.is_deleted(),
                "{name} has a PersistentVolume, so it is not erased"
            );
        } else {
            // The node's answer to the deletion would pass for one to this order.
            let request = format!("{REQUEST_PREFIX}{name}");
            if nodes.get(node).await?.annotation(&request).is_none() {
                let volume = released_volume(name, node)?;
                match volumes.create(&PostParams::default(), &volume).await {
                    Ok(_) => return Ok(()),
                    Err(error) if errors::is_already_exists(&error) => {}
                    Err(error) => return Err(error).context(format!("cannot erase {name}")),
                }
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// No claim has the UID in its reference, so the binder releases it.
fn released_volume(name: &str, node: &str) -> Result<PersistentVolume> {
    Ok(serde_json::from_value(json!({
        "metadata": {
            "name": name,
            "annotations": {PROVISIONED_BY: PROVISIONER, NODE: node, ERASE: "true"},
            "finalizers": [PROVISIONER],
        },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1"},
            "claimRef": {"namespace": "kube-system", "name": "trireme-volume-erase", "uid": "none"},
            "hostPath": {"path": format!("{ROOT}/{name}"), "type": "Directory"},
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": "local-path",
        },
    }))?)
}

async fn wait_until_erased(client: &kube::Client, name: &str, node: &str) -> Result<()> {
    let volumes = Api::<PersistentVolume>::all(client.clone());
    while volumes.get_opt(name).await?.is_some() {
        sleep(POLL_INTERVAL).await;
    }
    // The volume also goes with its Node.
    let found = Api::<Node>::all(client.clone()).get_opt(node).await?;
    let list = found.and_then(|found| KeptList::parse(found.annotation(KEPT)));
    ensure!(
        list.is_some_and(|list| !list.volumes.contains_key(name)),
        "node {node} has not confirmed that {name} is erased"
    );
    Ok(())
}
