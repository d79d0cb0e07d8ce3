//! What is written down about old tokens of service accounts, which stand in secrets and never expire: API
//! servers note their use, and controllers take away those that nobody uses.

/// The label of a secret that says on which day its token was last used.
pub const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
/// The label of a secret that says since which day its token is accepted no more.
pub const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
/// The ConfigMap in `kube-system` that says since which day uses are noted.
pub const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";
/// Where in its data it does.
pub const SINCE: &str = "since";
