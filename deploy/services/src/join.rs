//! The cluster's side of joining. `deploy::join` describes the protocol.
//!
//! - `publish`: `cluster-info`, and the tokens of join secrets; `grants`: which of those admit masters.
//! - `seed`: the first master registers the secrets that `init` was given.
//! - `renewal`: nodes may renew their certificates, also in a cluster that never had a token.
//! - `handler`: a master hands its bundle to a joining one.

mod grants;
mod handler;
mod publish;
mod renewal;
mod seed;

use std::path::Path;
use std::sync::Arc;

use apiserver::instance::Api;
use deploy::config::ApiConfig;
use deploy::keys::local::managed_pki;
use raft_store::member::Member;

pub use publish::{apply, publish, register, revoke};

/// Lets machines join through this master with a join secret, if `init` or `join` set it up.
pub fn start(config: &ApiConfig, api: &Arc<Api>, member: &Member) {
    let Some(dir) = managed_pki(config).and_then(Path::parent) else {
        return;
    };
    let (dir, member) = (dir.to_path_buf(), member.clone());
    let handler = handler::Handler {
        dir: dir.clone(),
        member: member.clone(),
    };
    api.join.get_or_init(|| Box::new(handler));
    api.keep(renewal::DUTY, renewal::run);
    api.keep(seed::DUTY, move |api, evidence| {
        seed::run(dir.clone(), api, member.clone(), evidence)
    });
}
