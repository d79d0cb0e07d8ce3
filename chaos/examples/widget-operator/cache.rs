//! A list and a watch. Like an informer, it accepts any revision for its first list.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::Result;
use chaos::kubernetes::request::Request;
use chaos::kubernetes::resource::{Resource, items, revision, uid};
use chaos::kubernetes::servers::{BACKOFF, Servers};
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::NAMESPACE;

pub(crate) struct Cache {
    list: Request,
    revision: Cell<i64>,
    pub(crate) objects: RefCell<Vec<Value>>,
    /// The objects of all DELETED events.
    pub(crate) deleted: RefCell<Vec<Value>>,
}

impl Cache {
    pub(crate) async fn load(api: &Servers, resource: Resource) -> Result<Self> {
        let cache = Cache {
            list: Request::list(resource, &NAMESPACE).timeout(Duration::from_secs(600)),
            revision: Cell::default(),
            objects: RefCell::default(),
            deleted: RefCell::default(),
        };
        cache.replace(api, &cache.at_revision()).await?;
        Ok(cache)
    }

    fn at_revision(&self) -> Request {
        self.list
            .clone()
            .query("resourceVersion", self.revision.get())
    }

    async fn replace(&self, api: &Servers, request: &Request) -> Result<()> {
        let list = api.send(0, request).await.into_result()?;
        self.revision.set(revision(&list).unwrap_or_default());
        self.objects.replace(items(&list).to_vec());
        Ok(())
    }

    pub(crate) async fn follow(&self, api: &Servers, changed: &Notify) -> Result<()> {
        loop {
            if let Ok(mut watch) = api.watch(0, &self.at_revision()).await {
                while let Ok(Some(event)) = watch.next().await
                    && event["type"] != "ERROR"
                {
                    self.apply(&event);
                    changed.notify_one();
                }
            }
            sleep(BACKOFF.nth(0)).await;
            self.replace(api, &self.list).await?;
            changed.notify_one();
        }
    }

    fn apply(&self, event: &Value) {
        let object = event["object"].clone();
        let mut objects = self.objects.borrow_mut();
        objects.retain(|known| uid(known) != uid(&object));
        match event["type"] == "DELETED" {
            true => self.deleted.borrow_mut().push(object),
            false => objects.push(object),
        }
    }
}
