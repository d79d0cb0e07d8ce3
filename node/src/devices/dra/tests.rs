//! DRA against a real API server and scripted drivers on sockets.

mod driver;
mod fixture;

use std::fs;
use std::time::Duration;

use apiserver::testing::until;
use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::Api;
use serde_json::{Value, json};

use self::driver::Script;
use self::fixture::Fixture;
use super::proto::health::{DeviceHealth, DeviceIdentifier, HealthStatus};
use super::state::State;
use super::*;
use crate::plugins::Plugin;

const A: &str = "a.test";
const B: &str = "b.test";
const FORMAT_1: &str = include_str!("tests/format-1.json");
/// For the containers of `Fixture::pod`.
const CDI_NAMES: [&str; 3] = ["a.test/gpu=r0 a.test/gpu=r1", "a.test/gpu=r1", ""];

#[tokio::test]
async fn a_shared_claim_is_prepared_once_and_unprepared_after_its_last_pod() {
    let test = Fixture::start().await;
    let (driver, _running) = test.driver(A, "v1").await;
    let (first, second) = (test.pod("p", "gpu").await, test.pod("q", "gpu").await);
    test.claim("gpu", &[A], "d0", &[&first, &second]).await;
    tokio::try_join!(test.dra.prepare(&first), test.dra.prepare(&second)).unwrap();
    test.dra.unprepare(first.uid()).await.unwrap();
    assert_eq!(driver.calls(), ["prepare gpu"]);
    assert_eq!(test.cdi_names(&second), CDI_NAMES);
    assert_eq!(test.dra.pod_uids().await, [second.uid()]);

    let (container, mut assigned) = (
        &second.pod_spec().containers[0],
        ContainerResources::default(),
    );
    test.dra
        .assigned(&second, container, &mut assigned)
        .await
        .unwrap();
    assert_eq!(
        assigned.dynamic_resources[0].claim_resources[1].device_name,
        "r1"
    );
    let mut page = String::new();
    test.dra.write_metrics(&mut page);
    assert!(page.contains("{driver_name=\"a.test\"} 1"), "{page}");

    test.dra.unprepare(second.uid()).await.unwrap();
    assert_eq!(driver.calls(), ["prepare gpu", "unprepare gpu"]);
    assert!(!test.dra.holds_claims(&second));
}

#[tokio::test]
async fn a_pod_waits_for_claim_reservation_and_driver_without_holding_anything() {
    let test = Fixture::start().await;
    let pod = test.pod("p", "gpu").await;
    test.assert_waits(&pod, "failed to fetch ResourceClaim gpu")
        .await;
    test.claim("gpu", &[A], "d0", &[]).await;
    test.assert_waits(&pod, "not allocated and reserved").await;
    test.allocate("gpu", &[A], "d0", &[&pod]).await;
    test.assert_waits(&pod, "driver a.test is not registered")
        .await;
    assert!(!test.dra.holds_claims(&pod));
    assert!(
        test.dra
            .cdi_names(&pod, &pod.pod_spec().containers[0])
            .is_err()
    );
}

#[tokio::test]
async fn the_status_names_generated_claims() {
    let test = Fixture::start().await;
    let _driver = test.driver(A, "v1").await;
    let spec = json!({
        "resourceClaims": [{ "name": "own", "resourceClaimTemplateName": "t" }],
        "containers": [
            { "name": "c", "image": "i", "resources": { "limits": { "a.test/gpu": "1" } } },
            { "name": "d", "image": "i", "resources": { "claims": [{ "name": "own" }] } },
        ],
    });
    let early = test.pod_with("early", spec.clone(), json!({})).await;
    let status =
        json!({ "resourceClaimStatuses": [{ "name": "own", "resourceClaimName": "gpu" }] });
    let foreign = test.pod_with("foreign", spec.clone(), status).await;
    let mapping =
        json!({ "containerName": "c", "resourceName": "a.test/gpu", "requestName": "r0" });
    let status = json!({
        "resourceClaimStatuses": [{ "name": "own" }],
        "extendedResourceClaimStatus": { "resourceClaimName": "gpu", "requestMappings": [mapping] },
    });
    let extended = test.pod_with("extended", spec, status).await;
    test.claim("gpu", &[A], "d0", &[&foreign, &extended]).await;
    test.assert_waits(&early, "has not been created").await;
    test.assert_waits(&foreign, "was not created for this pod")
        .await;
    test.dra.prepare(&extended).await.unwrap();
    assert_eq!(test.cdi_names(&extended), ["a.test/gpu=r0", ""]);
}

