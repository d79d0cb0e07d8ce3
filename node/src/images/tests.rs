//! Pull policies, credentials and garbage collection against a runtime in memory.

mod credential_providers;
mod needs_containerd;
mod store;

use apiserver::testing::eventually;
use client::from_value;
use futures::future::join_all;
use node_base::config::DEFAULT_PULL_SLOTS;
use node_base::spec::PodExt;
use serde_json::json;

use super::credentials::tests::pull_secret;
use super::*;
use crate::test_node::TestNode;
use store::ImageStore;

const PRIVATE: &str = "private.example/app:1";

struct Fixture {
    node: TestNode,
    store: Arc<ImageStore>,
    images: Images,
}

impl Fixture {
    async fn start() -> Self {
        Self::with(TestNode::start().await, Arc::default())
    }

    /// The node's credentials come from its root directory only.
    fn with(node: TestNode, store: Arc<ImageStore>) -> Self {
        let images = Images {
            ctx: node.ctx.clone(),
            runtime: store.clone(),
            capabilities: Arc::new(Capabilities {
                config: json!({ "sandboxImage": "a.example/pause:3" }),
                ..Default::default()
            }),
            pods: PodTable::default(),
            state: State::new(
                &node.ctx,
                vec![node.ctx.config.root_dir.join("config.json")],
                CredentialProviders::default(),
            ),
        };
        Self {
            node,
            store,
            images,
        }
    }

    /// Ensures an image for the pod `uid`, which has a pull Secret for each of `users`.
    async fn ensure(
        &self,
        uid: &str,
        image: &str,
        policy: &str,
        users: &[&str],
    ) -> Result<(), ImageError> {
        let pod = json!({ "metadata": { "namespace": "web", "name": uid, "uid": uid } });
        self.ensure_for(&from_value(pod).unwrap(), image, policy, users)
            .await
    }

    async fn ensure_for(
        &self,
        pod: &Pod,
        image: &str,
        policy: &str,
        users: &[&str],
    ) -> Result<(), ImageError> {
        let secret = |user: &&str| Arc::new(pull_secret(user, "private.example", user));
        let request = ImageRequest {
            pod,
            subject: pod.reference(),
            image,
            policy,
            secrets: &users.iter().map(secret).collect::<Vec<_>>(),
            sandbox: &Default::default(),
            handler: "",
        };
        self.images.ensure(request).await.map(drop)
    }

    async fn reason(&self, uid: &str, image: &str, policy: &str) -> &'static str {
        self.ensure(uid, image, policy, &[])
            .await
            .unwrap_err()
            .reason
    }

    fn pulls(&self) -> Vec<String> {
        lock(&self.store.pulls).clone()
    }
}

#[tokio::test]
async fn the_policy_decides_whether_to_pull() {
    let fixture = Fixture::start().await;
    assert_eq!(
        fixture.reason("a", "nginx", "Never").await,
        "ErrImageNeverPull"
    );
    assert_eq!(
        fixture.reason("a", "Nginx", "Always").await,
        "InvalidImageName"
    );
    for policy in ["IfNotPresent", "IfNotPresent", "Never", "Always"] {
        fixture.ensure("a", "nginx", policy, &[]).await.unwrap();
    }
    fixture.store.add("trireme.local/demo");
    fixture
        .ensure("a", "trireme.local/demo", "Always", &[])
        .await
        .unwrap();
    assert_eq!(fixture.pulls(), ["@nginx:latest"; 2]);
    for event in [
        "Pulling: Pulling image \"nginx\"",
        "Pulled: Successfully pulled image \"nginx\" in ",
        "Pulled: Container image \"nginx\" already present on machine",
    ] {
        fixture.node.wait_for_event(event).await;
    }
}

#[tokio::test]
async fn a_failed_pull_backs_off_for_its_pod_only() {
    let fixture = Fixture::start().await;
    assert_eq!(fixture.reason("a", PRIVATE, "Always").await, "ErrImagePull");
    let error = fixture
        .ensure("a", PRIVATE, "Always", &[])
        .await
        .unwrap_err();
    assert_eq!(error.reason, "ImagePullBackOff");
    assert_eq!(
        error.message,
        format!("Back-off pulling image \"{PRIVATE}\": ErrImagePull: access denied")
    );
    assert_eq!(fixture.pulls().len(), 1);
    assert_eq!(fixture.reason("b", PRIVATE, "Always").await, "ErrImagePull");
    fixture.images.forget("a");
    assert_eq!(fixture.reason("a", PRIVATE, "Always").await, "ErrImagePull");
    fixture
        .node
        .wait_for_event("Failed: Failed to pull image")
        .await;
}

#[tokio::test]
async fn a_private_image_stays_private_across_a_restart() {
    let fixture = Fixture::start().await;
    fixture
        .ensure("a", PRIVATE, "IfNotPresent", &["bob", "alice"])
        .await
        .unwrap();
    assert_eq!(
        fixture.pulls(),
        ["bob", "alice"].map(|user| format!("{user}@{PRIVATE}"))
    );

    let fixture = Fixture::with(fixture.node, fixture.store);
    fixture
        .ensure("b", PRIVATE, "Never", &["alice"])
        .await
        .unwrap();
    assert_eq!(
        fixture.reason("c", PRIVATE, "Never").await,
        "ErrImageNeverPull"
    );
    assert_eq!(
        fixture.reason("c", PRIVATE, "IfNotPresent").await,
        "ErrImagePull"
    );
}

#[tokio::test]
async fn the_nodes_credentials_serve_all_pods() {
    let fixture = Fixture::start().await;
    let config = json!({ "auths": { "private.example": { "username": "alice" } } });
    std::fs::write(&fixture.images.state.docker_configs[0], config.to_string()).unwrap();
    fixture
        .ensure("a", PRIVATE, "IfNotPresent", &["bob"])
        .await
        .unwrap();
    fixture.ensure("b", PRIVATE, "Never", &[]).await.unwrap();
    assert_eq!(fixture.pulls().len(), 2);
}

