//! What waits after a restore, and `backup confirm`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Host, Site, drill};
use crate::support::until;

fn kubectl(master: &Host, line: &str) -> String {
    master
        .kubectl()
        .must(&Vec::from_iter(line.split(' ')))
        .trim()
        .into()
}

fn create(master: &Host, object: &Value) {
    let path = master.path("object.json");
    std::fs::write(&path, object.to_string()).unwrap();
    kubectl(master, &format!("create -f {}", path.display()));
}

fn pods(master: &Host, job: &str) -> String {
    kubectl(master, &format!("get pods -l job-name={job} -o name"))
}

/// Returns its pod.
fn start_job(master: &Host, name: &str) -> String {
    kubectl(master, &format!("create job {name} --image=none"));
    until("the Job has a pod", || !pods(master, name).is_empty());
    pods(master, name)
}

fn held(master: &Host) -> String {
    kubectl(
        master,
        "get nodes,pv,jobs,cronjobs -l trireme.io/unconfirmed-restore -o jsonpath={.items[*].metadata.name}",
    )
}

fn wait_for_hold_event(master: &Host, name: &str) {
    let line = format!(
        "get events -o name --field-selector reason=RestoreUnconfirmed,involvedObject.name={name}"
    );
    until(&format!("{name} waits"), || {
        !kubectl(master, &line).is_empty()
    });
}

fn status(master: &Host) -> String {
    master.sh("trireme status 2>&1 || true")
}

fn status_by_api(master: &Host) -> String {
    master.sh("cp /etc/trireme/admin.kubeconfig .; trireme status --kubeconfig admin.kubeconfig 2>&1 || true")
}

#[test]
fn a_restore_in_place_does_nothing_irreversible_until_it_is_confirmed() {
    drill(|site: &Site| {
        let masters = site.cluster(3, "");
        let (m1, m3) = (&masters[0], &masters[2]);
        let node = site.host("stays");
        node.join_node(m1);
        node.start();
        until("the node registers", || {
            m1.kubectl().succeeds(&["cordon", "stays"])
        });
        create(
            m1,
            &json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "left"}}),
        );
        create(
            m1,
            &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": {
                "capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Delete",
                "csi": {"driver": "none", "volumeHandle": "a"}, "claimRef": {"namespace": "default", "name": "c", "uid": "gone"},
            }}),
        );
        kubectl(m1, "create cronjob yearly --image=none --schedule=@yearly");
        let finishing = start_job(m1, "finishes");
        start_job(m1, "unknown");
        m1.sh("trireme backup save b");

        kubectl(
            m1,
            &format!(
                r#"patch {finishing} --subresource=status -p {{"status":{{"phase":"Succeeded"}}}}"#
            ),
        );
        kubectl(
            m1,
            "wait --for=condition=Complete job/finishes --timeout=60s",
        );
        kubectl(m1, &format!("delete {finishing} job/unknown node/left"));
        until("its pod is gone", || pods(m1, "unknown").is_empty());
        kubectl(m1, "uncordon stays");
        kubectl(m1, "taint node stays repair:NoSchedule");
        m3.kill();
        until("the API alone shows the missing voter", || {
            status_by_api(m1).contains("only 2 of 3 voters")
        });
        m1.sh("trireme backup restore --in-place --yes b");
        // The second restore compares with rewound state.
        let plan = m1.sh("trireme backup restore --in-place --yes b");
        for words in [
            "stay finished:\n    default/finishes",
            "as NotReady:\n    left",
        ] {
            assert!(plan.contains(words), "{plan}");
        }

        kubectl(
            m1,
            r#"patch cronjob/yearly --subresource=status -p {"status":{"lastScheduleTime":"2020-01-01T00:00:00Z"}}"#,
        );
        wait_for_hold_event(m1, "unknown");
        wait_for_hold_event(m1, "yearly");
        start_job(m1, "new");
        until("the node that reports is released", || {
            held(m1) == "left disk unknown yearly"
        });
        assert_eq!(pods(m1, "unknown") + &pods(m1, "finishes"), "");
        let spec = kubectl(m1, "get node/stays -o jsonpath={.spec}");
        assert!(
            spec.contains("repair") && !spec.contains(r#""unschedulable":true"#),
            "{spec}"
        );
        let policy = "get pv/disk -o jsonpath={.spec.persistentVolumeReclaimPolicy}";
        assert_eq!(kubectl(m1, policy), "Retain");
        until("status lists what waits", || {
            status(m1).contains("Jobs create no pods (1: default/unknown)")
        });

        assert!(m1.fails("trireme backup confirm").contains("add --yes"));
        assert!(m1.sh("trireme backup confirm --yes").contains("RUN AGAIN"));
        assert_eq!(
            [
                held(m1),
                kubectl(m1, policy),
                kubectl(m1, "get nodes -o name")
            ],
            ["", "Delete", "node/stays"]
        );
        until("the Job continues", || !pods(m1, "unknown").is_empty());
        until("the CronJob runs", || {
            kubectl(m1, "get jobs -o name").contains("yearly")
        });
        until("the third master is missed", || {
            status(m1).contains("has not followed the restore")
        });
        until("the API tells that too", || {
            status_by_api(m1).contains("has not followed the restore")
        });
        m3.start();
        until("nothing is left of the restore", || {
            m1.sh("trireme backup confirm --yes || true")
                .contains("no restore waits")
        });
    });
}

