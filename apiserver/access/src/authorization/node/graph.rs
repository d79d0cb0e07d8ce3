//! What leads to which node: pods to theirs, and to pods whatever they use; volumes to the claims
//! that they are bound to, and secrets to volumes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use api::doc::{Doc, Node};
use apiserver_storage::derived::{Derived, Index};
use apiserver_storage::object::References;
use apiserver_storage::{Object, Objects};

/// The resources that edges come from, and their groups.
pub(super) const SOURCES: [(&str, &str); 3] = [
    ("", "persistentvolumes"),
    ("storage.k8s.io", "volumeattachments"),
    ("resource.k8s.io", "resourceslices"),
];
const MIRROR: &str = "kubernetes.io/config.mirror";
/// On a local-path volume: the node that has its directory.
const LOCAL_PATH_NODE: &str = "trireme.io/local-path-node";

/// What a vertex is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A pod.
    Pod,
    /// A secret.
    Secret,
    /// A config map.
    ConfigMap,
    /// A service account.
    ServiceAccount,
    /// A persistent volume claim.
    Claim,
    /// A persistent volume.
    Volume,
    /// A resource claim.
    ResourceClaim,
    /// An attachment of a volume.
    VolumeAttachment,
    /// A resource slice.
    ResourceSlice,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Vertex {
    kind: Kind,
    namespace: String,
    name: String,
}

impl Vertex {
    fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        Self {
            kind,
            namespace: namespace.to_string(),
            name: name.to_string(),
        }
    }
}

/// Where an edge goes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum End {
    Node(String),
    Vertex(Vertex),
}

/// Edges, from and to.
type Edges = Vec<(Vertex, End)>;

/// The graph. Pods have no edges in it: they are many, and the watch cache has an index of them by node.
#[derive(Default)]
pub struct Graph {
    state: Derived<State>,
}

#[derive(Default)]
struct State {
    /// Edges and how many objects make them.
    edges: HashMap<Vertex, HashMap<End, u32>>,
}

impl Graph {
    /// Whether a chain of references leads from an object to a node.
    pub fn leads_to(
        &self,
        objects: &dyn Objects,
        node: &str,
        kind: Kind,
        namespace: &str,
        name: &str,
    ) -> bool {
        let state = self.state.read(objects);
        let wanted = End::Node(node.to_string());
        let mut seen = HashSet::new();
        let mut todo = vec![Vertex::new(kind, namespace, name)];
        let mut pods: HashMap<String, Vec<Arc<Object>>> = HashMap::new();
        while let Some(vertex) = todo.pop() {
            let pods = pods
                .entry(vertex.namespace.clone())
                .or_insert_with_key(|namespace| objects.pods_on(node, namespace));
            let mut used = pods.iter().flat_map(|pod| pod.references(of_pod));
            if used.any(|(kind, name)| *kind == vertex.kind as u8 && **name == vertex.name) {
                return true;
            }
            let Some(ends) = state.edges.get(&vertex) else {
                continue;
            };
            if ends.contains_key(&wanted) {
                return true;
            }
            let further = ends.keys().filter_map(|end| match end {
                End::Vertex(vertex) => Some(vertex.clone()),
                End::Node(_) => None,
            });
            todo.extend(further.filter(|vertex| seen.insert(vertex.clone())));
        }
        false
    }
}

impl Index for State {
    const SOURCES: &[(&str, &str)] = &SOURCES;
    type Entry = Edges;

    fn entry(resource: &str, object: &Doc) -> Edges {
        let object = object.root();
        let metadata = |key: &str| object.text(&["metadata", key]);
        let kind = match resource {
            "persistentvolumes" => Kind::Volume,
            "volumeattachments" => Kind::VolumeAttachment,
            _ => Kind::ResourceSlice,
        };
        let vertex = Vertex::new(kind, metadata("namespace"), metadata("name"));
        let node = object.text(&["spec", "nodeName"]);
        match kind {
            Kind::Volume => {
                let mut edges = of_volume(&vertex, object);
                edges.extend(local_path_node(object).map(|node| (vertex, node)));
                edges
            }
            _ if node.is_empty() => Vec::new(),
            _ => vec![(vertex, End::Node(node.to_string()))],
        }
    }

