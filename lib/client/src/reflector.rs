//! What to ask an API server next so that a copy of its objects stays what it is there: a state machine
//! without IO. Answers go in, changes of the copy come out.
//!
//! ```text
//!  Cold ──stream──► Filling ──initial events end──► Following ◄─┐
//!   ▲ ▲                │ broken                        │  │      │ events, bookmarks; broken: ask
//!   │ └────────────────┘                          410  │  └──────┘ again from the same version
//!   └──────────────────────────────────────────────────┘
//!  where a stream of initial events fails, pages of a list fill the copy
//! ```

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::core::Status;
use serde::Deserialize;

use crate::key::Key;
use crate::object::Object;

/// The annotation of the bookmark that ends the initial events.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// What to ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Ask {
    /// A watch that begins with all objects.
    Stream,
    /// A page of a list.
    List {
        /// Where the page begins; none for the first.
        after: Option<String>,
    },
    /// A watch of what changes after a version.
    Watch {
        /// The version.
        version: String,
    },
}

/// What a watch says.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
pub(crate) enum Event<V> {
    /// An object is new, or was there before the watch began.
    Added(V),
    /// An object changed.
    Modified(V),
    /// An object is gone; this is how it was last.
    Deleted(V),
    /// Everything up to a version was told.
    Bookmark(Bookmark),
    /// The watch ends, and why.
    Error(Box<Status>),
}

impl<V> Event<V> {
    /// The same event with its object converted.
    pub(crate) fn map<W>(self, convert: impl FnOnce(V) -> W) -> Event<W> {
        match self {
            Self::Added(object) => Event::Added(convert(object)),
            Self::Modified(object) => Event::Modified(convert(object)),
            Self::Deleted(object) => Event::Deleted(convert(object)),
            Self::Bookmark(bookmark) => Event::Bookmark(bookmark),
            Self::Error(status) => Event::Error(status),
        }
    }
}