#[test]
fn every_other_whole_restore_waits_for_a_confirmation_too() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        start_job(master, "job");
        master.sh("trireme backup save b; trireme backup secret > secret");
        let anew = format!(
            "trireme reset --yes --force; trireme backup restore b --secret-file secret --address {}",
            master.address
        );
        for (command, words) in [
            (
                "trireme backup restore --in-place --yes b",
                "has come or gone",
            ),
            ("trireme recover --yes /var/lib/trireme/store", "is unknown"),
            (&anew, "is unknown"),
        ] {
            master.stop();
            let plan = master.sh(command);
            assert!(
                plan.contains(words) && plan.contains("default/job"),
                "{plan}"
            );
            master.start();
            master.wait_ready();
            assert_eq!(held(master), "job", "{command}");
            until("status says so", || {
                status(master).contains("restored, unconfirmed")
            });
            master.sh("trireme backup confirm --yes");
            assert_eq!(held(master), "");
        }
    });
}

#[test]
fn a_pod_that_may_have_moved_waits_until_all_nodes_have_reported() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let node = site.host("late");
        node.join_node(master);
        node.start();
        let labels = json!({"app": "db"});
        create(
            master,
            &json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "none"}]}},
            }}),
        );
        let phases = ["get", "pods", "-o=jsonpath={..phase}"];
        master.kubectl().prints(&phases, "Running");
        node.stop();
        master.stop();
        let plan = master.sh("trireme recover --yes /var/lib/trireme/store");
        assert!(plan.contains("have reported:\n    default/db-0"), "{plan}");
        master.start();
        master.wait_ready();
        let line = "get pods -l trireme.io/unconfirmed-restore=awaits-nodes -o name";
        assert_eq!(kubectl(master, line), "pod/db-0");

        node.start();
        until("the node reports", || held(master).is_empty());
        assert_eq!(kubectl(master, line), "pod/db-0");
        master.kubectl().prints_within(
            std::time::Duration::from_secs(150),
            &Vec::from_iter(line.split(' ')),
            str::is_empty,
            "no held pod",
        );
        assert_eq!(kubectl(master, "get pods -o name"), "pod/db-0");
    });
}

#[test]
fn the_restore_of_a_namespace_waits_for_the_same_confirmation() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        for job in ["by-hand", "paused", "waits"] {
            start_job(master, job);
        }
        kubectl(master, r#"patch job/paused -p {"spec":{"suspend":true}}"#);
        kubectl(master, "run once --image=none --restart=Never");
        master.sh("trireme backup save b");
        kubectl(master, "delete jobs,pods --all");
        master.sh("trireme backup restore b --namespace default --yes");

        kubectl(master, r#"patch job/by-hand -p {"spec":{"suspend":false}}"#);
        until("that Job runs", || !pods(master, "by-hand").is_empty());
        until("status lists the others", || {
            let text = status(master);
            text.contains("no pods (1: default/waits)") && text.contains("start (1: default/once)")
        });
        master.sh("trireme backup confirm --yes");
        assert_eq!(held(master), "");
        assert_eq!(
            kubectl(master, "get jobs -o jsonpath={..spec.suspend}"),
            "false true false"
        );
        assert_eq!(
            kubectl(master, "get pod/once -o jsonpath={.spec.schedulingGates}"),
            ""
        );
    });
}

