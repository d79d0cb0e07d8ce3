//! Names of objects, and what every object that is held in memory has.

use std::fmt;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::Preconditions;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::meta::MetaFields;

/// Namespace and name of an object. Clones share their texts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The namespace; empty for objects of the cluster.
    pub namespace: Arc<str>,
    /// The name.
    pub name: Arc<str>,
}

impl Key {
    /// A key.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    /// The key of an object.
    pub fn of<V: View>(object: &V) -> Self {
        Self::of_meta(object.meta())
    }

    pub(crate) fn of_meta(meta: &dyn MetaFields) -> Self {
        Self::new(
            meta.namespace().unwrap_or_default(),
            meta.name().unwrap_or_default(),
        )
    }
}

/// Namespace, a slash and the name; the name alone where there is no namespace.
/// Logs and spans show the keys of queues this way.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.to_string().escape_debug())
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => f.write_str(&self.name),
            namespace => write!(f, "{namespace}/{}", self.name),
        }
    }
}

/// A resourceVersion as a number, to tell the older from the newer; 0 if there is none.
pub fn version(text: Option<&str>) -> u64 {
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// What informers hold of objects: a type of k8s-openapi, or a struct of only those fields that
/// somebody reads.
pub trait View: Clone + DeserializeOwned + Send + Sync + 'static {
    /// `ObjectMeta` or [`crate::CompactMeta`].
    type Meta: MetaFields;

    /// Its metadata.
    fn meta(&self) -> &Self::Meta;

    /// Its metadata, to be changed.
    fn meta_mut(&mut self) -> &mut Self::Meta;

    /// Its name.
    fn name(&self) -> &str {
        self.meta().name().unwrap_or_default()
    }

    /// Its namespace; empty for objects of the cluster.
    fn namespace(&self) -> &str {
        self.meta().namespace().unwrap_or_default()
    }

    /// Its UID.
    fn uid(&self) -> &str {
        self.meta().uid().unwrap_or_default()
    }

    /// The value of an annotation.
    fn annotation(&self, key: &str) -> Option<&str> {
        let annotations = self.meta().annotations()?;
        annotations.get(key).map(String::as_str)
    }

    /// Its resourceVersion, as [`version`] has it.
    fn version(&self) -> u64 {
        version(self.meta().resource_version())
    }

    /// For deletions: this very object, not one that has got its name since.
    fn only_this(&self) -> Preconditions {
        Preconditions {
            uid: self.meta().uid().map(str::to_owned),
            resource_version: None,
        }
    }

    /// Whether somebody wants it gone.
    fn is_deleted(&self) -> bool {
        self.meta().deletion_timestamp().is_some()
    }

    /// The owner that controls it.
    fn controller(&self) -> Option<&OwnerReference> {
        let owners = self.meta().owner_references();
        owners.iter().find(|owner| owner.controller == Some(true))
    }
}

impl<T> View for T
where
    T: k8s_openapi::Metadata<Ty: MetaFields> + Clone + DeserializeOwned + Send + Sync + 'static,
{
    type Meta = T::Ty;

    fn meta(&self) -> &Self::Meta {
        self.metadata()
    }

    fn meta_mut(&mut self) -> &mut Self::Meta {
        self.metadata_mut()
    }
}

/// Makes a struct with a field `metadata` readable through the API as another type is, so that
/// `kube::Api` and the informers work with it: `view!(Pod, k8s_openapi::api::core::v1::Pod)`. The
/// crate that uses it depends on k8s-openapi itself. A third argument names another type of metadata.
#[macro_export]
macro_rules! view {
    ($view:ty, $of:ty) => {
        $crate::view!(
            $view,
            $of,
            k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta
        );
    };
    ($view:ty, $of:ty, $meta:ty) => {
        impl k8s_openapi::Resource for $view {
            const API_VERSION: &'static str = <$of as k8s_openapi::Resource>::API_VERSION;
            const GROUP: &'static str = <$of as k8s_openapi::Resource>::GROUP;
            const KIND: &'static str = <$of as k8s_openapi::Resource>::KIND;
            const VERSION: &'static str = <$of as k8s_openapi::Resource>::VERSION;
            const URL_PATH_SEGMENT: &'static str = <$of as k8s_openapi::Resource>::URL_PATH_SEGMENT;
            type Scope = <$of as k8s_openapi::Resource>::Scope;
        }

        impl k8s_openapi::Metadata for $view {
            type Ty = $meta;

            fn metadata(&self) -> &Self::Ty {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut Self::Ty {
                &mut self.metadata
            }
        }
    };
}

/// An object of any kind, of which only the metadata is known.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct Partial {
    /// Its metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
}

impl View for Partial {
    type Meta = ObjectMeta;

    fn meta(&self) -> &Self::Meta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut Self::Meta {
        &mut self.metadata
    }
}
