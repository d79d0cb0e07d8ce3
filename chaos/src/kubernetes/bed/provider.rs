//! A machine provider whose machines are the bed's hosts. The masters call it through `provider.sh`.
//!
//! Like a cloud, it completes an accepted call whose caller has died, and it ignores the leader's epoch.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use hosts::bed;
use seams::lock;
use serde::Serialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::events::Event;
use super::site::Site;
use crate::history::Recorder;
use crate::kubernetes::cluster::retry;
use crate::kubernetes::run::say;

/// The provider's name in `trireme status`.
pub(super) const NAME: &str = "bed";
const REQUEST_MAX_BYTES: u64 = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn config_path() -> String {
    format!("{}/provider.yaml", bed::SHARED)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Outage {
    Failing,
    Hanging,
    /// It lists no machines.
    Empty,
}

/// Where a trapped call stops, relative to its effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// The call has no effect if its program is killed meanwhile.
    Before,
    After,
}

/// A trapped call. It continues when this is dropped.
pub(super) struct Held {
    /// The caller.
    pub(super) master: String,
    _release: oneshot::Sender<()>,
}

pub(super) struct Provider {
    site: Site,
    recorder: Recorder,
    state: Mutex<State>,
    /// Held while a host boots or loses power.
    power: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    created: BTreeSet<String>,
    /// The hosts that the scenario has added.
    added: Vec<String>,
    outage: Option<Outage>,
    lists: usize,
    trap: Option<(&'static str, Moment, oneshot::Sender<Held>)>,
    failures: Vec<String>,
}

/// The environment of the caller's program.
struct Call(HashMap<String, String>);

impl Call {
    async fn read(stream: &mut TcpStream) -> Option<Call> {
        let mut lines = BufReader::new(stream.take(REQUEST_MAX_BYTES)).lines();
        let mut variables = HashMap::new();
        while let Some((name, value)) = lines.next_line().await.ok()??.split_once('=') {
            variables.insert(name.to_owned(), value.to_owned());
        }
        Some(Call(variables))
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }
}

impl Provider {
    /// Writes the configuration for the masters, and serves in a task of `owner`.
    pub(super) async fn start(
        site: &Site,
        recorder: &Recorder,
        owner: &mut JoinSet<()>,
    ) -> Result<Arc<Provider>> {
        let listener = TcpListener::bind((bed::SITE_ADDRESS, 0)).await?;
        write_config(listener.local_addr()?.port())?;
        let provider = Arc::new(Provider {
            site: site.clone(),
            recorder: recorder.clone(),
            state: Mutex::default(),
            power: tokio::sync::Mutex::default(),
        });
        owner.spawn(provider.clone().serve(listener));
        Ok(provider)
    }

    /// The machines that it has created and not deleted.
    pub(super) fn created(&self) -> BTreeSet<String> {
        lock(&self.state).created.clone()
    }

    /// The number of `list` calls so far.
    pub(super) fn lists(&self) -> usize {
        lock(&self.state).lists
    }

    /// The errors of the bed itself.
    pub(super) fn failures(&self) -> Vec<String> {
        lock(&self.state).failures.clone()
    }

    pub(super) fn set_outage(&self, outage: Option<Outage>) {
        lock(&self.state).outage = outage;
    }

    /// Holds the next call of an operation.
    pub(super) fn trap(&self, operation: &'static str, moment: Moment) -> oneshot::Receiver<Held> {
        let (sender, receiver) = oneshot::channel();
        lock(&self.state).trap = Some((operation, moment, sender));
        receiver
    }

    /// Cuts a host's power. The scenarios use it too, so that two cuts never overlap.
    pub(super) async fn power_off(&self, host: &str) -> Result<()> {
        let _power = self.power.lock().await;
        self.site.power_off(host).await
    }

    /// Boots a host, unless it has power.
    pub(super) async fn power_on(&self, host: &str) -> Result<()> {
        let _power = self.power.lock().await;
        if !bed::has_power(host) {
            self.site.power_on(host).await?;
        }
        Ok(())
    }

    /// Boots a new host outside the pool.
    pub(super) async fn add(&self, host: &str) -> Result<()> {
        let _power = self.power.lock().await;
        lock(&self.state).added.push(host.to_owned());
        self.site.add(&[host.to_owned()]).await
    }