/// How far a watch has come.
#[derive(Debug, Deserialize)]
pub(crate) struct Bookmark {
    metadata: BookmarkMeta,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct BookmarkMeta {
    #[serde(default)]
    resource_version: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// A page of a list.
#[derive(Debug, Deserialize)]
pub(crate) struct Page<V> {
    #[serde(default)]
    pub(crate) metadata: ListMeta,
    #[serde(default = "Vec::new")]
    pub(crate) items: Vec<V>,
}

/// What an answer does to the copy.
#[derive(Debug)]
pub(crate) enum Effect<V> {
    /// Nothing.
    None,
    /// A new or changed object.
    Put(V),
    /// An object is gone.
    Remove(V),
    /// These are all objects.
    Replace(BTreeMap<Key, V>),
}

enum State<V> {
    /// Nothing is known, or not what happened since.
    Cold,
    /// All objects are on their way.
    Filling { objects: BTreeMap<Key, V> },
    /// Pages are on their way.
    Paging {
        objects: BTreeMap<Key, V>,
        after: String,
    },
    /// The copy is as the server had it at this version.
    Following { version: String },
}

/// What is known of the server's objects.
pub(crate) struct Reflector<V> {
    state: State<V>,
    knows_streams: bool,
    /// The last attempt to fill the copy was a stream, and it failed.
    has_stream_failed: bool,
}

impl<V> Default for Reflector<V> {
    fn default() -> Self {
        Self {
            state: State::Cold,
            knows_streams: true,
            has_stream_failed: false,
        }
    }
}

impl<V: Object> Reflector<V> {
    /// What to ask for next, whenever no answer is on its way.
    pub(crate) fn ask(&mut self) -> Ask {
        match &self.state {
            State::Following { version } => Ask::Watch {
                version: version.clone(),
            },
            State::Paging { after, .. } => Ask::List {
                after: Some(after.clone()),
            },
            State::Cold | State::Filling { .. } => {
                // Of what came before a stream broke off nobody knows how it went on.
                self.state = State::Cold;
                match self.knows_streams && !self.has_stream_failed {
                    true => Ask::Stream,
                    false => Ask::List { after: None },
                }
            }
        }
    }

    /// The version up to which the copy is as the server has it.
    pub(crate) fn version(&self) -> Option<&str> {
        match &self.state {
            State::Following { version } => Some(version),
            _ => None,
        }
    }

    /// An event of a watch.
    pub(crate) fn event(&mut self, event: Event<V>) -> Effect<V> {
        if let (State::Cold, false) = (&self.state, matches!(event, Event::Error(_))) {
            self.state = State::Filling {
                objects: BTreeMap::new(),
            };
        }
        match event {
            Event::Added(object) | Event::Modified(object) => self.put(object),
            Event::Deleted(object) => self.remove(object),
            Event::Bookmark(bookmark) => self.bookmark(bookmark),
            Event::Error(status) => {
                self.refused(&status);
                Effect::None
            }
        }
    }

    fn put(&mut self, object: V) -> Effect<V> {
        match &mut self.state {
            State::Filling { objects } => {
                objects.insert(object.key(), object);
                Effect::None
            }
            State::Following { version } => {
                follow(version, &object);
                Effect::Put(object)
            }
            State::Cold | State::Paging { .. } => Effect::None,
        }
    }

    fn remove(&mut self, object: V) -> Effect<V> {
        match &mut self.state {
            State::Filling { objects } => {
                objects.remove(&object.key());
                Effect::None
            }
            State::Following { version } => {
                follow(version, &object);
                Effect::Remove(object)
            }
            State::Cold | State::Paging { .. } => Effect::None,
        }
    }

    fn bookmark(&mut self, bookmark: Bookmark) -> Effect<V> {
        let BookmarkMeta {
            resource_version,
            annotations,
        } = bookmark.metadata;
        match &mut self.state {
            State::Filling { objects } => {
                if annotations.get(INITIAL_EVENTS_END).map(String::as_str) != Some("true") {
                    return Effect::None;
                }
                let objects = std::mem::take(objects);
                self.state = State::Following {
                    version: resource_version,
                };
                Effect::Replace(objects)
            }
            State::Following { version } => {
                *version = resource_version;
                Effect::None
            }
            State::Cold | State::Paging { .. } => Effect::None,
        }
    }

    /// A page of a list.
    pub(crate) fn page(&mut self, page: Page<V>) -> Effect<V> {
        self.has_stream_failed = false;
        let mut objects = match std::mem::replace(&mut self.state, State::Cold) {
            State::Paging { objects, .. } => objects,
            _ => BTreeMap::new(),
        };
        let items = page.items.into_iter();
        objects.extend(items.map(|object| (object.key(), object)));
        let ListMeta {
            resource_version,
            continue_,
            ..
        } = page.metadata;
        match continue_.filter(|token| !token.is_empty()) {
            Some(after) => {
                self.state = State::Paging { objects, after };
                Effect::None
            }
            None => {
                self.state = State::Following {
                    version: resource_version.unwrap_or_default(),
                };
                Effect::Replace(objects)
            }
        }
    }

    /// A stream or a list ended before it had filled the copy: the next attempt is of the other kind.
    /// A server may ignore `sendInitialEvents`, or reject it with any code.
    pub(crate) fn fill_failed(&mut self) {
        if matches!(self.state, State::Cold | State::Filling { .. }) {
            self.has_stream_failed = !self.has_stream_failed;
        }
    }

    /// The server refused what it was asked for.
    pub(crate) fn refused(&mut self, status: &Status) {
        match (&self.state, status.code) {
            // What was asked for is no longer there.
            (_, 410) => self.state = State::Cold,
            // As a server says it that does not know the parameters.
            (State::Cold | State::Filling { .. }, 400 | 422) => self.knows_streams = false,
            (State::Cold | State::Filling { .. }, 429) => {}
            (State::Cold | State::Filling { .. }, _) => self.fill_failed(),
            (State::Paging { .. }, 400..500) if status.code != 429 => self.state = State::Cold,
            // A version that is none, or of another history.
            (State::Following { .. }, 400 | 422) => self.state = State::Cold,
            // As it is said of a version that the server will not have soon.
            (State::Following { .. }, 504) if is_too_large(status) => self.state = State::Cold,
            _ => {}
        }
    }
}

fn is_too_large(status: &Status) -> bool {
    let details = status.details.as_ref();
    details.is_some_and(|details| {
        let mut causes = details.causes.iter();
        causes.any(|cause| cause.reason == "ResourceVersionTooLarge")
    })
}

fn follow<V: Object>(version: &mut String, object: &V) {
    if let Some(newer) = object.object_meta().resource_version() {
        newer.clone_into(version);
    }
}

#[cfg(test)]
mod tests;