#[tokio::test]
async fn replicas_of_a_stalled_image_do_not_block_other_pulls() {
    let fixture = Fixture::start().await;
    let replica = |_| fixture.ensure("a", "stalled.example/app", "Always", &[]);
    let other = async {
        eventually("the first pull", || async { fixture.pulls().pop() }).await;
        fixture.ensure("b", "nginx", "Always", &[]).await
    };
    tokio::select! {
        _ = join_all((0..2 * DEFAULT_PULL_SLOTS).map(replica)) => panic!("the pulls ended"),
        result = other => result.unwrap(),
    }
    assert_eq!(
        fixture.pulls(),
        ["@stalled.example/app:latest", "@nginx:latest"]
    );
    assert_eq!(
        fixture.images.state.slots.available_permits(),
        DEFAULT_PULL_SLOTS as usize
    );
}

#[tokio::test]
async fn stalled_pulls_of_one_namespace_do_not_block_another() {
    let fixture = Fixture::start().await;
    let images = Vec::from_iter(
        (0..2 * DEFAULT_PULL_SLOTS).map(|index| format!("r{index}.example/stalled")),
    );
    let stalled = images
        .iter()
        .map(|image| fixture.ensure("a", image, "Always", &[]));
    let other = async {
        let are_stalled = || async { fixture.pulls().len() >= MAX_NAMESPACE_PULLS };
        apiserver::testing::until("the pulls have begun", are_stalled).await;
        let pod = json!({ "metadata": { "namespace": "other", "name": "b", "uid": "b" } });
        fixture
            .ensure_for(&from_value(pod).unwrap(), "nginx", "Always", &[])
            .await
    };
    tokio::select! {
        _ = join_all(stalled) => panic!("the pulls ended"),
        result = tokio::time::timeout(apiserver::testing::PATIENCE, other) => result.unwrap().unwrap(),
    }
    assert_eq!(fixture.pulls().len(), MAX_NAMESPACE_PULLS + 1);
}

#[tokio::test]
async fn a_stalled_registry_does_not_block_the_other_pulls_of_a_namespace() {
    let fixture = Fixture::start().await;
    let images = (0..DEFAULT_PULL_SLOTS).map(|index| format!("stalled.example/app:{index}"));
    let images = Vec::from_iter(images);
    let stalled = images
        .iter()
        .map(|image| fixture.ensure("a", image, "Always", &[]));
    let other = async {
        let are_stalled = || async { fixture.pulls().len() >= MAX_REGISTRY_PULLS };
        apiserver::testing::until("the pulls have begun", are_stalled).await;
        fixture.ensure("b", "nginx", "Always", &[]).await
    };
    tokio::select! {
        _ = join_all(stalled) => panic!("the pulls ended"),
        result = tokio::time::timeout(apiserver::testing::PATIENCE, other) => result.unwrap().unwrap(),
    }
    assert_eq!(fixture.pulls().len(), MAX_REGISTRY_PULLS + 1);
}

#[tokio::test]
async fn collection_frees_what_is_wanted_and_spares_needed_images() {
    let mut node = TestNode::start().await;
    Arc::make_mut(&mut node.ctx.config).image_min_age = std::time::Duration::ZERO;
    let fixture = Fixture::with(node, Arc::default());
    for name in [
        "a.example/pause:3",
        "trireme.local/demo:1",
        "x:1",
        "x:2",
        "x:3",
    ] {
        fixture.store.add(name);
    }
    fixture
        .ensure("a", "a.example/new:1", "Always", &[])
        .await
        .unwrap();
    assert_eq!(fixture.images.free(0).await, Ok(0));
    assert_eq!(fixture.images.free(101).await, Ok(200));
    fixture.images.remove_unused().await;
    let left: Vec<_> = lock(&fixture.store.present).keys().cloned().collect();
    assert_eq!(
        left,
        [
            "a.example/new:1",
            "a.example/pause:3",
            "trireme.local/demo:1"
        ]
    );
}

#[tokio::test]
async fn an_abandoned_pull_blocks_no_preloaded_image() {
    let (fixture, stalled) = (Fixture::start().await, "private.example/app:stalled");
    fixture.store.add(PRIVATE);
    tokio::select! {
        _ = fixture.ensure("a", stalled, "Always", &["alice"]) => panic!("the pull ended"),
        _ = eventually("the pull", || async { fixture.pulls().pop() }) => {}
    }
    fixture.ensure("b", PRIVATE, "Never", &[]).await.unwrap();

    fixture.node.ctx.keep(super::gc::PRUNING, |evidence| {
        fixture.images.clone().prune_intents(evidence)
    });
    eventually("the removal of the intent", || async {
        let records = fixture.images.state.records.update(|all| all.clone()).await;
        (records.unwrap() == PullRecords::default()).then_some(())
    })
    .await;
    fixture.store.add(stalled);
    fixture.ensure("b", stalled, "Never", &[]).await.unwrap();
}

#[tokio::test]
async fn a_serial_pull_takes_the_only_slot() {
    let mut node = TestNode::start().await;
    Arc::make_mut(&mut node.ctx.config).max_parallel_pulls = 1;
    let fixture = Fixture::with(node, Arc::default());
    let free_slots = async {
        eventually("the pull", || async { fixture.pulls().pop() }).await;
        fixture.images.state.slots.available_permits()
    };
    tokio::select! {
        _ = fixture.ensure("a", "stalled.example/app", "Always", &[]) => panic!("the pull ended"),
        free = free_slots => assert_eq!(free, 0),
    }
}
