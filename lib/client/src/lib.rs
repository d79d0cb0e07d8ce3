//! The one way for every component to reach an API server.
//!
//! It leaves decisions to those who use it: nothing here knows a controller or a pod. In reading order:
//!
//! - [`transport`]: what carries requests, and in whose name; [`errors`]: what comes back
//! - [`remote`]: servers over HTTPS, with failover; [`throttle`]: a limit on the rate of requests
//! - [`key`]: names of objects, and what is held of them; [`path`]: names in the paths of requests
//! - [`discovery`]: the resources that a cluster serves; [`dynamic`]: their objects as JSON
//! - `minor`: the Kubernetes minor that a cluster serves
//! - [`informer`]: objects in memory, kept up to date by a watch: the state machine of the
//!   `reflector`, the `store` with its indexes; [`lenient`]: repairs of what Rust's types cannot read
//! - `json`, `precompiled`: one parser per type; `object`: views with their type erased
//! - `meta`, `interned`: compact metadata, and values that views share; [`live`]: uncached reads of such views
//! - `packed`: whole objects as compressed JSON
//! - [`queue`]: what is to be done, each key by one worker at a time
//! - [`election`]: who leads, with the fence of a term
//! - [`mod@recorder`]: events that it writes; [`review`]: delegated authentication and authorization
//! - [`conditions`]: changes of some conditions among others; [`taint`]: which tolerations cover a taint
//! - [`in_tree`]: volumes of old plugins in the words of CSI drivers, for all who look at volumes
//! - [`local_path`]: the marks of the built-in provisioner's volumes
//! - [`announcement`]: which node answers for a load balancer's addresses, for the cloud's part and nodes
//! - [`bootstrap_token`]: the secrets with which machines join, for all who make or check them
//! - [`pod_encryption`]: the setting and its annotations, for controllers, nodes and commands
//! - [`node`]: well-known names on Nodes
//! - [`release`]: the release in a Node; [`restore`]: the label of what waits after a restore; [`fencing`]: that of its exceptions
//! - [`clock`]: the time of day; [`metrics`]: what is counted; `testing`: a server that fails as it is told

pub mod announcement;
pub mod bootstrap_token;
pub mod clock;
pub mod conditions;
pub mod discovery;
pub mod dynamic;
pub mod election;
pub mod errors;
pub mod fencing;
pub mod in_tree;
pub mod informer;
mod interned;
mod json;
pub mod key;
pub mod lenient;
pub mod live;
pub mod local_path;
mod meta;
pub mod metrics;
mod minor;
pub mod node;
mod object;
mod packed;
pub mod path;
pub mod pod_encryption;
#[cfg(not(test))]
mod precompiled;
pub mod queue;
pub mod recorder;
mod reflector;
pub mod release;
pub mod remote;
pub mod restore;
pub mod review;
mod store;
pub mod taint;
#[cfg(test)]
pub(crate) mod testing;
pub mod throttle;
pub mod transport;

pub use api::fence::Fence;
pub use election::{Elector, Leadership};
pub use informer::{Borrowed, Informer, Informers, Selection, Subscription, Unreadable};
pub use interned::Interned;
pub use json::{from_slice, from_value, to_value};
pub use key::{Key, Partial, View};
pub use meta::{CompactMeta, MetaFields};
pub use minor::ServedMinor;
pub use packed::Packed;
pub use queue::{Queue, SweepBudget};
pub use recorder::{EventType, Recorder};
pub use remote::Remote;
pub use store::{Index, IndexBy};
pub use transport::{Access, Identity, Transport};
