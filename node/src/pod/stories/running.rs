//! Starts, restarts, probes and resizes.

use std::time::Duration;

use seams::lock;
use serde_json::{Value, json};

use super::world::{World, condition, exec, first, probe};

#[tokio::test]
async fn init_containers_and_sidecars_start_in_order() {
    let world = World::start().await;
    world
        .runtime
        .state()
        .failing_commands
        .insert("started".into());
    let sidecar =
        json!({ "name": "side", "restartPolicy": "Always", "startupProbe": probe("started") });
    let mut spec = json!({
        "initContainers": [{ "name": "init" }, sidecar],
        "containers": [{ "name": "b", "lifecycle": { "postStart": exec("hook") } }, { "name": "a" }],
    });
    spec["initContainers"][1]["startupProbe"]["failureThreshold"] = 100.into();
    world.create("p", spec).await;
    let status = world
        .status("p", "init", |status| {
            status["initContainerStatuses"][0]["state"]["running"].is_object()
        })
        .await;
    assert_eq!(status["phase"], "Pending");
    assert_eq!(
        first(&status)["state"]["waiting"]["reason"],
        "PodInitializing"
    );
    assert_eq!(
        condition(&status, "Initialized")["message"],
        "containers with incomplete status: [init side]"
    );
    world.runtime.exit("init", 0);
    world.call("exec started in side").await;
    assert_eq!(world.count("start b"), 0);
    world.runtime.state().failing_commands.clear();
    let status = world.ready("p").await;
    let mut journal = world.journal();
    journal.dedup();
    assert_eq!(
        journal,
        [
            "run sandbox",
            "start init",
            "start side",
            "exec started in side",
            "start b",
            "exec hook in b",
            "start a"
        ]
    );
    assert_eq!(
        (&status["phase"], &status["podIP"], &status["hostIP"]),
        (
            &json!("Running"),
            &json!("192.0.2.1"),
            &json!("198.51.100.1")
        )
    );
    assert_eq!(
        (&first(&status)["name"], &status["observedGeneration"]),
        (&json!("a"), &json!(1))
    );
    assert_eq!(status["initContainerStatuses"][0]["ready"], true);
}

#[tokio::test]
async fn the_first_restart_is_immediate_and_later_ones_back_off() {
    // Long enough for a busy machine to report the back-off before it ends.
    let world = World::with_max_backoff(Duration::from_secs(10)).await;
    world
        .create("p", json!({ "containers": [{ "name": "c" }] }))
        .await;
    world.ready("p").await;
    world.runtime.exit("c", 3);
    let status = world.restarted("p", 1).await;
    assert_eq!(first(&status)["lastState"]["terminated"]["exitCode"], 3);
    world.runtime.exit("c", 4);
    let status = world
        .status("p", "back-off", |status| {
            first(status)["state"]["waiting"]["reason"] == "CrashLoopBackOff"
        })
        .await;
    assert_eq!(
        (
            &status["phase"],
            &first(&status)["lastState"]["terminated"]["exitCode"]
        ),
        (&json!("Running"), &json!(4))
    );
    assert!(
        world
            .event("BackOff")
            .await
            .starts_with("Back-off restarting failed container c in pod p_web(")
    );
    world.restarted("p", 2).await;
    apiserver::testing::until("the removal of the oldest run", || async {
        world.runtime.state().containers.len() == 2
    })
    .await;
}

#[tokio::test]
async fn rules_come_before_the_policies() {
    let world = World::start().await;
    let rule = |action, code| json!({ "action": action, "exitCodes": { "operator": "In", "values": [code] } });
    let rules = [rule("Restart", 42), rule("RestartAllContainers", 43)];
    let spec = json!({
        "restartPolicy": "Never",
        "initContainers": [{ "name": "init" }],
        "containers": [{ "name": "c", "restartPolicy": "Never", "restartPolicyRules": rules }, { "name": "other" }],
    });
    world.create("p", spec).await;
    world.call("start init").await;
    world.runtime.exit("init", 0);
    world.ready("p").await;
    world.runtime.exit("c", 42);
    world.restarted("p", 1).await;
    assert_eq!(world.count("start other"), 1);
    world.runtime.exit("c", 43);
    let status = world
        .status("p", "init again", |status| {
            status["initContainerStatuses"][0]["restartCount"] == 1
        })
        .await;
    assert_eq!(condition(&status, "Initialized")["status"], "True");
    world.runtime.exit("init", 0);
    world.restarted("p", 2).await;
    let status = world.ready("p").await;
    assert_eq!(
        status["containerStatuses"][1]["lastState"]["terminated"]["reason"],
        "RestartingAllContainers"
    );
    assert_eq!(world.count("run sandbox"), 1);
    world.runtime.exit("c", 1);
    world.runtime.exit("other", 0);
    world.phase("p", "Failed").await;
}

