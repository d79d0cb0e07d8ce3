//! Pulls with a shell script as the credential provider.

use std::fs;

use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::Api;
use node_base::config::{Config, CredentialProviderPaths};
use serde_json::Value;

use super::*;

/// Records the request, and defines `login PASSWORD`.
const PRELUDE: &str = r#"
cd "$DIRECTORY" && read -r request && echo "$request" >>requests
login() {
    echo '{"apiVersion": "credentialprovider.kubelet.k8s.io/v1", "kind": "CredentialProviderResponse",
        "cacheKeyType": "Registry", "auth": {"*.example": {"username": "alice", "password": "'"$1"'"}}}'
}
. ./script
"#;
const RETURN_TOKEN: &str = r#"login "$(echo "$request" | sed 's/.*Token":"\([^"]*\).*/\1/')""#;

/// With a cache type, the provider gets tokens and requires the annotation `role`.
async fn start(script: &str, cache_type: Option<&str>) -> Fixture {
    let mut fixture = Fixture::start().await;
    let attributes = cache_type.map(|cache_type| {
        json!({
            "serviceAccountTokenAudience": "registry", "cacheType": cache_type,
            "requireServiceAccount": true, "requiredServiceAccountAnnotationKeys": ["role"],
        })
    });
    let file = json!({
        "apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig",
        "providers": [{
            "name": "sh", "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            "matchImages": ["private.*"], "defaultCacheDuration": "1h", "tokenAttributes": attributes,
            "args": ["-c", PRELUDE], "env": [{ "name": "DIRECTORY", "value": fixture.path("") }],
        }],
    });
    let (config, mut settings) = (fixture.path("providers.json"), Config::new("node"));
    fs::write(&config, file.to_string()).unwrap();
    fs::write(fixture.path("script"), script).unwrap();
    settings.credential_providers = Some(CredentialProviderPaths {
        config,
        bin_dir: "/bin".into(),
    });
    let providers = CredentialProviders::load(&settings).unwrap();
    fixture.images.state = State::new(&fixture.node.ctx, Vec::new(), providers);
    fixture
}

/// Creates an object in the namespace `web`.
macro_rules! create {
    ($fixture:expr, $kind:ty, $object:tt) => {
        Api::<$kind>::namespaced($fixture.node.admin.clone(), "web")
            .create(&Default::default(), &from_value(json!($object)).unwrap())
            .await
            .unwrap()
    };
}

impl Fixture {
    fn path(&self, name: &str) -> PathBuf {
        self.node.ctx.config.root_dir.join(name)
    }

    fn lines(&self, file: &str) -> Vec<String> {
        let text = fs::read_to_string(self.path(file)).unwrap_or_default();
        text.lines().map(String::from).collect()
    }

    async fn add_account(&self, name: &str, annotations: Value) {
        create!(self, ServiceAccount, { "metadata": { "name": name, "annotations": annotations } });
    }

    async fn add_pod(&self, account: &str) -> Pod {
        let containers = [json!({ "name": "app", "image": PRIVATE })];
        let spec =
            json!({ "nodeName": "node", "serviceAccountName": account, "containers": containers });
        create!(self, Pod, { "metadata": { "generateName": "app-" }, "spec": spec })
    }

    async fn allow_audience(&self) {
        let verbs = ["request-serviceaccounts-token-audience"];
        let rules = [json!({ "verbs": verbs, "apiGroups": [""], "resources": ["registry"] })];
        create!(self, Role, { "metadata": { "name": "pull" }, "rules": rules });
        create!(self, RoleBinding, {
            "metadata": { "name": "pull" },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "pull" },
            "subjects": [{ "kind": "Group", "name": "system:nodes" }],
        });
    }

    /// Ensures the private image for a new pod of an account.
    async fn run_as(&self, account: &str, policy: &str) -> Result<(), ImageError> {
        self.ensure_for(&self.add_pod(account).await, PRIVATE, policy, &[])
            .await
    }
}

#[tokio::test]
async fn one_run_serves_a_registry_after_the_pull_secrets() {
    let fixture = start("login s3cret", None).await;
    let replicas = (0..3).map(|_| fixture.ensure("a", PRIVATE, "IfNotPresent", &["bob"]));
    assert!(join_all(replicas).await.iter().all(Result::is_ok));
    assert_eq!(
        fixture.pulls(),
        ["bob", "alice"].map(|user| format!("{user}@{PRIVATE}"))
    );
    fixture.ensure("b", PRIVATE, "Never", &[]).await.unwrap();
    for image in ["private.example/other", "public.example/app"] {
        fixture.ensure("b", image, "Always", &[]).await.unwrap();
    }
    assert_eq!(fixture.pulls()[3], "@public.example/app:latest");
    let request: Value = fixture.lines("requests").concat().parse().unwrap();
    let version = "credentialprovider.kubelet.k8s.io/v1";
    assert_eq!(
        request,
        json!({ "apiVersion": version, "kind": "CredentialProviderRequest", "image": "private.example/app" })
    );
}

