//! The cost of authentication: puts with and without it, in turns on one cluster.

use anyhow::Result;
use bytes::Bytes;
use prost::Message;
use raft_store::pb::authpb::{Permission, permission};
use raft_store::pb::etcdserverpb as pb;

use crate::report::Report;
use crate::store::cluster::{Cluster, System};
use crate::store::encode::Encoder;
use crate::store::wire::{Connection, Rpc};
use crate::store::{Options, throughput};
use crate::tasks::block_on;

const CLIENTS: usize = 100;
const PASSWORD: &str = "bench";

/// The user has one key range, so that its puts are checked, unlike root's.
pub(crate) fn measure(system: &System, options: &Options, report: &Report) -> Result<()> {
    let cluster = Cluster::start(system, options, options.port_base)?;
    let endpoints = throughput::endpoints(&cluster, options)?;
    let leader = &endpoints[0];
    add_users(leader)?;
    let turn = |token: Option<&str>| {
        throughput::turn(&cluster, &endpoints, token, options, "put", CLIENTS)
    };
    // The first turn creates the keys.
    turn(None)?;
    for _ in 0..options.turns {
        let off = turn(None)?;
        call(leader, None, Rpc::AuthEnable, &())?;
        let on = turn(Some(&login(leader, "app")?))?;
        call(leader, Some(&login(leader, "root")?), Rpc::AuthDisable, &())?;
        cluster.wait_serving()?;
        throughput::record(&cluster, "auth-off", &off, report);
        throughput::record(&cluster, "auth-on", &on, report);
        let share = 100.0 * on.rate() / off.rate();
        report.begin(system.name, "auth");
        report.add("rate, on of off", share, "%");
    }
    Ok(())
}

fn add_users(endpoint: &str) -> Result<()> {
    for name in ["root", "app"] {
        let user = pb::AuthUserAddRequest {
            name: name.into(),
            password: PASSWORD.into(),
            ..Default::default()
        };
        call(endpoint, None, Rpc::UserAdd, &user)?;
        let role = pb::AuthRoleAddRequest { name: name.into() };
        call(endpoint, None, Rpc::RoleAdd, &role)?;
        let grant = pb::AuthUserGrantRoleRequest {
            user: name.into(),
            role: name.into(),
        };
        call(endpoint, None, Rpc::UserGrantRole, &grant)?;
    }
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: "app".into(),
        perm: Some(Permission {
            perm_type: permission::Type::Readwrite as i32,
            key: "k".into(),
            range_end: "l".into(),
        }),
    };
    call(endpoint, None, Rpc::RoleGrantPermission, &grant).map(drop)
}

fn login(endpoint: &str, name: &str) -> Result<String> {
    let request = pb::AuthenticateRequest {
        name: name.into(),
        password: PASSWORD.into(),
    };
    let response = call(endpoint, None, Rpc::Authenticate, &request)?;
    Ok(pb::AuthenticateResponse::decode(response)?.token)
}

fn call(endpoint: &str, token: Option<&str>, rpc: Rpc, message: &impl Message) -> Result<Bytes> {
    block_on(async {
        let connection = Connection::open(endpoint).await?.with_token(token)?;
        connection.fetch(rpc, Encoder::default().any(message)).await
    })?
}
