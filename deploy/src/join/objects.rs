//! The objects of a cluster by which machines join: who may ask what with a bootstrap token, the
//! ConfigMap that tokens sign, the tokens themselves, and what masters hand each other. Names and
//! rules are kubeadm's, so that machines that it sets up join as well.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::bootstrap_token::{
    CLUSTER_INFO, CLUSTER_INFO_NAMESPACE, KUBECONFIG_KEY, SECRET_NAMESPACE, SECRET_TYPE, Token,
};
use serde_json::{Value, json};

/// The group of those who join by a token.
pub const JOINERS: &str = "system:bootstrappers:kubeadm:default-node-token";
/// The additional group of a join secret that admits masters.
pub const JOINING_MASTERS: &str = "system:bootstrappers:trireme:masters";
/// Marks the token of a join secret.
pub const JOIN_SECRET_LABEL: &str = "trireme.io/join-secret";

/// The prefix of the Secrets with sealed bundles.
const BUNDLE_SECRET: &str = "trireme-certs";
/// Its key.
pub const BUNDLE_KEY: &str = "bundle";

/// An object, and where it is.
#[derive(Debug, Clone, PartialEq)]
pub struct Object {
    /// The path of its collection.
    pub collection: String,
    /// The object.
    pub object: Value,
}

const GET_NODES: &str = "kubeadm:get-nodes";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

impl Object {
    fn new(collection: impl Into<String>, object: Value) -> Object {
        Object {
            collection: collection.into(),
            object,
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap_or_default()
    }
}

/// What every cluster needs so that machines can join; the kubeconfig names the cluster and nobody.
pub fn of_cluster(kubeconfig: &str) -> Vec<Object> {
    let core = |namespace: &str, kind: &str| format!("/api/v1/namespaces/{namespace}/{kind}");
    let info = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": CLUSTER_INFO, "namespace": CLUSTER_INFO_NAMESPACE},
        "data": {KUBECONFIG_KEY: kubeconfig},
    });
    let get_nodes = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": {"name": GET_NODES},
        "rules": [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}],
    });
    let mut all = vec![
        Object::new(core(CLUSTER_INFO_NAMESPACE, "configmaps"), info),
        // kubeadm checks whether its name is taken.
        Object::new(format!("{RBAC}/clusterroles"), get_nodes),
        binding(GET_NODES, GET_NODES, JOINERS),
        binding(
            "kubeadm:kubelet-bootstrap",
            "system:node-bootstrapper",
            JOINERS,
        ),
        binding(
            "kubeadm:node-autoapprove-bootstrap",
            "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
            JOINERS,
        ),
        of_renewals(),
    ];
    // Everyone may read what is signed: nobody has credentials before.
    all.extend(reader(
        CLUSTER_INFO_NAMESPACE,
        "kubeadm:bootstrap-signer-clusterinfo",
        "configmaps",
        CLUSTER_INFO,
        &json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "system:anonymous"}),
    ));
    all
}

/// The binding by which a node's request for its own next certificate is approved.
pub fn of_renewals() -> Object {
    binding(
        "kubeadm:node-autoapprove-certificate-rotation",
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        "system:nodes",
    )
}

/// The role that lets joining masters request the bundle at `path`.
pub fn of_joining_masters(path: &str) -> [Object; 2] {
    const NAME: &str = "trireme:join-master";
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": {"name": NAME},
        "rules": [{"nonResourceURLs": [path], "verbs": ["post"]}],
    });
    [
        Object::new(format!("{RBAC}/clusterroles"), role),
        binding(NAME, NAME, JOINING_MASTERS),
    ]
}

/// The API path of `cluster-info`.
pub fn cluster_info_path() -> String {
    format!("/api/v1/namespaces/{CLUSTER_INFO_NAMESPACE}/configmaps/{CLUSTER_INFO}")
}

fn binding(name: &str, role: &str, group: &str) -> Object {
    let object = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": group}],
    });
    Object::new(format!("{RBAC}/clusterrolebindings"), object)
}

/// A role that reads one object, and who has it.
fn reader(namespace: &str, name: &str, resource: &str, object: &str, who: &Value) -> [Object; 2] {
    let at = |kind: &str| format!("{RBAC}/namespaces/{namespace}/{kind}");
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "Role",
        "metadata": {"name": name, "namespace": namespace},
        "rules": [{"apiGroups": [""], "resources": [resource], "resourceNames": [object], "verbs": ["get"]}],
    });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "RoleBinding",
        "metadata": {"name": name, "namespace": namespace},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name},
        "subjects": [who],
    });
    [
        Object::new(at("roles"), role),
        Object::new(at("rolebindings"), binding),
    ]
}

/// A token: what it is for, and until when, as RFC 3339; for ever if that is empty.
pub fn token(token: &Token, description: &str, expiration: &str) -> Object {
    let object = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": token.secret_name(), "namespace": SECRET_NAMESPACE},
        "type": SECRET_TYPE,
        "stringData": {
            "token-id": token.id,
            "token-secret": token.secret,
            "description": description,
            "expiration": expiration,
            "auth-extra-groups": JOINERS,
            "usage-bootstrap-authentication": "true",
            "usage-bootstrap-signing": "true",
        },
    });
    Object::new(
        format!("/api/v1/namespaces/{SECRET_NAMESPACE}/secrets"),
        object,
    )
}

/// The [`token`] of a join secret. Its description begins with the [`purpose`].
pub fn secret_token(
    derived: &Token,
    for_masters: bool,
    description: &str,
    expiration: &str,
) -> Object {
    let description = match description {
        "" => purpose(for_masters).to_string(),
        text => format!("{}: {text}", purpose(for_masters)),
    };
    let mut secret = token(derived, &description, expiration);
    secret.object["metadata"]["labels"] = json!({JOIN_SECRET_LABEL: "true"});
    if for_masters {
        secret.object["stringData"]["auth-extra-groups"] =
            format!("{JOINERS},{JOINING_MASTERS}").into();
    }
    secret
}

/// What a join secret is called in messages.
pub fn purpose(for_masters: bool) -> &'static str {
    match for_masters {
        true => "join secret for masters and nodes",
        false => "join secret for nodes only",
    }
}

/// The name of the Secret with a token's bundle.
pub fn bundle_name(token: &Token) -> String {
    format!("{BUNDLE_SECRET}-{}", token.id)
}

/// A token's sealed bundle, and the role that lets only this token read it. The token's Secret, which has this UID,
/// owns them, so they are deleted with it.
pub fn bundle(sealed: &[u8], token: &Token, owner_uid: &str) -> Vec<Object> {
    let name = bundle_name(token);
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "namespace": SECRET_NAMESPACE},
        "data": {BUNDLE_KEY: STANDARD.encode(sealed)},
    });
    let secrets = format!("/api/v1/namespaces/{SECRET_NAMESPACE}/secrets");
    let user = api::user_name::of_bootstrap_token(&token.id);
    let user = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user});
    let mut all = vec![Object::new(secrets, secret)];
    all.extend(reader(SECRET_NAMESPACE, &name, "secrets", &name, &user));
    for one in &mut all {
        one.object["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "v1", "kind": "Secret", "name": token.secret_name(), "uid": owner_uid,
            "controller": true, "blockOwnerDeletion": true,
        }]);
    }
    all
}