#[tokio::test]
async fn failures_name_step_and_driver_and_only_that_driver_is_called_again() {
    let test = Fixture::start().await;
    let ((good, _a), (bad, _b)) = (test.driver(A, "v1").await, test.driver(B, "v1beta1").await);
    let pod = test.pod("p", "gpu").await;
    test.claim("gpu", &[A, B], "d0", &[&pod]).await;
    let faults = [
        (Script::FailCall, "rpc error: code = Internal"),
        (Script::FailClaim, "ResourceClaim gpu: overheated"),
        (Script::SkipClaim, "the response lacks"),
        (Script::InventClaim, "the response has the unknown claim"),
        (Script::BadCdiName, "\"/dev/gpu\" is not a CDI name"),
        (
            Script::HugeResult,
            "the result for ResourceClaim gpu is too large",
        ),
    ];
    for (script, text) in faults {
        bad.script.send_replace(script);
        let text = format!("NodePrepareResources of DRA driver b.test failed: {text}");
        test.assert_waits(&pod, &text).await;
    }
    for (script, text) in &faults[..4] {
        bad.script.send_replace(*script);
        let text = format!("NodeUnprepareResources of DRA driver b.test failed: {text}");
        let failure = test.dra.unprepare(pod.uid()).await.unwrap_err();
        assert!(failure.message.contains(&text), "{failure}");
        assert!(test.dra.holds_claims(&pod));
    }
    bad.script.send_replace(Script::Work);
    test.dra.unprepare(pod.uid()).await.unwrap();
    assert_eq!(good.calls(), ["prepare gpu", "unprepare gpu"]);
}

#[tokio::test]
async fn a_hung_call_delays_only_the_unprepare_of_its_own_pod() {
    let test = Fixture::start().await;
    let ((hung, _a), _b) = (test.driver(A, "v1").await, test.driver(B, "v1").await);
    let (pod, other) = (test.pod("p", "gpu").await, test.pod("q", "nic").await);
    test.claim("gpu", &[A], "d0", &[&pod]).await;
    test.claim("nic", &[B], "d0", &[&other]).await;
    hung.script.send_replace(Script::Hang);
    tokio::select! {
        result = test.dra.prepare(&pod) => panic!("{result:?}"),
        () = until("the call has arrived", || async { !hung.calls().is_empty() }) => {}
    }
    let meanwhile = async {
        test.dra.prepare(&other).await.unwrap();
        test.dra.unprepare(other.uid()).await.unwrap();
        assert_eq!(hung.calls(), ["prepare gpu"]);
        hung.script.send_replace(Script::Work);
    };
    tokio::join!(test.dra.unprepare(pod.uid()), meanwhile)
        .0
        .unwrap();
    assert_eq!(hung.calls(), ["prepare gpu", "unprepare gpu"]);
}