#[test]
fn a_restore_on_a_new_machine_learns_from_the_archive() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let is_archived = |name: &str| {
            master
                .sh(&format!(
                    "trireme backup get configmap {name} -n default || true"
                ))
                .contains(name)
        };
        kubectl(master, "create configmap first");
        until("the archive has begun", || is_archived("first"));
        let pod = start_job(master, "job");
        let revision = kubectl(
            master,
            &format!("get {pod} -o jsonpath={{.metadata.resourceVersion}}"),
        );
        kubectl(
            master,
            &format!(r#"patch {pod} --subresource=status -p {{"status":{{"phase":"Succeeded"}}}}"#),
        );
        kubectl(
            master,
            "wait --for=condition=Complete job/job --timeout=60s",
        );
        kubectl(master, "create configmap last");
        until("the archive has the end of the Job", || is_archived("last"));
        master.stop();
        let plan = master.sh(&format!(
            "trireme reset --yes --force; trireme backup restore /var/lib/trireme/store-backups --at {revision} --address {}",
            master.address
        ));
        assert!(plan.contains("stay finished:\n    default/job"), "{plan}");
    });
}

#[test]
fn a_restore_and_a_rotation_go_on_while_a_witness_leads() {
    drill(|site: &Site| {
        let masters = site.cluster(2, "");
        let (m1, m2) = (&masters[0], &masters[1]);
        let [witness, node] = ["witness", "late"].map(|name| site.host(name));
        witness.join_master(m1, "--witness");
        witness.start();
        m1.wait_voters(3);
        node.join_node(m1);
        node.start();
        until("the node registers", || {
            m1.kubectl().succeeds(&["get", "node/late"])
        });
        node.stop();
        m1.sh("trireme backup save b; trireme backup restore --in-place --yes b");
        assert_eq!(held(m1), "late");
        m1.sh("trireme secrets rotate");

        m1.sh(&format!("ip route add blackhole {}", m2.address));
        m2.sh(&format!("ip route add blackhole {}", m1.address));
        let witness_leads = || {
            let list = m1.sh("trireme member list -o json || true");
            let list: Value = serde_json::from_str(&list).unwrap_or_default();
            let mut members = list["members"].as_array().into_iter().flatten();
            members.any(|one| one["name"] == "witness" && one["isLeader"] == true)
        };
        until("the witness leads", witness_leads);
        until("the status counts the master behind it", || {
            let status = m1.sh("trireme status || true");
            status.contains("3 of 3 voters up") && !status.contains("Not responding")
        });
        node.start();
        let line = [
            "get",
            "nodes",
            "-l=!trireme.io/unconfirmed-restore",
            "-o=name",
        ];
        m1.kubectl().prints(&line, "node/late");
        m1.sh("timeout 60 trireme secrets retire");
        assert!(witness_leads());
    });
}

/// Ends the running pods of a Job as their node would. Returns their names.
fn finish_pods(master: &Host, job: &str) -> Vec<String> {
    let list =
        format!("kubectl get pods -l job-name={job} -o name --field-selector status.phase=Pending");
    let end = r#"kubectl patch $pod --subresource=status -p '{"status":{"phase":"Succeeded"}}'"#;
    let script = format!("for pod in $({list}); do {end} >&2 && echo $pod; done; true");
    let ended = master.sh(&format!(
        "export KUBECONFIG=/etc/trireme/admin.kubeconfig; {script}"
    ));
    ended.lines().map(String::from).collect()
}

