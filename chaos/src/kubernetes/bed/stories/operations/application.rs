//! Two databases with ReadWriteOncePod volumes, of which one moves between nodes, and for each backup a Job and a volume that is being deleted.
//!
//! The containers leave their traces in files, which no restore rewinds.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use client::restore::HOLD_LABEL;
use hosts::bed::{HOSTS, IMAGE, SHARED};
use serde_json::{Value, json};

use crate::dice::Dice;
use crate::kubernetes::bed::events::Event;
use crate::kubernetes::bed::service::journals_dir;
use crate::kubernetes::bed::setup::Bed;
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{
    self, CLAIMS, JOBS, NAMESPACES, PERSISTENT_VOLUMES, PODS, Resource, SERVICE_ACCOUNTS,
    STATEFUL_SETS,
};
use crate::kubernetes::workloads::{journals, objects};

pub(super) const NAMESPACE: &str = "application";
const HOSTNAME: &str = "kubernetes.io/hostname";
const NODE: &str = "node-1";
const DATABASE: &str = "db";
const DATABASE_POD: &str = "db-0";
const MOVER: &str = "mover";
const MOVER_POD: &str = "mover-0";
/// A container ignores SIGTERM for so many seconds, as a database that shuts down.
const SHUTDOWN_SECONDS: u32 = 5;
/// Only the scenario writes this file into a volume.
const DATA_FILE: &str = "data";

pub(super) struct Application<'a> {
    bed: &'a Bed,
    /// The volumes to keep. The first one is the database's.
    volumes: Vec<String>,
}

/// A Job and a pod that wait for a file. Both, the file and the pod's claim have this name.
pub(super) struct Work {
    name: String,
    volume: String,
}

