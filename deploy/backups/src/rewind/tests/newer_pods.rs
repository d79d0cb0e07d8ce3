//! Pods and bindings that the backup lacks.

use super::*;

fn template() -> Value {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]);
    json!({"restartPolicy": "Never", "containers": [{"image": "i"}], "volumes": volumes})
}

/// As admission and the scheduler complete the template.
fn job_pod() -> Value {
    let mut spec = template();
    let mount = json!({"name": "kube-api-access-x", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"});
    spec["containers"][0]["volumeMounts"] = json!([mount]);
    spec["volumes"] = json!([spec["volumes"][0], {"name": "kube-api-access-x", "projected": {}}]);
    spec["serviceAccountName"] = "default".into();
    spec["nodeName"] = "known".into();
    spec["resources"] = json!({"requests": {"cpu": "1"}});
    spec["containers"][0]["imagePullPolicy"] = "Always".into();
    let owner = json!({"kind": "Job", "uid": "j", "controller": true});
    let metadata = json!({"namespace": "a", "creationTimestamp": "then", "finalizers": TRACKED, "ownerReferences": [owner]});
    json!({"metadata": metadata, "spec": spec, "status": {"phase": "Running"}})
}

/// The label that a newer pod enters the restored state with, if it does.
fn restored_label(pod: &Value, is_suspended: bool, has_exclusive_claim: bool) -> Option<String> {
    let mut job = job(json!({})).1;
    job["spec"] = json!({"suspend": is_suspended, "template": {"spec": template()}});
    let mut present = Present::default();
    present.add("/registry/jobs/a/j", Some(&job));
    present.add("/registry/pods/a/p", Some(pod));
    let mut planner = Planner::new(Some(present));
    planner.visit("/registry/jobs/a/j", Some(&job));
    for key in ["/registry/minions/known", "/registry/namespaces/a"] {
        planner.visit(key, Some(&json!({})));
    }
    if has_exclusive_claim {
        planner.visit(
            "/registry/persistentvolumeclaims/a/c",
            Some(&exclusive_claim().1),
        );
    }
    let (_, _, added) = planner.next_added(&[u8::MAX])?;
    Some(label(&added).unwrap_or_default().into())
}

#[test]
fn a_job_keeps_only_a_pod_that_the_backup_would_create() {
    assert_eq!(restored_label(&job_pod(), false, false).unwrap(), "true");
    assert_eq!(restored_label(&job_pod(), true, false), None);
    let forgeries: [fn(&mut Value); 6] = [
        |pod| pod["metadata"]["namespace"] = "other".into(),
        |pod| pod["metadata"]["ownerReferences"][0]["controller"] = false.into(),
        |pod| pod["spec"]["hostPID"] = true.into(),
        |pod| pod["spec"]["serviceAccountName"] = "admin".into(),
        |pod| pod["spec"]["containers"][0]["image"] = "other".into(),
        |pod| pod["spec"]["volumes"][1] = json!({"name": "kube-api-access-x", "hostPath": {}}),
    ];
    for forge in forgeries {
        let mut pod = job_pod();
        forge(&mut pod);
        assert_eq!(restored_label(&pod, false, false), None, "{pod}");
    }
}

#[test]
fn the_user_of_an_exclusive_claim_on_a_newer_node_must_stop() {
    let mut pod = job_pod();
    assert_eq!(restored_label(&pod, false, true).unwrap(), "true");
    pod["spec"]["nodeName"] = "newer".into();
    assert_eq!(restored_label(&pod, false, true).unwrap(), "stopping");

    let then = [exclusive_claim(), writer("pods/a/db", "same", "")];
    let now = [
        ("minions/newer", json!({})),
        writer("pods/a/db", "same", "newer"),
    ];
    let (restored, _) = plan(&then, Some(&now));
    assert_eq!(label(&restored[1]), Some("stopping"));
    assert_eq!(restored[1]["metadata"]["deletionTimestamp"], "then");
}

#[test]
fn a_newer_pod_cannot_choose_how_long_it_stays() {
    let mut pod = writer("", "new", "known").1;
    pod["metadata"]["ownerReferences"][0]["kind"] = "StatefulSet".into();
    pod["spec"]["terminationGracePeriodSeconds"] = 31_536_000.into();
    let mut present = Present::default();
    present.add("/registry/pods/a/p", Some(&pod));
    let mut planner = Planner::new(Some(present));
    planner.visit("/registry/namespaces/a", Some(&json!({})));
    let (_, _, added) = planner.next_added(&[u8::MAX]).unwrap();
    assert_eq!(added["metadata"]["deletionGracePeriodSeconds"], 300);
    assert!(
        planner
            .describe()
            .contains("five minutes to stop:\n    a/p")
    );
}
