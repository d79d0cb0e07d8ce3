//! The cost of API extensions, with the CRDs and policies of public projects.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::api::{Run, SETTLING, load, objects};
use crate::http::{Request, SerialConnection, wait_for};
use crate::webhook::Webhook;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
const ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes";
const LISTED_ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/kube-public/httproutes";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Upstream applies a new policy or webhook after a delay that no client can observe.
const CONFIGURATION_DELAY: Duration = Duration::from_secs(3);

impl Run<'_> {
    /// Runs the measurements whose data is given. Each leaves its configuration behind, so their order matters.
    pub(crate) async fn extensions(&self) -> Result<()> {
        let options = self.options;
        if let Some(crd) = options
            .httproute_crd
            .as_ref()
            .filter(|_| options.wants("custom-resources"))
        {
            self.custom_resources(crd).await?;
        }
        if let Some(library) = options
            .policies
            .as_ref()
            .filter(|_| options.wants("policies"))
        {
            self.policies(library).await?;
        }
        if options.wants("webhook") {
            self.webhook().await?;
        }
        if let Some(dir) = options.crds.as_ref().filter(|_| options.wants("crds")) {
            self.idle_crds(dir).await?;
        }
        Ok(())
    }

    async fn create(&self, path: &str, body: String) -> Result<()> {
        let mut connection = SerialConnection::open(&self.targets[0]).await?;
        let request = Request::post(path, body).content_type("application/yaml");
        let answer = connection.call(&request).await?;
        answer.success().map(drop).context(path.to_owned())
    }

    async fn custom_resources(&self, crd: &Path) -> Result<()> {
        self.create(CRDS, read(crd)?).await?;
        wait_for(&self.targets[0], ROUTES).await?;
        let route = |path, worker, at| {
            Request::post(path, objects::http_route(&format!("r-{worker}-{at}")))
        };
        let (workers, each) = (self.options.connections, self.options.pods_per_connection());
        load::each(self.targets, workers, each, &|worker, at| {
            route(LISTED_ROUTES, worker, at)
        })
        .await?;
        self.list("list HTTPRoutes", LISTED_ROUTES, "application/json")
            .await?;
        self.closed("create HTTPRoutes", |worker, at| route(ROUTES, worker, at))
            .await
    }

    /// Binds every policy with the action `Audit`, so that all are evaluated and the pods are created.
    async fn policies(&self, library: &Path) -> Result<()> {
        let parameters = "/apis/kubescape.io/v1/controlconfigurations";
        let configuration = library.join("configuration");
        self.create(
            CRDS,
            read(&configuration.join("policy-configuration-definition.yaml"))?,
        )
        .await?;
        wait_for(&self.targets[0], parameters).await?;
        self.create(
            parameters,
            read(&configuration.join("basic-control-configuration.yaml"))?,
        )
        .await?;
        for control in files(&library.join("controls"))?
            .iter()
            .filter(|path| path.is_dir())
        {
            let policy = read(&control.join("policy.yaml"))?;
            let name = policy.lines().find_map(|line| line.strip_prefix("  name:"));
            let name = name
                .context("a policy has no name")?
                .trim_matches([' ', '"']);
            let binding = json!({"metadata": {"name": name}, "spec": {
                "policyName": name,
                "validationActions": ["Audit"],
                "paramRef": {"name": "basic-control-configuration", "parameterNotFoundAction": "Deny"},
            }});
            self.create(&format!("{ADMISSION}/validatingadmissionpolicies"), policy)
                .await?;
            self.create(
                &format!("{ADMISSION}/validatingadmissionpolicybindings"),
                binding.to_string(),
            )
            .await?;
        }
        tokio::time::sleep(CONFIGURATION_DELAY).await;
        let pods = "/api/v1/namespaces/kube-public/pods";
        let pod = |worker, at| Request::post(pods, objects::pod(&format!("policy-{worker}-{at}")));
        self.closed("pods under policies", pod).await
    }

    async fn webhook(&self) -> Result<()> {
        let webhook = Webhook::start().await?;
        let configuration = json!({"metadata": {"name": "bench"}, "webhooks": [{
            "name": "bench.example.com",
            "clientConfig": webhook.client_config(),
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}],
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-node-lease"}},
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        }]});
        self.create(
            &format!("{ADMISSION}/validatingwebhookconfigurations"),
            configuration.to_string(),
        )
        .await?;
        tokio::time::sleep(CONFIGURATION_DELAY).await;
        let path = "/api/v1/namespaces/kube-node-lease/configmaps";
        let map =
            |worker, at| Request::post(path, objects::config_map(&format!("hook-{worker}-{at}")));
        self.closed("writes via a webhook", map).await?;
        ensure!(webhook.calls() > 0, "the webhook was not called");
        Ok(())
    }

    /// The memory of CRDs that were each listed once, and the rate of other writes before and beside them.
    async fn idle_crds(&self, dir: &Path) -> Result<()> {
        tokio::time::sleep(SETTLING).await;
        let map = |prefix| {
            move |worker, at| {
                Request::post(
                    CONFIG_MAPS,
                    objects::config_map(&format!("{prefix}-{worker}-{at}")),
                )
            }
        };
        self.closed("writes without CRDs", map("before")).await?;
        tokio::time::sleep(SETTLING).await;
        let before = self.subject.memory();
        let mut lists = Vec::new();
        for path in files(dir)?.iter().take(self.options.crds_max) {
            let text = read(path)?;
            let spec = &serde_json::from_str::<Value>(&text)?["spec"];
            let parts = [
                &spec["group"],
                &spec["versions"][0]["name"],
                &spec["names"]["plural"],
            ];
            lists.push(format!(
                "/apis/{}",
                parts
                    .map(|part| part.as_str().unwrap_or_default())
                    .join("/")
            ));
            load::each(self.targets, 1, 1, &|_, _| {
                Request::post(CRDS, text.clone())
            })
            .await?;
        }
        for target in self.targets {
            for path in lists.iter().map(String::as_str).chain(["/openapi/v3"]) {
                wait_for(target, path).await?;
            }
        }
        tokio::time::sleep(SETTLING).await;
        let added = self.subject.memory().saturating_sub(before) >> 10;
        self.report.begin(self.subject.name(), "memory");
        self.report
            .add("per CRD", added as f64 / lists.len() as f64, "KiB");
        self.closed("writes beside CRDs", map("beside")).await
    }
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// The entries of a directory, sorted.
fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries =
        std::fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let mut paths = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}
