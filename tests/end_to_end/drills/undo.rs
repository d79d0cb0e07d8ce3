//! Undoing the deletion of a namespace, as docs/operate/undo.md describes it. There is no node: the test ends pods
//! itself.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{Host, drill};
use crate::support::{Kubectl, eventually, until};

const APPLY: &[&str] = &["apply", "--server-side", "-f", "-"];

#[test]
fn a_deleted_namespace_is_restored_into_the_running_cluster() {
    drill(|site| {
        let master = &site.cluster(1, "")[0];
        let shop = &master.kubectl().with(&["--namespace=shop"]);
        until("there is a backup", || {
            master.succeeds("trireme backup get ns default")
        });
        create_shop(shop);
        let history = run(shop, "rollout history deployment/web");
        let (service, token) = (get(shop, "service/web"), get(shop, "secret/token"));
        let time = Timestamp::now();

        finish(shop, "report");
        run(shop, "delete namespace shop");
        run(shop, "delete crd widgets.acme.io");
        run(
            &master.kubectl(),
            "create service nodeport other --tcp=80 --node-port=30080",
        );
        until("the deletion is archived", || {
            master.succeeds("trireme backup get svc other")
        });
        assert_has(
            &master.fails("trireme backup restore -n shop"),
            "the last point before that is --at ",
        );

        let restore = format!("trireme backup restore --namespace shop --at {time}");
        let plan = master.sh(&format!("{restore} --dry-run"));
        for line in [
            "retained; reconnected",
            "replaced: 30080",
            "the CRD widgets.acme.io is missing",
        ] {
            assert_has(&plan, line);
        }
        assert_has(
            &master.fails(&format!("{restore} < /dev/null")),
            "add --yes",
        );
        assert!(!shop.succeeds(&["get", "namespace", "shop"]));

        // The first run leaves the widget and its Secret's owner to the second.
        assert_has(
            &master.fails(&format!("{restore} --yes")),
            "error: 1 of the objects",
        );
        let definition = master.sh(&format!("trireme backup get crd --at {time} -o yaml"));
        shop.feed(&["create", "-f", "-"], &definition);
        run(shop, "wait --for=condition=Established crd/widgets.acme.io");
        assert_has(
            &master.sh(&format!("{restore} --yes")),
            "Restored 2 of 2 objects",
        );

        let (widget, password) = (get(shop, "widget/blue"), get(shop, "secret/password"));
        assert_eq!(widget["status"], json!({"id": "w-1"}));
        assert_eq!(
            password["metadata"]["ownerReferences"][0]["uid"],
            widget["metadata"]["uid"]
        );
        assert_eq!(
            password["metadata"]["managedFields"][0]["operation"],
            "Apply"
        );
        assert_eq!(run(shop, "rollout history deployment/web"), history);
        assert_eq!(
            get(shop, "service/web")["spec"]["clusterIP"],
            service["spec"]["clusterIP"]
        );
        assert_eq!(
            get(shop, "sa/default")["imagePullSecrets"][0]["name"],
            "registry"
        );
        assert_ne!(
            wait_for(shop, "secret/token", "/data/token"),
            token["data"]["token"]
        );
        assert_eq!(
            wait_for(shop, "pv/kept", "/spec/claimRef/uid"),
            get(shop, "pvc/data-db-0")["metadata"]["uid"]
        );
        for job in ["job/migrate", "job/report"] {
            assert!(
                get(shop, job)["status"]["completionTime"].is_string(),
                "{job}"
            );
        }
        assert_eq!(run(shop, "get pods -l job-name -o name"), "");

        run(
            shop,
            r#"patch secret/password -p {"data":{"value":"bmV3"}}"#,
        );
        assert_has(&master.sh(&restore), "Nothing to restore");
        assert_has(
            &master.sh(&format!("{restore} --overwrite --yes")),
            "Restored 1 of 1 objects",
        );
        assert_eq!(get(shop, "secret/password")["data"]["value"], "b2xk");
        // The applier still manages the overwritten fields, so it changes them without a conflict.
        let manifests = include_str!("undo/shop.yaml").replace("web:1", "web:2");
        let manifests = manifests
            .replace("b2xk", "bmV3")
            .replace("registry", "mirror");
        shop.feed(APPLY, &manifests.replace("30080", "30001"));

        objects_are_read_without_a_cluster(master, time);
    });
}