impl<'a> Application<'a> {
    pub(super) async fn create(bed: &'a Bed) -> Result<Application<'a>> {
        fs::create_dir_all(journals_dir())?;
        fs::create_dir_all(format!("{SHARED}/indexes"))?;
        let mut application = Application {
            bed,
            volumes: Vec::new(),
        };
        let mut namespace =
            objects::object((NAMESPACES, "Namespace"), NAMESPACE, NAMESPACE, json!({}));
        // Its pods mount a hostPath.
        namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = "privileged".into();
        bed.api(Request::apply(
            NAMESPACES, "", NAMESPACE, "chaos", namespace,
        ))
        .await?;
        application
            .apply(
                (SERVICE_ACCOUNTS, "ServiceAccount"),
                objects::ACCOUNT,
                json!({}),
            )
            .await?;
        application.apply_database(DATABASE, NODE).await?;
        application.create_shared_volume().await?;
        application.apply_database(MOVER, NODE).await?;
        let volume = application.create_volume(DATABASE, DATABASE_POD).await?;
        application.volumes.push(volume);
        Ok(application)
    }

    /// Leaves a Job with a completed, a running and a future index, and a claim that ends with its stopping pod.
    pub(super) async fn begin_work(&self, number: usize) -> Result<Work> {
        let name = format!("work-{number}");
        let wait = format!("until [ -e /shared/{name} ]; do sleep 0.5; done");
        let script = format!(
            "[ $JOB_COMPLETION_INDEX = 0 ] || {wait}; echo >>/shared/indexes/{name}-$JOB_COMPLETION_INDEX"
        );
        let mut spec = pod_spec(&script, None);
        spec["restartPolicy"] = "Never".into();
        let job = json!({"spec": {"completionMode": "Indexed", "completions": 3, "template": objects::template(&name, &spec)}});
        self.apply((JOBS, "Job"), &name, job).await?;

        let mut spec = pod_spec(&wait, Some(&name));
        spec["terminationGracePeriodSeconds"] = 3600.into();
        self.apply((PODS, "Pod"), &name, json!({"spec": spec}))
            .await?;
        let volume = self.create_volume(&name, &name).await?;
        for resource in [CLAIMS, PODS] {
            self.bed
                .api(Request::delete(resource, NAMESPACE, &name))
                .await?;
        }
        self.until(JOBS, &name, |job| {
            job["status"]["succeeded"] == 1 && job["status"]["ready"] == 1
        })
        .await?;
        Ok(Work { name, volume })
    }

    /// The Job completes and may be deleted, the volume is erased or saved, and the database gets a new pod.
    pub(super) async fn finish_work(
        &mut self,
        Work { name, volume }: Work,
        dice: &mut Dice,
    ) -> Result<()> {
        if dice.chance(75) {
            self.retain(&volume).await?;
            self.volumes.push(volume);
        }
        fs::write(format!("{SHARED}/{name}"), "")?;
        self.bed.delete(PODS, NAMESPACE, DATABASE_POD).await?;
        self.bed.delete(CLAIMS, NAMESPACE, &name).await?;
        self.until(JOBS, &name, |job| fields::has_condition(job, "Complete"))
            .await?;
        if dice.chance(50) {
            self.bed.delete(JOBS, NAMESPACE, &name).await?;
        }
        self.until_writing().await
    }

    /// Moves the second database to another of the `nodes`, if there is one.
    pub(super) async fn move_database(&self, nodes: &[String]) -> Result<()> {
        let pod = self
            .bed
            .find(PODS, NAMESPACE, MOVER_POD)
            .await?
            .unwrap_or_default();
        let next = nodes
            .iter()
            .find(|one| *one != fields::node_name(&pod))
            .map_or(NODE, String::as_str);
        self.apply_database(MOVER, next).await?;
        self.until(STATEFUL_SETS, MOVER, |set| {
            set["status"]["observedGeneration"] == set["metadata"]["generation"]
        })
        .await?;
        self.delete_mover(nodes).await?;
        self.until(PODS, MOVER_POD, |pod| fields::phase(pod) == "Running")
            .await
    }

    /// A machine that is not among the `nodes` was reset, and confirms no deletion.
    async fn delete_mover(&self, nodes: &[String]) -> Result<()> {
        match self.bed.find(PODS, NAMESPACE, MOVER_POD).await? {
            Some(pod) if !nodes.iter().any(|one| one == fields::node_name(&pod)) => {
                let options =
                    json!({"gracePeriodSeconds": 0, "preconditions": {"uid": resource::uid(&pod)}});
                self.bed
                    .if_found(&Request::delete(PODS, NAMESPACE, MOVER_POD).body(options))
                    .await
                    .map(drop)
            }
            _ => self.bed.delete(PODS, NAMESPACE, MOVER_POD).await,
        }
    }

    pub(super) async fn delete_namespace(&self, nodes: &[String]) -> Result<()> {
        self.bed.delete(STATEFUL_SETS, NAMESPACE, MOVER).await?;
        self.delete_mover(nodes).await?;
        self.retain(&self.volumes[0]).await?;
        self.bed.delete(NAMESPACES, "", NAMESPACE).await
    }

    /// Deletes the held Jobs, since all have finished, and keeps the held volumes that are wanted.
    pub(super) async fn review_held(&self) -> Result<()> {
        for (resource, namespace) in [(JOBS, NAMESPACE), (PERSISTENT_VOLUMES, "")] {
            let held = self
                .bed
                .api(Request::list(resource, namespace).query("labelSelector", HOLD_LABEL))
                .await?;
            for name in resource::items(&held).iter().map(resource::name) {
                if resource == JOBS {
                    self.bed.delete(JOBS, namespace, name).await?;
                } else if self.volumes.iter().any(|one| one == name) {
                    let patch = json!({"metadata": {"labels": {HOLD_LABEL: null}}});
                    self.bed
                        .api(Request::patch(resource, "", name, patch))
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Waits until the database's present pod writes, and has its first volume.
    pub(super) async fn until_writing(&self) -> Result<()> {
        let journal = || fs::read_to_string(format!("{}/{DATABASE_POD}", journals_dir()));
        let before = journal()?.len();
        let writes =
            |pod: &Value| journal().is_ok_and(|text| text[before..].contains(resource::uid(pod)));
        self.until(PODS, DATABASE_POD, writes).await?;
        self.until(CLAIMS, DATABASE, |claim| {
            claim["spec"]["volumeName"] == self.volumes[0]
        })
        .await
    }

    /// Records the volumes and the runs of the Jobs' indexes.
    pub(super) fn inspect(&self) -> Result<()> {
        for name in self.volumes.clone() {
            // A directory that is only kept will be erased.
            let is_deleted = data_file(".kept").with_file_name(&name).try_exists()?;
            let is_intact = data_file(&name).try_exists()? && !is_deleted;
            self.bed.record(&Event::Volume { name, is_intact });
        }
        for entry in fs::read_dir(format!("{SHARED}/indexes"))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let runs = fs::read_to_string(entry.path())?.lines().count();
            self.bed.record(&Event::Index { name, runs });
        }
        Ok(())
    }

    async fn apply_database(&self, name: &str, node: &str) -> Result<()> {
        let mut spec = database_spec(name);
        spec["nodeSelector"][HOSTNAME] = node.into();
        let set = json!({"spec": {
            "updateStrategy": {"type": "OnDelete"},
            "selector": {"matchLabels": fields::labels(name)},
            "template": objects::template(name, &spec),
        }});
        self.apply((STATEFUL_SETS, "StatefulSet"), name, set).await
    }

    /// A volume that all nodes reach, as on NFS, and its claim.
    async fn create_shared_volume(&self) -> Result<()> {
        let mut claim = exclusive_claim();
        claim["spec"]["storageClassName"] = "".into();
        let spec = json!({"accessModes": ["ReadWriteOncePod"], "capacity": {"storage": "1Mi"}, "hostPath": {"path": SHARED}});
        self.apply(
            (PERSISTENT_VOLUMES, "PersistentVolume"),
            MOVER,
            json!({"spec": spec}),
        )
        .await?;
        self.apply((CLAIMS, "PersistentVolumeClaim"), MOVER, claim)
            .await
    }

    /// Creates the claim that a pod waits for, and returns its volume.
    async fn create_volume(&self, claim: &str, pod: &str) -> Result<String> {
        self.apply((CLAIMS, "PersistentVolumeClaim"), claim, exclusive_claim())
            .await?;
        self.until(PODS, pod, |pod| fields::phase(pod) == "Running")
            .await?;
        let claim = self.bed.api(Request::get(CLAIMS, NAMESPACE, claim)).await?;
        let volume = fields::text(&claim, "/spec/volumeName");
        fs::write(data_file(volume), "").context("cannot write to the volume")?;
        Ok(volume.to_owned())
    }

    async fn retain(&self, volume: &str) -> Result<()> {
        let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
        self.bed
            .api(Request::patch(PERSISTENT_VOLUMES, "", volume, patch))
            .await
            .map(drop)
    }

    async fn apply(&self, kind: (Resource, &str), name: &str, fields: Value) -> Result<()> {
        let namespace = if kind.0.is_namespaced { NAMESPACE } else { "" };
        let object = objects::object(kind, name, name, fields);
        self.bed
            .api(Request::apply(kind.0, namespace, name, "chaos", object))
            .await
            .map(drop)
    }

    async fn until(
        &self,
        resource: Resource,
        name: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        let check = async || {
            let object = self
                .bed
                .api(Request::get(resource, NAMESPACE, name))
                .await?;
            ensure!(holds(&object), "it has the status {}", object["status"]);
            Ok(())
        };
        self.bed
            .until(&format!("{}/{name} makes progress", resource.plural), check)
            .await
    }
}

fn exclusive_claim() -> Value {
    json!({"spec": {"accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": "1Mi"}}}})
}

fn data_file(volume: &str) -> PathBuf {
    format!("{HOSTS}/{NODE}/root/var/lib/trireme-volumes/{volume}/{DATA_FILE}").into()
}

/// A restored pod has its old UID, so each start writes the journal under a name of its own.
fn database_spec(claim: &str) -> Value {
    let writer = journals::writer_spec("$(POD_NAME)");
    let writer = fields::text(&writer, "/containers/0/command/2");
    let script = format!("POD_UID=$POD_UID/`cat /proc/sys/kernel/random/uuid`\n({writer}) & wait");
    pod_spec(&script, Some(claim))
}

fn pod_spec(script: &str, claim: Option<&str>) -> Value {
    let host_path = |name: &str, path: &str| json!({"name": name, "hostPath": {"path": path}});
    let mut volumes = vec![
        host_path("journals", &journals_dir()),
        host_path("shared", SHARED),
    ];
    volumes.extend(
        claim.map(|claim| json!({"name": "data", "persistentVolumeClaim": {"claimName": claim}})),
    );
    let mount = |volume: &Value| json!({"name": volume["name"], "mountPath": format!("/{}", fields::text(volume, "/name"))});
    let mut spec = journals::writer_spec("$(POD_NAME)");
    spec["schedulerName"] = "default-scheduler".into();
    spec["nodeSelector"] = json!({HOSTNAME: NODE});
    spec["terminationGracePeriodSeconds"] = SHUTDOWN_SECONDS.into();
    let container = &mut spec["containers"][0];
    container["image"] = IMAGE.into();
    container["command"][2] = script.into();
    container["volumeMounts"] = volumes.iter().map(mount).collect();
    spec["volumes"] = volumes.into();
    spec
}