#[tokio::test]
async fn a_reboot_prepares_again_and_a_restart_needs_neither_api_nor_driver() {
    let mut test = Fixture::start().await;
    let pod = test.pod("p", "gpu").await;
    test.claim("gpu", &[A], "d0", &[&pod]).await;
    for boot_id in ["boot-1", "boot-2"] {
        test.restart(boot_id).await;
        let (driver, _running) = test.driver(A, "v1").await;
        test.dra.prepare(&pod).await.unwrap();
        assert_eq!(driver.calls(), ["prepare gpu"]);
    }
    test.delete_claim("gpu").await;
    test.restart("boot-2").await;
    test.dra.prepare(&pod).await.unwrap();
    assert_eq!(test.cdi_names(&pod), CDI_NAMES);
    test.restart("boot-3").await;
    let (driver, _running) = test.driver(A, "v1").await;
    test.dra.unprepare(pod.uid()).await.unwrap();
    assert_eq!(driver.calls(), ["unprepare gpu"]);
}

#[tokio::test]
async fn a_pod_whose_end_was_lost_prepares_its_claim_again() {
    let mut test = Fixture::start().await;
    let (driver, _running) = test.driver(A, "v1").await;
    let pod = test.pod("p", "gpu").await;
    test.claim("gpu", &[A], "d0", &[&pod]).await;
    test.dra.prepare(&pod).await.unwrap();
    driver.script.send_replace(Script::FailCall);
    test.dra.unprepare(pod.uid()).await.unwrap_err();
    test.restart("boot-2").await;
    let _driver = test.driver(A, "v1").await;
    test.dra.prepare(&pod).await.unwrap();
    assert_eq!(test.cdi_names(&pod), CDI_NAMES);
}

#[tokio::test]
async fn successors_of_a_force_deleted_pod_wait_for_its_unprepare() {
    let test = Fixture::start().await;
    let (driver, _running) = test.driver(A, "v1").await;
    let (old, new) = (test.pod("old", "gpu").await, test.pod("new", "gpu").await);
    test.claim("gpu", &[A], "d0", &[&old]).await;
    test.dra.prepare(&old).await.unwrap();
    test.allocate("gpu", &[A], "d1", &[&new]).await;
    test.assert_waits(&new, "an earlier use").await;

    driver.script.send_replace(Script::FailCall);
    test.dra.unprepare(old.uid()).await.unwrap_err();
    test.allocate("gpu", &[A], "d0", &[&new]).await;
    test.assert_waits(&new, "an earlier use").await;
    test.delete_claim("gpu").await;
    test.claim("gpu", &[A], "d1", &[&new]).await;
    test.assert_waits(&new, "old ResourceClaim with same name gpu")
        .await;
    let rival = test.pod("rival", "other").await;
    test.claim("other", &[A], "d0", &[&rival]).await;
    test.assert_waits(&rival, "device pool/d0 of DRA driver a.test")
        .await;

    driver.script.send_replace(Script::Work);
    test.dra.unprepare(old.uid()).await.unwrap();
    tokio::try_join!(test.dra.prepare(&new), test.dra.prepare(&rival)).unwrap();
}

#[tokio::test]
async fn the_newest_instance_serves_calls_and_health_until_it_crashes() {
    let test = Fixture::start().await;
    let (old, _running) = test.driver(A, "v1beta1").await;
    let (new, running) = test.driver(A, "v1").await;
    let pod = test.pod("p", "gpu").await;
    test.claim("gpu", &[A], "d0", &[&pod]).await;
    test.dra.prepare(&pod).await.unwrap();
    let shows = async |health: &str| {
        let resource = json!({ "resourceID": "a.test/gpu=r1", "health": health });
        let expected = json!([{ "name": "claim:own/r1", "resources": [resource] }]);
        until(health, || async {
            json!(test.dra.health(&pod, "one")) == expected
        })
        .await;
    };
    let report = |health: HealthStatus, seconds| {
        let device = DeviceHealth {
            device: Some(DeviceIdentifier {
                pool_name: "pool".into(),
                device_name: "r1".into(),
            }),
            health: health.into(),
            health_check_timeout_seconds: seconds,
            message: String::new(),
        };
        new.health.send_modify(|all| all.devices = vec![device]);
    };
    let changes = test.node.ctx.device_health.subscribe();
    report(HealthStatus::Unhealthy, 3600);
    shows("Unhealthy").await;
    assert!(changes.has_changed().unwrap());
    report(HealthStatus::Unhealthy, 1);
    shows("Unknown").await;
    report(HealthStatus::Healthy, 3600);
    shows("Healthy").await;
    drop(running);
    shows("Unknown").await;
    // The older driver has only v1alpha1 of the health service, and the newer one only v1.
    old.health.send_replace(new.health.borrow().clone());
    shows("Healthy").await;
    until("unprepared", || async {
        test.dra.unprepare(pod.uid()).await.is_ok()
    })
    .await;
    assert_eq!(
        [new.calls(), old.calls()],
        [["prepare gpu"], ["unprepare gpu"]]
    );
}

