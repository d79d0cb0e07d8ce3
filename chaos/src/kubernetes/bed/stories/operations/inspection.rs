//! Waits for the cluster after a step, and records what the checkers judge.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::Operator;
use crate::kubernetes::bed::events::Event;
use crate::kubernetes::bed::setup::NAMESPACE;
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, SECRETS};
use crate::kubernetes::workloads::objects;

const MARKER: &str = "marker";

impl Operator<'_> {
    pub(super) async fn inspect(&mut self) -> Result<()> {
        self.until_in_service().await?;
        self.application.until_writing().await?;
        self.application.inspect()?;
        let marker = self
            .bed
            .api(Request::get(SECRETS, NAMESPACE, MARKER))
            .await?;
        self.bed.record(&Event::Marker {
            expected: self.marker,
            found: fields::text(&marker, "/metadata/annotations/number").parse()?,
        });
        self.write_marker().await?;
        self.record_status().await
    }

    /// Waits until all masters vote and all nodes are ready.
    pub(super) async fn until_in_service(&mut self) -> Result<()> {
        let bed = self.bed;
        let master = self.any_master()?;
        let all_vote = async || {
            let status = self.status(&master, "").await?;
            ensure!(
                fields::array(&status, "/troubles").is_empty(),
                "{}",
                status["troubles"]
            );
            let quorum = &status["quorum"];
            ensure!(
                quorum["voters"] == self.masters.len(),
                "the quorum is {quorum}"
            );
            Ok(())
        };
        bed.until("all masters serve", all_vote).await?;
        bed.reconnect(&self.masters).await?;
        for node in &self.nodes {
            let is_ready = async || {
                bed.provider.power_on(node).await?;
                bed.check_node(node).await
            };
            bed.until(&format!("{node} is ready"), is_ready).await?;
        }
        for host in self.lost.drain(..) {
            bed.record(&Event::Returned(host));
        }
        Ok(())
    }

    /// Returns the revision of the write.
    pub(super) async fn write_marker(&mut self) -> Result<i64> {
        self.marker = self.bed.recorder.now_ns();
        let fields = json!({"metadata": {"annotations": {"number": self.marker.to_string()}}});
        let marker = objects::object((SECRETS, "Secret"), MARKER, MARKER, fields);
        let write = Request::apply(SECRETS, NAMESPACE, MARKER, "chaos", marker);
        let written = self.bed.until("the API accepts a write", async || {
            self.bed.api(write.clone()).await
        });
        resource::revision(&written.await?).context("the marker has no revision")
    }

    /// Records the verdicts on a master and with only a kubeconfig.
    pub(super) async fn record_status(&mut self) -> Result<()> {
        let master = self.any_master()?;
        for flags in ["", "--kubeconfig admin.kubeconfig"] {
            let status = self.status(&master, flags).await?;
            self.bed
                .recorder
                .note("operator", "verdict", status["verdict"].clone());
            self.bed.record(&Event::Status {
                state: fields::text(&status, "/verdict/state").to_owned(),
                masters: self.masters.len(),
                powered: self.powered_masters().len(),
            });
        }
        Ok(())
    }

    async fn status(&self, master: &str, flags: &str) -> Result<Value> {
        let line = format!(
            "cp /etc/trireme/admin.kubeconfig .; trireme status -o json {flags} 2>errors | grep . || cat errors"
        );
        let text = self.bed.site.sh(master, &line).await?;
        text.parse()
            .with_context(|| format!("`trireme status` prints {text}"))
    }
}
