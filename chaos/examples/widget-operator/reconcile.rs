//! One pass over all Widgets.

use std::time::Duration;

use anyhow::Result;
use chaos::kubernetes::request::Request;
use chaos::kubernetes::resource::{CONFIG_MAPS, Resource, items, name, uid};
use chaos::kubernetes::servers::Servers;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cache::Cache;
use crate::{Bug, NAMESPACE, WIDGETS};

pub(crate) struct Reconciler<'a> {
    pub(crate) api: &'a Servers,
    pub(crate) bug: Option<Bug>,
    pub(crate) identity: &'a str,
    pub(crate) widgets: &'a Cache,
    pub(crate) config_maps: &'a Cache,
}

impl Reconciler<'_> {
    pub(crate) async fn reconcile(&self) -> Result<()> {
        // In this order, a child is never newer than the Widget by which it is deleted.
        let children = self.list(CONFIG_MAPS).await?;
        let widgets = match self.bug {
            Some(Bug::StaleList) => self.widgets.objects.borrow().clone(),
            _ => self.list(WIDGETS).await?,
        };
        for licence in children
            .iter()
            .filter(|one| one["data"]["role"] == "licence")
        {
            let is_owner = |widget: &Value| is_child(licence, widget, "licence");
            let is_orphan = match self.bug {
                Some(Bug::EdgeTriggered) => self.widgets.deleted.borrow().iter().any(is_owner),
                _ => !widgets.iter().any(is_owner),
            };
            if is_orphan {
                self.delete(licence).await?;
            }
        }
        for widget in &widgets {
            self.license(widget, &children).await?;
            self.resize(widget, &children).await?;
        }
        Ok(())
    }

    async fn license(&self, widget: &Value, children: &[Value]) -> Result<()> {
        let is_in = |all: &[Value]| all.iter().any(|one| is_child(one, widget, "licence"));
        if is_in(children) {
            return Ok(());
        }
        let metadata = match self.bug {
            Some(Bug::BlindRetry | Bug::ImpatientCreate) => json!({"generateName": "licence-"}),
            _ => json!({"name": format!("licence-{}", uid(widget))}),
        };
        let licence =
            json!({"metadata": metadata, "data": {"role": "licence", "widget": uid(widget)}});
        let created = self.create(&licence).await;
        let repeats = match self.bug {
            Some(Bug::BlindRetry) => created.is_err(),
            Some(Bug::ImpatientCreate) => !soon(|| is_in(&self.config_maps.objects.borrow())).await,
            _ => false,
        };
        match repeats {
            true => self.create(&licence).await.map(drop),
            false => created.map(drop),
        }
    }

    async fn resize(&self, widget: &Value, children: &[Value]) -> Result<()> {
        let size = widget["spec"]["size"].as_u64().unwrap_or_default();
        let mut missing = Vec::from_iter((0..size).map(|index| owned(widget, "shard", index)));
        let mut excess = Vec::new();
        for shard in children.iter().filter(|one| is_child(one, widget, "shard")) {
            match missing.iter().position(|one| name(one) == name(shard)) {
                Some(position) => drop(missing.remove(position)),
                None => excess.push(shard),
            }
        }
        let is_current =
            missing.is_empty() && excess.is_empty() && widget["status"]["size"] == size;
        let is_foreign = |lock: &Value| lock["data"]["holder"] != self.identity;
        let lock = match children.iter().find(|one| is_child(one, widget, "lock")) {
            Some(lock) if self.bug == Some(Bug::HeldLock) && is_foreign(lock) => return Ok(()),
            Some(lock) => lock.clone(),
            None if is_current => return Ok(()),
            None => {
                let mut lock = owned(widget, "lock", 0);
                lock["data"]["holder"] = self.identity.into();
                self.create(&lock).await?
            }
        };
        for shard in &missing {
            self.create(shard).await?;
        }
        for shard in excess {
            self.delete(shard).await?;
        }
        let mut updated = widget.clone();
        updated["status"] = json!({"size": size});
        let update = Request::update(WIDGETS, &NAMESPACE, name(widget), updated);
        self.send(update.subresource("status")).await?;
        self.delete(&lock).await
    }

    async fn list(&self, resource: Resource) -> Result<Vec<Value>> {
        Ok(items(&self.send(Request::list(resource, &NAMESPACE)).await?).to_vec())
    }

    async fn create(&self, object: &Value) -> Result<Value> {
        self.send(Request::create(CONFIG_MAPS, &NAMESPACE, object.clone()))
            .await
    }

    async fn delete(&self, object: &Value) -> Result<()> {
        let mut request = Request::delete(CONFIG_MAPS, &NAMESPACE, name(object));
        if self.bug != Some(Bug::UnfencedDelete) {
            request = request.body(json!({"preconditions": {"uid": uid(object)}}));
        }
        self.send(request).await.map(drop)
    }

    async fn send(&self, request: Request) -> Result<Value> {
        let request = request.timeout(Duration::from_secs(60));
        self.api.send(0, &request).await.into_result()
    }
}

fn is_child(child: &Value, widget: &Value, role: &str) -> bool {
    child["data"]["role"] == role && child["data"]["widget"] == uid(widget)
}

fn owned(widget: &Value, role: &str, index: u64) -> Value {
    let owner = json!({"apiVersion": WIDGETS.api, "kind": "Widget", "name": name(widget), "uid": uid(widget)});
    json!({
        "metadata": {"name": format!("{}-{role}-{index}", name(widget)), "ownerReferences": [owner]},
        "data": {"role": role, "widget": uid(widget)},
    })
}

/// Whether the condition holds within a second.
async fn soon(holds: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + Duration::from_secs(1);
    while !holds() && Instant::now() < deadline {
        sleep(Duration::from_millis(10)).await;
    }
    holds()
}
