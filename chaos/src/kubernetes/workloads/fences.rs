//! Clients that take a Lease from each other, and write with the fence of their term until a write is rejected.

use anyhow::Result;
use async_trait::async_trait;
use futures::future::join_all;
use serde_json::{Value, json};

use super::objects::{fresh_name, object};
use crate::dice::Dice;
use crate::kubernetes::checkers::fences::{self, ACQUIRE, WORKLOAD, WRITE};
use crate::kubernetes::client::Client;
use crate::kubernetes::fields::array;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{CONFIG_MAPS, LEASES, Resource};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

const CANDIDATES: usize = 3;
const TAKEOVER_PERCENT: usize = 20;
/// The ConfigMap that the holders create and delete.
const MARKER: &str = "fences-marker";

pub(super) struct Fences;

struct Term {
    holder: String,
    /// The value of the fence header.
    fence: String,
}

#[async_trait]
impl Workload for Fences {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K4: holders of a Lease keep writing with their fence after they are deposed"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![LEASES, CONFIG_MAPS]
    }

    fn needs(&self) -> Needs {
        Needs {
            trireme: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![fences::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        for kind in [(LEASES, "Lease"), (CONFIG_MAPS, "ConfigMap")] {
            let body = object(kind, WORKLOAD, WORKLOAD, json!({}));
            let create = Request::create(kind.0, &context.namespace, body);
            context.ensure(create).await?;
        }
        Ok(())
    }

    async fn run(&self, context: &Context) {
        join_all((0..CANDIDATES as u64).map(|number| campaign(context, number))).await;
    }
}

async fn campaign(context: &Context, number: u64) {
    let (mut client, mut dice) = (context.client(), context.dice(number));
    let mut term = None;
    while context.pace(&mut dice, CANDIDATES).await {
        let server = context.server(&mut dice);
        match &term {
            Some(held) => {
                let request = write(context, held, &mut dice);
                if is_stale_fence(&client.call(server, WRITE, &request).await.body) {
                    term = None;
                }
            }
            None if dice.chance(TAKEOVER_PERCENT) => {
                term = acquire(context, &mut client, server).await;
            }
            None => {}
        }
    }
}

/// Takes the Lease without waiting for it to expire, as if its holder were paused.
async fn acquire(context: &Context, client: &mut Client, server: usize) -> Option<Term> {
    let (namespace, holder) = (&context.namespace, fresh_name(context, "holder"));
    let patch = json!({"spec": {"holderIdentity": holder}});
    let request =
        Request::patch(LEASES, namespace, WORKLOAD, patch).args(json!({"holder": holder}));
    let reply = client.call(server, ACQUIRE, &request).await;
    let revision = reply.revision().filter(|_| reply.is_ok())?;
    let fence = format!("/trireme/fences/{namespace}/{WORKLOAD}@{revision}");
    Some(Term { holder, fence })
}

fn write(context: &Context, term: &Term, dice: &mut Dice) -> Request {
    let namespace = &context.namespace;
    let data = json!({"data": {"holder": term.holder, "write": context.unique().to_string()}});
    let request = match dice.below(4) {
        0 => {
            let marker = object((CONFIG_MAPS, "ConfigMap"), WORKLOAD, MARKER, data);
            Request::create(CONFIG_MAPS, namespace, marker)
        }
        1 => Request::delete(CONFIG_MAPS, namespace, MARKER),
        _ => Request::patch(CONFIG_MAPS, namespace, WORKLOAD, data),
    };
    request
        .header("trireme-fence", &term.fence)
        .args(json!({"holder": term.holder}))
}

fn is_stale_fence(status: &Value) -> bool {
    let mut causes = array(status, "/details/causes").iter();
    causes.any(|cause| cause["reason"] == "StaleFence")
}