    fn insert(&mut self, edges: &Edges) {
        for (from, to) in edges {
            let ends = self.edges.entry(from.clone()).or_default();
            *ends.entry(to.clone()).or_default() += 1;
        }
    }

    fn remove(&mut self, edges: &Edges) {
        for (from, to) in edges {
            let Some(ends) = self.edges.get_mut(from) else {
                continue;
            };
            match ends.get_mut(to) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = ends.remove(to),
            }
            if ends.is_empty() {
                self.edges.remove(from);
            }
        }
    }
}

/// A pod itself, and the objects of its namespace that it uses.
fn of_pod(object: Node<'_>) -> References {
    let pod = object.text(&["metadata", "name"]);
    let mut used = vec![(Kind::Pod as u8, pod.into())];
    // A node must not get at other objects by making up a pod.
    if object.path(&["metadata", "annotations", MIRROR]).is_none() {
        let mut add = |kind: Kind, name: &str| {
            if !name.is_empty() {
                used.push((kind as u8, name.into()));
            }
        };
        add(
            Kind::ServiceAccount,
            object.text(&["spec", "serviceAccountName"]),
        );
        for (path, kind) in USES {
            each(object, path, &mut |node| {
                add(*kind, node.as_str().unwrap_or_default())
            });
        }
        each(object, "spec.volumes", &mut |volume| {
            if volume.get("ephemeral").is_some() {
                add(Kind::Claim, &format!("{pod}-{}", volume.text(&["name"])));
            }
        });
        for claim in resource_claims(object) {
            add(Kind::ResourceClaim, &claim);
        }
    }
    used.into()
}

/// Where pods name what they use.
const USES: &[(&str, Kind)] = &[
    ("spec.imagePullSecrets.name", Kind::Secret),
    ("spec.volumes.azureFile.secretName", Kind::Secret),
    ("spec.volumes.cephfs.secretRef.name", Kind::Secret),
    ("spec.volumes.cinder.secretRef.name", Kind::Secret),
    ("spec.volumes.flexVolume.secretRef.name", Kind::Secret),
    ("spec.volumes.projected.sources.secret.name", Kind::Secret),
    ("spec.volumes.rbd.secretRef.name", Kind::Secret),
    ("spec.volumes.secret.secretName", Kind::Secret),
    ("spec.volumes.scaleIO.secretRef.name", Kind::Secret),
    ("spec.volumes.iscsi.secretRef.name", Kind::Secret),
    ("spec.volumes.storageos.secretRef.name", Kind::Secret),
    ("spec.volumes.csi.nodePublishSecretRef.name", Kind::Secret),
    (
        "spec.volumes.projected.sources.configMap.name",
        Kind::ConfigMap,
    ),
    ("spec.volumes.configMap.name", Kind::ConfigMap),
    ("spec.volumes.persistentVolumeClaim.claimName", Kind::Claim),
    ("spec.containers.envFrom.secretRef.name", Kind::Secret),
    (
        "spec.containers.env.valueFrom.secretKeyRef.name",
        Kind::Secret,
    ),
    ("spec.containers.envFrom.configMapRef.name", Kind::ConfigMap),
    (
        "spec.containers.env.valueFrom.configMapKeyRef.name",
        Kind::ConfigMap,
    ),
    ("spec.initContainers.envFrom.secretRef.name", Kind::Secret),
    (
        "spec.initContainers.env.valueFrom.secretKeyRef.name",
        Kind::Secret,
    ),
    (
        "spec.initContainers.envFrom.configMapRef.name",
        Kind::ConfigMap,
    ),
    (
        "spec.initContainers.env.valueFrom.configMapKeyRef.name",
        Kind::ConfigMap,
    ),
    (
        "spec.ephemeralContainers.envFrom.secretRef.name",
        Kind::Secret,
    ),
    (
        "spec.ephemeralContainers.env.valueFrom.secretKeyRef.name",
        Kind::Secret,
    ),
    (
        "spec.ephemeralContainers.envFrom.configMapRef.name",
        Kind::ConfigMap,
    ),
    (
        "spec.ephemeralContainers.env.valueFrom.configMapKeyRef.name",
        Kind::ConfigMap,
    ),
    (
        "status.extendedResourceClaimStatus.resourceClaimName",
        Kind::ResourceClaim,
    ),
];