    /// Deletes a machine that it has created.
    pub(super) async fn delete(&self, host: &str) -> Result<()> {
        self.power_off(host).await?;
        lock(&self.state).created.remove(host);
        Ok(())
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut calls = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => drop(calls.spawn(self.clone().handle(stream))),
                    Err(error) => return self.fail(&error.into()),
                },
                Some(ended) = calls.join_next() => {
                    if let Err(error) = ended.unwrap_or_else(|panic| Err(panic.into())) {
                        self.fail(&error);
                    }
                }
            }
        }
    }

    fn fail(&self, error: &anyhow::Error) {
        let message = format!("the bed's provider failed: {error:#}");
        say(&message);
        lock(&self.state).failures.push(message);
    }

    async fn handle(self: Arc<Self>, mut stream: TcpStream) -> Result<()> {
        let Ok(Some(call)) = timeout(REQUEST_TIMEOUT, Call::read(&mut stream)).await else {
            return Ok(());
        };
        let (operation, name) = (call.get("OPERATION"), call.get("MACHINE_NAME"));
        let detail = json!({"machine": name, "master": call.get("MASTER"), "epoch": call.get("LEADER_EPOCH")});
        self.recorder.note("provider", operation, detail);
        match operation {
            "list" => lock(&self.state).lists += 1,
            "delete" => Event::Delete(name.to_owned()).record(&self.recorder),
            "powerOff" => Event::PowerOff(name.to_owned()).record(&self.recorder),
            _ => {}
        }
        let outage = lock(&self.state).outage;
        match outage {
            Some(Outage::Failing) => respond(stream, 1, "an injected failure").await,
            Some(Outage::Hanging) => self.caller_ended(&mut stream).await,
            Some(Outage::Empty) if operation == "list" => respond(stream, 0, "").await,
            _ => self.execute(&call, stream).await?,
        }
        Ok(())
    }

    async fn execute(&self, call: &Call, mut stream: TcpStream) -> Result<()> {
        if !self.pass_trap(call, Moment::Before, &mut stream).await {
            return Ok(());
        }
        let name = call.get("MACHINE_NAME");
        let (mut output, mut is_new) = (String::new(), false);
        match call.get("OPERATION") {
            "list" => {
                let mut names = self.site.plan.host_names();
                names.extend_from_slice(&lock(&self.state).added);
                names.extend(self.created());
                output = names.join("\n");
            }
            "create" => is_new = lock(&self.state).created.insert(name.to_owned()),
            "delete" if self.created().contains(name) => self.delete(name).await?,
            "delete" => {}
            "powerOff" => self.power_off(name).await?,
            "powerState" if bed::has_power(name) => output = "on".to_owned(),
            "powerState" => {
                Event::ReportedOff(name.to_owned()).record(&self.recorder);
                output = "off".to_owned();
            }
            other => bail!("there is no operation {other:?}"),
        }
        let provisioned = async {
            if is_new {
                self.provision(call).await
            } else {
                Ok(())
            }
        };
        let responded = async {
            self.pass_trap(call, Moment::After, &mut stream).await;
            respond(stream, 0, &output).await;
        };
        tokio::join!(provisioned, responded).0
    }

    /// Boots a machine and repeats `trireme join` on it, as its cloud-init would.
    async fn provision(&self, call: &Call) -> Result<()> {
        let name = call.get("MACHINE_NAME").to_owned();
        Event::Created(name.clone()).record(&self.recorder);
        // A name that was used before is a violation already, and its host stays off.
        if bed::names()?.contains(&name) {
            return Ok(());
        }
        let power = self.power.lock().await;
        self.site.add(std::slice::from_ref(&name)).await?;
        drop(power);
        let mut arguments = vec![call.get("JOIN_URL")];
        for (flag, variable) in [
            ("--token", "JOIN_TOKEN"),
            ("--pin", "JOIN_PIN"),
            ("--node-labels", "MACHINE_LABELS"),
            ("--node-taints", "MACHINE_TAINTS"),
        ] {
            if !call.get(variable).is_empty() {
                arguments.extend([flag, call.get(variable)]);
            }
        }
        let join = || async {
            match bed::has_power(&name) {
                true => self.site.join_node(&name, &arguments).await,
                false => Ok(()),
            }
        };
        retry("a new machine to join", join).await
    }

    /// Waits while the call is held. Returns false if its program ended meanwhile.
    async fn pass_trap(&self, call: &Call, moment: Moment, stream: &mut TcpStream) -> bool {
        let here = (call.get("OPERATION"), moment);
        let trap = lock(&self.state)
            .trap
            .take_if(|trap| (trap.0, trap.1) == here);
        let Some((_, _, scenario)) = trap else {
            return true;
        };
        let (release, released) = oneshot::channel();
        let master = call.get("MASTER").to_owned();
        let _ = scenario.send(Held {
            master,
            _release: release,
        });
        tokio::select! {
            biased;
            () = self.caller_ended(stream) => false,
            _ = released => true,
        }
    }

    async fn caller_ended(&self, stream: &mut TcpStream) {
        let _ = timeout(self.site.plan.step_timeout, stream.read_u8()).await;
    }
}

/// The caller may have been killed, so errors are ignored.
async fn respond(mut stream: TcpStream, status: u8, output: &str) {
    let _ = stream
        .write_all(format!("{status}\n{output}\n").as_bytes())
        .await;
}

fn write_config(port: u16) -> Result<()> {
    let script = format!("{}/provider.sh", bed::SHARED);
    // The deadlines are short, since the scenarios wait for them to pass.
    let mut config = json!({
        "apiVersion": "trireme.io/v1",
        "kind": "MachineProviderConfiguration",
        "name": NAME,
        "timeout": "10s",
        "provisionTimeout": "60s",
        "exec": {"env": {"PROVIDER_ADDRESS": bed::SITE_ADDRESS, "PROVIDER_PORT": port.to_string()}},
    });
    for operation in ["list", "create", "delete", "powerOff", "powerState"] {
        config["exec"][operation] = json!(["/bin/bash", script, operation]);
    }
    fs::write(&script, include_str!("provider.sh"))
        .and_then(|()| fs::write(config_path(), config.to_string()))
        .context("cannot write the provider's files")
}