#[tokio::test]
async fn only_this_node_s_slices_of_absent_drivers_are_deleted() {
    let test = Fixture::start().await;
    for (name, driver, node) in [("a", A, "node"), ("b", B, "node"), ("far", B, "other")] {
        let pool = json!({ "name": name, "generation": 1, "resourceSliceCount": 1 });
        let spec = json!({ "driver": driver, "nodeName": node, "pool": pool });
        test.create("/apis/resource.k8s.io/v1/resourceslices", name, spec)
            .await;
    }
    let (_, running) = test.driver(A, "v1").await;
    let (ctx, grace) = (&test.node.ctx, Duration::from_millis(50));
    ctx.keep(slices::DUTY, |evidence| {
        slices::run(ctx.clone(), test.dra.drivers.clone(), grace, evidence)
    });
    let api = Api::<ResourceSlice>::all(test.node.admin.clone());
    let names = async || {
        let slices = api.list(&Default::default()).await.unwrap();
        Vec::from_iter(slices.into_iter().filter_map(|one| one.metadata.name))
    };
    until("b is deleted", || async { names().await == ["a", "far"] }).await;
    drop(running);
    until("a is deleted", || async { names().await == ["far"] }).await;
}

#[tokio::test]
async fn invalid_registrations_are_rejected() {
    let test = Fixture::start().await;
    for (name, service) in [
        ("", "v1.DRAPlugin"),
        ("a,b=c", "v1.DRAPlugin"),
        (A, "1.0.0"),
    ] {
        let socket = test.node.ctx.config.root_dir.join("absent");
        let plugin = Plugin {
            name: name.into(),
            endpoint: socket.clone(),
            versions: vec![service.into()],
            socket,
        };
        assert!(
            test.dra.handler().register(&plugin).await.is_err(),
            "{name}"
        );
    }
}

#[tokio::test]
async fn an_unreadable_checkpoint_holds_up_only_pods_with_claims() {
    let mut test = Fixture::start().await;
    let (pod, plain) = (test.pod("p", "gpu").await, Arc::new(Pod::default()));
    let path = test.node.ctx.config.checkpoints_dir().join("dra.json");
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    for text in ["{", r#"{"version":"2","claims":[]}"#] {
        fs::write(&path, text).unwrap();
        test.restart("boot-1").await;
        test.assert_waits(&pod, "dra.json").await;
        test.dra.unprepare(pod.uid()).await.unwrap_err();
        test.dra.prepare(&plain).await.unwrap();
        assert!(test.dra.holds_claims(&pod) && !test.dra.holds_claims(&plain));
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
    fs::write(&path, FORMAT_1).unwrap();
    assert_eq!(test.dra.pod_uids().await, ["pod-uid"]);
}

#[test]
fn format_1_is_read_and_written() {
    let state: State = serde_json::from_str(FORMAT_1).unwrap();
    assert_eq!(
        json!(state),
        serde_json::from_str::<Value>(FORMAT_1).unwrap()
    );
    let drivers = |boot_id| Vec::from_iter(state.to_prepare("pod-uid", boot_id).into_keys());
    assert_eq!(drivers("boot-1"), [B]);
    assert_eq!(drivers("boot-2"), [A, B]);
}