/// Whether a pod's spec names an object of a kind.
pub(crate) fn names_any(pod: Node<'_>, kind: Kind) -> bool {
    let mut found = false;
    for (path, _) in USES.iter().filter(|(_, known)| *known == kind) {
        each(pod, path, &mut |name| {
            found |= name.as_str().is_some_and(|name| !name.is_empty())
        });
    }
    found
}

/// Calls with every value at a path of keys; lists on the way are entered.
fn each<'d>(node: Node<'d>, path: &str, call: &mut dyn FnMut(Node<'d>)) {
    if node.kind() == api::doc::Kind::List {
        node.children().for_each(|item| each(item, path, call));
    } else if path.is_empty() {
        call(node);
    } else {
        let (key, rest) = path.split_once('.').unwrap_or((path, ""));
        if let Some(child) = node.get(key) {
            each(child, rest, call);
        }
    }
}

/// The resource claims of a pod: named by it, or made for it from a template.
fn resource_claims(pod: Node<'_>) -> Vec<String> {
    let list = |path: &[&str]| pod.path(path).into_iter().flat_map(Node::children);
    let made = |name: &str| {
        let mut statuses = list(&["status", "resourceClaimStatuses"]);
        let status = statuses.find(|status| status.text(&["name"]) == name)?;
        Some(status.text(&["resourceClaimName"]).to_string())
    };
    let claims = list(&["spec", "resourceClaims"]);
    claims
        .filter_map(|claim| match claim.text(&["resourceClaimName"]) {
            "" => made(claim.text(&["name"])),
            name => Some(name.to_string()),
        })
        .collect()
}

/// Where volumes name secrets that nodes need, and whether such a secret is in the claim's namespace
/// if none is named.
const VOLUME_SECRETS: &[(&str, &str, bool)] = &[
    ("cephfs", "secretRef", true),
    ("cinder", "secretRef", false),
    ("flexVolume", "secretRef", true),
    ("rbd", "secretRef", true),
    ("scaleIO", "secretRef", true),
    ("iscsi", "secretRef", true),
    ("storageos", "secretRef", false),
    ("csi", "nodePublishSecretRef", false),
    ("csi", "nodeStageSecretRef", false),
    ("csi", "nodeExpandSecretRef", false),
];

/// A node reads a local-path volume before it removes the directory, when no pod leads to it any more. These two
/// sources name no Secrets, so the edge grants nothing else.
fn local_path_node(volume: Node<'_>) -> Option<End> {
    let node = volume.text(&["metadata", "annotations", LOCAL_PATH_NODE]);
    let has = |source| !volume.text(&["spec", source, "path"]).is_empty();
    (!node.is_empty() && (has("local") || has("hostPath"))).then(|| End::Node(node.to_string()))
}

fn of_volume(volume: &Vertex, object: Node<'_>) -> Vec<(Vertex, End)> {
    let Some(claim) = object
        .path(&["spec", "claimRef"])
        .filter(|claim| !claim.is_null())
    else {
        return Vec::new();
    };
    let claims = claim.text(&["namespace"]);
    let claim = Vertex::new(Kind::Claim, claims, claim.text(&["name"]));
    let mut edges = vec![(volume.clone(), End::Vertex(claim))];
    let mut add = |namespace: &str, name: &str| {
        if !name.is_empty() {
            let secret = Vertex::new(Kind::Secret, namespace, name);
            edges.push((secret, End::Vertex(volume.clone())));
        }
    };
    let or_claims = |namespace: &'_ str| match namespace {
        "" => claims.to_string(),
        namespace => namespace.to_string(),
    };
    let azure = |key: &str| object.text(&["spec", "azureFile", key]);
    add(&or_claims(azure("secretNamespace")), azure("secretName"));
    for (source, key, falls_back) in VOLUME_SECRETS {
        let of = |what: &str| object.text(&["spec", source, key, what]);
        let namespace = match falls_back {
            true => or_claims(of("namespace")),
            false => of("namespace").to_string(),
        };
        add(&namespace, of("name"));
    }
    edges
}
