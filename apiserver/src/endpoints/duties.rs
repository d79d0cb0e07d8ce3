//! `/debug/duties`: the evidence of all duties of this process, for `trireme status`.

use apiserver_protocol::respond::{self, Reply};
use seams::DutyReport;
use serde::{Deserialize, Serialize};

use crate::instance::Api;

/// Where it is served.
pub const PATH: &str = "/debug/duties";

/// The response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    /// The name of the server, which a load balancer hides.
    pub server: String,
    /// By code.
    pub duties: Vec<DutyReport>,
}

pub(super) fn answer(api: &Api) -> Reply {
    let page = Page {
        server: api.name.clone(),
        duties: api.tasks.duties().report(),
    };
    let json = serde_json::to_string(&page).expect("the page has only texts and numbers");
    respond::raw(200, "application/json", json)
}