#[tokio::test]
async fn probes_gate_readiness_and_restart_the_container() {
    let world = World::start().await;
    let container = json!({
        "name": "c", "readinessProbe": probe("ready"), "livenessProbe": probe("alive"),
        "lifecycle": { "preStop": exec("drain") },
    });
    let spec = json!({ "restartPolicy": "OnFailure", "containers": [container], "readinessGates": [{ "conditionType": "example.com/gate" }] });
    world.create("p", spec).await;
    world
        .status("p", "the gate", |status| {
            condition(status, "Ready")["reason"] == "ReadinessGatesNotReady"
        })
        .await;
    let gate = json!({ "type": "example.com/gate", "status": "True" });
    world
        .patch("p", "status", json!({ "status": { "conditions": [gate] } }))
        .await;
    world.ready("p").await;
    world
        .runtime
        .state()
        .failing_commands
        .insert("ready".into());
    let status = world
        .status("p", "unreadiness", |status| first(status)["ready"] == false)
        .await;
    assert_eq!(
        condition(&status, "Ready")["message"],
        "containers with unready status: [c]"
    );
    assert_eq!(condition(&status, "example.com/gate"), &gate);
    world
        .runtime
        .state()
        .failing_commands
        .insert("alive".into());
    world.call("exec drain in c").await;
    world.runtime.state().failing_commands.clear();
    // The container exits with 0 on SIGTERM, which `OnFailure` alone would not restart.
    world.restarted("p", 1).await;
    assert_eq!(
        world.event("Killing").await,
        "Container c failed liveness probe, will be restarted"
    );
}

#[tokio::test]
async fn a_failed_post_start_hook_kills_its_container() {
    let world = World::start().await;
    world.runtime.state().failing_commands.insert("hook".into());
    let container = json!({ "name": "c", "lifecycle": { "postStart": exec("hook") } });
    world
        .create("p", json!({ "containers": [container] }))
        .await;
    assert_eq!(
        world.event("FailedPostStartHook").await,
        "PostStartHook failed"
    );
    world.call("stop c").await;
    world.runtime.state().failing_commands.clear();
    assert_ne!(first(&world.ready("p").await)["restartCount"], 0);
}

#[tokio::test]
async fn a_bad_image_holds_up_nothing_and_a_new_image_restarts_even_under_never() {
    let world = World::start().await;
    let containers = json!([{ "name": "a", "image": "missing" }, { "name": "b" }]);
    world
        .create(
            "p",
            json!({ "restartPolicy": "Never", "containers": containers }),
        )
        .await;
    world.call("start b").await;
    let status = world
        .status("p", "the error", |status| {
            first(status)["state"]["waiting"]["reason"] == "ErrImagePull"
        })
        .await;
    assert_eq!(status["phase"], "Pending");
    let image = |image| json!({ "spec": { "containers": [{ "name": "a", "image": image }] } });
    world.patch("p", "", image("v1")).await;
    world.ready("p").await;
    world.patch("p", "", image("v2")).await;
    assert_eq!(world.restarted("p", 1).await["observedGeneration"], 3);
    assert_eq!(world.count("start b"), 1);
}

#[tokio::test]
async fn an_ephemeral_container_runs_once() {
    let world = World::start().await;
    world
        .create("p", json!({ "containers": [{ "name": "c" }] }))
        .await;
    world.ready("p").await;
    let debug = json!({ "name": "debug", "image": "app", "targetContainerName": "c" });
    world
        .patch(
            "p",
            "ephemeralcontainers",
            json!({ "spec": { "ephemeralContainers": [debug] } }),
        )
        .await;
    world.call("start debug").await;
    world.runtime.exit("debug", 1);
    world.runtime.exit("c", 1);
    let status = world.restarted("p", 1).await;
    assert_eq!(
        status["ephemeralContainerStatuses"][0]["state"]["terminated"]["exitCode"],
        1
    );
    assert_eq!(world.count("start debug"), 1);
}

fn resources(cpu: &str, memory: &str) -> Value {
    let amounts = json!({ "cpu": cpu, "memory": memory });
    json!({ "requests": amounts, "limits": amounts })
}