#[test]
fn work_that_ends_during_a_restore_in_place_is_done_once() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "none"}]});
        let spec = json!({"completions": 1000, "parallelism": 2, "template": {"spec": pod}});
        create(
            master,
            &json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "work"}, "spec": spec}),
        );
        master.sh("trireme backup save b");
        let mut ended = BTreeSet::new();
        until("the Job is past the pods of the backup", || {
            ended.extend(finish_pods(master, "work"));
            ended.len() > 2
        });

        // A restore that fails lets the controllers go on at once.
        master.sh("touch /var/lib/trireme/store/restore.new");
        master.fails("trireme backup restore --in-place --yes b");
        master.sh("rm /var/lib/trireme/store/restore.new");
        let holders = kubectl(master, "get leases -n kube-system");
        assert!(!holders.contains("trireme-restore"), "{holders}");

        std::thread::scope(|scope| {
            let restore = scope.spawn(|| master.sh("trireme backup restore --in-place --yes b"));
            while !restore.is_finished() {
                ended.extend(finish_pods(master, "work"));
            }
        });
        until("each pod that has ended is counted once", || {
            ended.extend(finish_pods(master, "work"));
            kubectl(master, "get job/work -o jsonpath={.status.succeeded}")
                == ended.len().to_string()
        });
        assert_eq!(held(master), "work");
    });
}

#[test]
fn neither_a_confirmation_nor_a_deletion_starts_a_pod_beside_a_silent_node() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let [live, silent] = ["live", "silent"].map(|name| site.host(name));
        for node in [&live, &silent] {
            node.join_node(master);
            node.start();
            master.kubectl().prints(&["get", "nodes"], &node.name);
        }
        let (modes, size) = (["ReadWriteOncePod"], json!({"storage": "1Mi"}));
        let volume =
            json!({"accessModes": modes, "capacity": size, "hostPath": {"path": "/shared"}});
        let claim =
            json!({"accessModes": modes, "resources": {"requests": size}, "storageClassName": ""});
        let workload = |name: &str, volumes: Value| {
            let labels = json!({"app": name});
            let containers = json!([{"name": "c", "image": "none"}]);
            let pod = json!({"containers": containers, "volumes": volumes, "nodeSelector": {"kubernetes.io/hostname": "live"}});
            json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}})
        };
        let writer = |name: &str| {
            workload(
                name,
                json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]),
            )
        };
        let (mut local, mut local_claim) = (volume.clone(), claim.clone());
        let term = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["live"]});
        local["nodeAffinity"] =
            json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [term]}]}});
        local["storageClassName"] = "local".into();
        local_claim["storageClassName"] = "local".into();
        for (version, kind, name, spec) in [
            ("v1", "PersistentVolume", "shared", volume),
            ("v1", "PersistentVolumeClaim", "shared", claim),
            ("apps/v1", "ReplicaSet", "shared", writer("shared")),
            ("v1", "PersistentVolume", "local", local),
            ("v1", "PersistentVolumeClaim", "local", local_claim),
            ("apps/v1", "ReplicaSet", "local", writer("local")),
            ("apps/v1", "StatefulSet", "db", workload("db", json!([]))),
        ] {
            create(
                master,
                &json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}),
            );
        }
        let nodes = ["get", "pods", "-o=jsonpath={..nodeName}"];
        master.kubectl().prints(&nodes, "live live live");
        silent.stop();
        master.stop();
        master.sh("trireme recover --yes /var/lib/trireme/store");
        master.start();
        master.wait_ready();

        let plan = master.sh("trireme backup confirm --yes");
        kubectl(master, "delete pods --all");
        let reasons = ["get", "pods", "-o=jsonpath={..conditions[*].message}"];
        master.kubectl().prints(&reasons, "restored from a backup");
        wait_for_hold_event(master, "db");
        master.kubectl().prints(&nodes, "live");
        let placed = "get pods --field-selector spec.nodeName=live -o jsonpath={..labels.app}";
        assert_eq!(kubectl(master, placed), "local");
        assert!(plan.contains("out-of-service): silent"), "{plan}");
        until("status names the node", || {
            status(master).contains("since the restore (1: silent)")
        });

        kubectl(
            master,
            "taint node silent node.kubernetes.io/out-of-service=off:NoExecute",
        );
        master.kubectl().prints_within(
            std::time::Duration::from_secs(150),
            &nodes,
            |shown| shown.contains("live live live"),
            "all pods on their node",
        );
        until("nothing is left of the restore", || {
            master
                .sh("trireme backup confirm --yes || true")
                .contains("no restore waits")
        });
    });
}
