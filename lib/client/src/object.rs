//! Views with their type erased, so that informers, stores and indexes are compiled once.

use std::any::Any;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::json;
use crate::key::{Key, View};
use crate::meta::MetaFields;

const ONE_VIEW: &str = "an informer holds objects of its own view only";

/// The dyn-compatible part of [`View`].
pub(crate) trait Object: Any + Send + Sync {
    fn object_meta(&self) -> &dyn MetaFields;

    fn key(&self) -> Key {
        Key::of_meta(self.object_meta())
    }
}

impl<V: View> Object for V {
    fn object_meta(&self) -> &dyn MetaFields {
        self.meta()
    }
}

/// [`decode`] for one view.
pub(crate) type Decode = fn(&str) -> serde_json::Result<Arc<dyn Object>>;

/// Decodes an object for a cache: without `managedFields`, which are often most of it.
#[inline(never)]
pub(crate) fn decode<V: View>(json: &str) -> serde_json::Result<Arc<dyn Object>> {
    let mut object: V = json::from_str(json)?;
    if let Some(meta) = <dyn Any>::downcast_mut::<ObjectMeta>(object.meta_mut()) {
        meta.managed_fields = None;
    }
    // The lists of a clone have no spare capacity.
    Ok(Arc::new(object.clone()))
}

pub(crate) fn downcast<V: View>(object: Arc<dyn Object>) -> Arc<V> {
    let object: Arc<dyn Any + Send + Sync> = object;
    object.downcast().expect(ONE_VIEW)
}

pub(crate) fn downcast_ref<V: View>(object: &dyn Object) -> &V {
    let object: &dyn Any = object;
    object.downcast_ref().expect(ONE_VIEW)
}

pub(crate) fn downcast_all<V: View>(objects: Vec<Arc<dyn Object>>) -> Vec<Arc<V>> {
    // A loop, because `collect` would instantiate dozens of functions per view.
    let mut all = Vec::with_capacity(objects.len());
    for object in objects {
        all.push(downcast(object));
    }
    all
}