#[test]
fn restored_workloads_keep_their_partition_and_their_active_jobs() {
    drill(|site| {
        let master = &site.cluster(1, "")[0];
        let kubectl = &master.kubectl();
        let labels = json!({"app": "db"});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
            "replicas": 2, "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels},
            "updateStrategy": {"rollingUpdate": {"partition": 1}},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "old"}]}},
        }});
        kubectl.feed(APPLY, &set.to_string());
        let revision = wait_for(kubectl, "sts/db", "/status/currentRevision");
        run(kubectl, "set image sts/db c=canary");
        until("the set has two revisions", || {
            get(kubectl, "sts/db")["status"]["updateRevision"] != revision
        });
        run(
            kubectl,
            "create cronjob sync --image=none --schedule=@yearly",
        );
        run(
            kubectl,
            r#"patch cronjob/sync --subresource=status -p {"status":{"lastScheduleTime":"2020-01-01T00:00:00Z"}}"#,
        );
        let job = wait_for(kubectl, "cronjob/sync", "/status/active/0/name");
        master.sh("trireme backup save b");
        run(kubectl, "delete sts/db cronjob/sync");
        let dependents = ["get", "pods,jobs,controllerrevisions", "-o=name"];
        until("nothing is left", || kubectl.must(&dependents).is_empty());

        master.sh("trireme backup restore b --namespace default --yes");
        wait_for(kubectl, "sts/db", "/status/updatedReplicas");
        assert_eq!(
            run(kubectl, "get pods -l app=db -o jsonpath={..spec..image}").trim(),
            "old canary"
        );
        let set = get(kubectl, "sts/db");
        assert_eq!(set["status"]["currentRevision"], revision);
        assert!(
            !set["metadata"]["annotations"]
                .to_string()
                .contains("trireme")
        );
        let cron = get(kubectl, "cronjob/sync");
        let job = get(kubectl, &format!("job/{}", job.as_str().unwrap()));
        assert_eq!(cron["spec"]["suspend"], false);
        assert_eq!(cron["status"]["active"][0]["uid"], job["metadata"]["uid"]);
    });
}

fn objects_are_read_without_a_cluster(master: &Host, time: Timestamp) {
    master.sh("trireme secrets rotate && trireme secrets retire");
    master.stop();
    let print = |format| {
        master.sh(&format!(
            "trireme backup get wd/blue secret/password -n shop --at {time} -o {format}"
        ))
    };
    let list: Value = serde_json::from_str(&print("json")).unwrap();
    assert_eq!(list["items"][1]["data"]["value"], "b2xk");
    assert_eq!(
        deploy::yaml::decode::<Value>(print("yaml").as_bytes()).unwrap(),
        list
    );
}

fn create_shop(shop: &Kubectl) {
    shop.feed(APPLY, include_str!("undo/definition.yaml"));
    run(shop, "create namespace shop");
    run(shop, "wait --for=condition=Established crd/widgets.acme.io");
    shop.feed(APPLY, include_str!("undo/shop.yaml"));
    run(
        shop,
        r#"patch widget/blue --subresource=status --type=merge -p {"status":{"id":"w-1"}}"#,
    );
    let uid = &get(shop, "widget/blue")["metadata"]["uid"];
    let owner = json!({"apiVersion": "acme.io/v1", "kind": "Widget", "name": "blue", "uid": uid});
    run(
        shop,
        &format!(
            "patch secret/password -p {}",
            json!({"metadata": {"ownerReferences": [owner]}})
        ),
    );
    wait_for(shop, "deployment/web", "/status/replicas");
    run(shop, "set image deployment/web main=web:2");
    until("both revisions have a pod", || {
        get(shop, "deployment/web")["status"]["replicas"] == 2
    });
    finish(shop, "migrate");
    wait_for(shop, "pv/kept", "/spec/claimRef");
    wait_for(shop, "pvc/data-db-0", "/status/capacity");
    wait_for(shop, "secret/token", "/data/token");
}

fn finish(shop: &Kubectl, job: &str) {
    wait_for(shop, &format!("job/{job}"), "/status/active");
    let pod = run(shop, &format!("get pods -l job-name={job} -o name"));
    run(
        shop,
        &format!(r#"patch {pod} --subresource=status -p {{"status":{{"phase":"Succeeded"}}}}"#),
    );
    wait_for(shop, &format!("job/{job}"), "/status/completionTime");
}

#[track_caller]
fn run(kubectl: &Kubectl, line: &str) -> String {
    kubectl.must(&Vec::from_iter(line.split_whitespace()))
}

#[track_caller]
fn get(kubectl: &Kubectl, object: &str) -> Value {
    serde_json::from_str(&run(
        kubectl,
        &format!("get {object} -o json --show-managed-fields"),
    ))
    .unwrap()
}

fn wait_for(kubectl: &Kubectl, object: &str, pointer: &str) -> Value {
    eventually(&format!("{object} has {pointer}"), || {
        get(kubectl, object).pointer(pointer).cloned()
    })
}

#[track_caller]
fn assert_has(output: &str, wanted: &str) {
    assert!(output.contains(wanted), "{wanted:?} is not in:\n{output}");
}