#[tokio::test]
async fn failures_are_reported_without_the_providers_output() {
    let fixture = start("", None).await;
    for (script, want) in [
        ("echo s3cret >&2; login s3cret; exit 3", "exit status: 3"),
        ("echo s3cret", "its output is not JSON"),
        ("yes s3cret", "its output exceeds"),
        ("login x | sed s/Registry/s3cret/", "its response lacks"),
        ("login x | sed s/v1/s3cret/", "its response is not a"),
        ("login s3cret | sed s/example/test/", "it returned no login"),
    ] {
        fs::write(fixture.path("script"), script).unwrap();
        let message = fixture
            .ensure("a", PRIVATE, "Always", &[])
            .await
            .unwrap_err()
            .message;
        let want = format!("access denied; credential provider sh: {want}");
        assert!(
            message.starts_with(&want) && !message.contains("s3cret"),
            "{message}"
        );
        fixture.images.forget("a");
        fixture
            .ensure("b", PRIVATE, "Always", &["alice"])
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_hung_provider_blocks_no_other_pull_and_is_killed_with_its_children() {
    let fixture = start("sleep 600 & echo $! >>children", None).await;
    let images =
        Vec::from_iter((0..2 * DEFAULT_PULL_SLOTS).map(|index| format!("private.example/{index}")));
    let hung = join_all(
        images
            .iter()
            .map(|image| fixture.ensure("a", image, "Always", &[])),
    );
    let other = async {
        eventually("eight runs", || async {
            (fixture.lines("children").len() == 8).then_some(())
        })
        .await;
        fixture.ensure("b", "nginx", "Always", &[]).await.unwrap();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(61)).await;
        tokio::time::resume();
    };
    for result in tokio::join!(hung, other).0 {
        assert!(
            result
                .unwrap_err()
                .message
                .ends_with("no response within 60 s")
        );
    }
    for pid in fixture.lines("children") {
        let is_gone = || {
            fs::read(format!("/proc/{pid}/cmdline"))
                .unwrap_or_default()
                .is_empty()
        };
        eventually("the child's end", || async { is_gone().then_some(()) }).await;
    }
}

#[tokio::test]
async fn credentials_and_images_of_a_service_account_stay_with_it() {
    let fixture = start(RETURN_TOKEN, Some("ServiceAccount")).await;
    for name in ["first", "second"] {
        fixture
            .add_account(name, json!({ "role": "reader", "other": "x" }))
            .await;
    }
    fixture.add_account("plain", json!({})).await;
    let fails = async |account: &str, want: &str| {
        let error = fixture.run_as(account, "IfNotPresent").await.unwrap_err();
        assert!(error.message.contains(want), "{error}");
    };
    fails(
        "first",
        "not authorized to request tokens for this audience",
    )
    .await;
    fixture.allow_audience().await;
    fails("first", "needs cacheType Token").await;
    let request: Value = fixture.lines("requests")[0].parse().unwrap();
    assert_eq!(
        request["serviceAccountAnnotations"],
        json!({ "role": "reader" })
    );

    fs::write(fixture.path("script"), "login s3cret").unwrap();
    fixture.run_as("first", "Always").await.unwrap();
    fs::write(fixture.path("script"), "exit 1").unwrap();
    fixture.run_as("first", "Always").await.unwrap();
    fails("second", "exit status: 1").await;
    fails("plain", "lacks the annotation role").await;
    let error = fixture
        .ensure("static", PRIVATE, "IfNotPresent", &[])
        .await
        .unwrap_err();
    assert!(error.message.ends_with("has no service account"), "{error}");

    let restarted = Fixture::with(fixture.node, fixture.store);
    restarted.run_as("first", "Never").await.unwrap();
    assert_eq!(
        restarted
            .run_as("second", "Never")
            .await
            .unwrap_err()
            .reason,
        "ErrImageNeverPull"
    );
}

#[tokio::test]
async fn the_cache_type_token_runs_the_provider_once_per_pod() {
    let fixture = start(RETURN_TOKEN, Some("Token")).await;
    fixture
        .add_account("first", json!({ "role": "reader" }))
        .await;
    fixture.allow_audience().await;
    let pods = [
        fixture.add_pod("first").await,
        fixture.add_pod("first").await,
    ];
    for pod in pods.iter().chain(&pods) {
        fixture
            .ensure_for(pod, PRIVATE, "Always", &[])
            .await
            .unwrap();
    }
    assert_eq!(fixture.lines("requests").len(), 2);
}
