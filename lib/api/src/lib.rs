//! API machinery: what every side of the Kubernetes API must agree on, without IO and without async.
//!
//! It leaves serving to `apiserver`, reaching a server to `client`, and what an object makes happen
//! to `controllers`, `scheduler` and `node`. In reading order:
//!
//! - [`schema`]: what every kind consists of, and [`mod@resources`]: how kinds are served
//! - [`doc`]: documents, JSON-like trees, and [`values`]: scalars with a notation of their own
//! - [`at`]: a cursor into a document for which what is missing is zero; [`edit`] and [`metadata`]: edits by path
//! - [`mod@conform`] makes a document conform to a type, as Go's typed round trip would
//! - [`defaults`]: what an object means where it says nothing, and [`gates`]: what is on
//! - [`minor`]: the Kubernetes versions that are served; [`availability`]: the fields that one of them lacks
//! - [`structural`]: the schemas of custom resources; [`jsonpath`]: their printer columns
//! - [`semantic`]: equality in which quantities compare by amount; `short`: fast equality of field names
//! - [`mod@convert`]: between versions of one object
//! - [`codec`]: JSON, YAML and protobuf
//! - [`config`]: strict decoding of configuration files; [`kubeconfig`]: kubeconfigs, as kubectl reads them
//! - [`tls`]: certificate verification by the rules of Go's standard library
//! - [`patch`]: JSON patch, merge patch, strategic merge patch
//! - [`selector`]: label and field selectors; [`name`]: what things may be called
//! - [`url`] and [`query`]: URLs and their parameters, by Go's rules; [`image`]: image references
//! - [`request`]: the verb and the object of a request
//! - [`user_name`], [`bearer_token`], [`bootstrap_token`]: the syntax of identities and credentials
//! - [`pattern`]: regular expressions in Go's syntax
//! - [`field`]: errors about fields; [`status`]: errors as clients see them; [`bounded`]: how many are told
//! - [`limits`]: how long the lists and maps of one object may be
//! - [`page`]: resource versions and continue tokens; [`fence`]: what keeps deposed leaders from writing
//! - [`slack`]: longer pings and timeouts for the nodes of large clusters
//! - [`quota`]: what quotas count; [`in_tree`]: which drivers took over which old plugins;
//!   [`legacy_token`]: where the use of old tokens is noted
//! - [`mod@apply`]: server-side apply and the ownership of fields

pub mod apply;
pub mod at;
pub mod availability;
pub mod bearer_token;
pub mod bootstrap_token;
pub mod bounded;
pub mod codec;
pub mod config;
pub mod conform;
pub mod convert;
pub mod defaults;
pub mod doc;
pub mod edit;
pub mod fence;
pub mod field;
pub mod gates;
pub mod image;
pub mod in_tree;
pub mod jsonpath;
pub mod kubeconfig;
pub mod legacy_token;
pub mod limits;
pub mod metadata;
pub mod minor;
pub mod name;
pub mod page;
pub mod patch;
pub mod pattern;
pub mod query;
pub mod quota;
pub mod request;
pub mod resources;
pub mod schema;
pub mod selector;
pub mod semantic;
mod short;
pub mod slack;
pub mod status;
pub mod structural;
pub mod tls;
pub mod url;
pub mod user_name;
pub mod values;