#[tokio::test]
async fn a_resize_waits_for_room_and_obeys_its_policy() {
    let world = World::start().await;
    let policy = json!([{ "resourceName": "memory", "restartPolicy": "RestartContainer" }]);
    let container =
        json!({ "name": "c", "resources": resources("500m", "64Mi"), "resizePolicy": policy });
    world
        .create("p", json!({ "containers": [container] }))
        .await;
    world
        .create(
            "other",
            json!({ "containers": [{ "name": "o", "resources": resources("1", "64Mi") }] }),
        )
        .await;
    world.ready("p").await;
    world.ready("other").await;
    let resize = |cpu, memory| {
        let container = json!({ "name": "c", "resources": resources(cpu, memory) });
        world.patch(
            "p",
            "resize",
            json!({ "spec": { "containers": [container] } }),
        )
    };
    let done = |cpu: &'static str, memory: &'static str| {
        world.status("p", "the resize", move |status| {
            let is_pending = ["PodResizePending", "PodResizeInProgress"]
                .iter()
                .any(|kind| !condition(status, kind).is_null());
            first(status)["resources"] == resources(cpu, memory) && !is_pending
        })
    };
    resize("1500m", "64Mi").await;
    let status = world
        .status("p", "deferral", |status| {
            condition(status, "PodResizePending")["reason"] == "Deferred"
        })
        .await;
    assert_eq!(first(&status)["allocatedResources"]["cpu"], "500m");

    *lock(&world.host.resize_error) = Some("below usage".into());
    world.delete("other", 30).await;
    let status = world
        .status("p", "the error", |status| {
            condition(status, "PodResizeInProgress")["reason"] == "Error"
        })
        .await;
    assert_eq!(
        (
            &first(&status)["allocatedResources"]["cpu"],
            &first(&status)["resources"]["limits"]["cpu"]
        ),
        (&json!("1500m"), &json!("500m"))
    );
    *lock(&world.host.resize_error) = None;
    assert_eq!(first(&done("1500m", "64Mi").await)["restartCount"], 0);
    assert_eq!(world.count("resize c"), 1);

    resize("1500m", "128Mi").await;
    assert_eq!(first(&done("1500m", "128Mi").await)["restartCount"], 1);

    // A resize that fails at first also restarts the container only once.
    *lock(&world.host.resize_error) = Some("below usage".into());
    resize("1500m", "96Mi").await;
    let status = world.restarted("p", 2).await;
    assert_eq!(first(&status)["resources"], resources("1500m", "96Mi"));
    *lock(&world.host.resize_error) = None;
    assert_eq!(first(&done("1500m", "96Mi").await)["restartCount"], 2);
}

#[tokio::test]
async fn a_pod_that_does_not_fit_fails_and_never_starts() {
    let world = World::start().await;
    world
        .create(
            "big",
            json!({ "containers": [{ "name": "c", "resources": resources("3", "1Mi") }] }),
        )
        .await;
    let status = world.phase("big", "Failed").await;
    assert_eq!(status["reason"], "OutOfcpu");
    assert!(
        status["message"]
            .as_str()
            .unwrap()
            .starts_with("Pod was rejected: Node didn't have enough resource: cpu")
    );
    assert_eq!(world.journal(), [""; 0]);
}

#[tokio::test]
async fn a_critical_pod_preempts() {
    let world = World::start().await;
    let spec = json!({ "containers": [{ "name": "c", "resources": resources("1500m", "1Mi") }] });
    world.create("victim", spec.clone()).await;
    world.ready("victim").await;
    let mut critical = spec;
    critical["priorityClassName"] = "system-node-critical".into();
    world.create("critical", critical).await;
    world.ready("critical").await;
    assert_eq!(
        world.phase("victim", "Failed").await["reason"],
        "Preempting"
    );
}

#[tokio::test]
async fn the_status_keeps_fractions_and_notation_of_quantities() {
    let world = World::start().await;
    for (name, each, total) in [("p", "0.1Gi", "214748364800m"), ("q", "128M", "256M")] {
        let containers =
            ["a", "b"].map(|name| json!({ "name": name, "resources": resources("100m", each) }));
        world
            .create(name, json!({ "containers": containers }))
            .await;
        let status = world.ready(name).await;
        assert_eq!(status["allocatedResources"]["memory"], total);
        assert_eq!(status["resources"]["requests"]["memory"], total);
        assert_eq!(status["resources"]["limits"]["memory"], total);
    }
}
