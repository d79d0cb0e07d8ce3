//! A write load for drills, and the history of what was acknowledged.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use client::Identity;
use client::remote::{Config, Remote};
use seams::Seams;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::Host;
use crate::support::until;

const PREFIX: &str = "load-";
/// The pause between writes, which leaves the CPU to the cluster.
const PAUSE: Duration = Duration::from_millis(50);
/// After so long without a response, the next server is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// One writer that creates ConfigMaps one after the other, and tries the next server when one does not respond.
pub(crate) struct Load {
    history: Arc<Mutex<History>>,
    is_stopped: Arc<AtomicBool>,
    writer: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Whether the objects are Secrets instead of ConfigMaps.
    are_secrets: bool,
    /// The acknowledged writes, in order.
    pub(crate) writes: Vec<Write>,
    /// Writes that a server rejected or that no server responded to. They may have taken effect.
    pub(crate) failures: Vec<String>,
}

/// An acknowledged write, which took effect between `sent` and `acknowledged`.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) name: String,
    pub(crate) revision: u64,
    pub(crate) sent: SystemTime,
    pub(crate) acknowledged: SystemTime,
}

impl Load {
    /// Writes to these masters, with the admin credentials of the first.
    pub(crate) fn start(masters: &[&Host]) -> Load {
        let addresses: Vec<&str> = masters.iter().map(|host| host.address.as_str()).collect();
        Load::start_at(masters[0], &addresses)
    }

    /// The same with Secrets.
    pub(crate) fn of_secrets(masters: &[&Host]) -> Load {
        let addresses: Vec<&str> = masters.iter().map(|host| host.address.as_str()).collect();
        Load::spawn(masters[0], &addresses, true)
    }

    /// Writes to these addresses, with the admin credentials of a master.
    pub(crate) fn start_at(master: &Host, addresses: &[&str]) -> Load {
        Load::spawn(master, addresses, false)
    }

    fn spawn(master: &Host, addresses: &[&str], are_secrets: bool) -> Load {
        let kubeconfig = master.path("/etc/trireme/admin.kubeconfig");
        let config = Config::kubeconfig(&kubeconfig, None, &*Seams::real().disk).unwrap();
        let at = |address| Config {
            servers: vec![format!("https://{address}:6443")],
            ..config.clone()
        };
        let configs: Vec<Config> = addresses.iter().map(at).collect();
        let history = Arc::new(Mutex::new(History {
            are_secrets,
            ..History::default()
        }));
        let is_stopped = Arc::<AtomicBool>::default();
        let shared = (history.clone(), is_stopped.clone());
        let writer = thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime
                .unwrap()
                .block_on(write(&configs, &shared.0, &shared.1));
        });
        Load {
            history,
            is_stopped,
            writer: Some(writer),
        }
    }

    /// Waits until so many more writes are acknowledged.
    #[track_caller]
    pub(crate) fn wait_for(&self, writes: usize) {
        let count = || self.history.lock().unwrap().writes.len();
        let wanted = count() + writes;
        until("writes are acknowledged", || count() >= wanted);
    }

    pub(crate) fn stop(mut self) -> History {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.writer.take().unwrap().join().unwrap();
        std::mem::take(&mut *self.history.lock().unwrap())
    }

    /// The names of the objects of all loads that a master has.
    #[track_caller]
    pub(crate) fn stored(master: &Host) -> BTreeSet<String> {
        let server = format!("--server=https://{}:6443", master.address);
        let names = master.kubectl().path(
            &["configmaps,secrets", &server],
            "{.items[*].metadata.name}",
        );
        let names = names
            .split_whitespace()
            .filter(|name| name.starts_with(PREFIX));
        names.map(String::from).collect()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl History {
    /// Asserts that there are acknowledged writes, that they are ordered, and that a master has all of them.
    #[track_caller]
    pub(crate) fn assert_kept(&self, master: &Host) {
        assert!(
            !self.writes.is_empty(),
            "no write succeeded: {:?}",
            self.failures
        );
        let is_ordered = |a: &Write, b: &Write| a.revision < b.revision && a.acknowledged <= b.sent;
        assert!(self.writes.is_sorted_by(is_ordered), "{:?}", self.writes);
        let stored = Load::stored(master);
        let lost: Vec<&Write> = self
            .writes
            .iter()
            .filter(|write| !stored.contains(&write.name))
            .collect();
        assert!(lost.is_empty(), "{} has lost {lost:?}", master.name);
    }
}

async fn write(configs: &[Config], history: &Mutex<History>, is_stopped: &AtomicBool) {
    let seams = Seams::real();
    let tasks = seams.tasks();
    let connect = |config| {
        let access = Remote::access("drill", config, &seams, &tasks).unwrap();
        access.client(&Identity::Component, None)
    };
    let mut clients: Vec<kube::Client> = configs.iter().map(connect).collect();
    let kind = match history.lock().unwrap().are_secrets {
        true => "Secret",
        false => "ConfigMap",
    };
    while !is_stopped.load(Ordering::Relaxed) {
        let sent = SystemTime::now();
        let name = format!(
            "{PREFIX}{}",
            SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()
        );
        match create(&mut clients, kind, &name).await {
            Ok(object) => {
                let revision = object["metadata"]["resourceVersion"].as_str().unwrap();
                history.lock().unwrap().writes.push(Write {
                    name,
                    revision: revision.parse().unwrap(),
                    sent,
                    acknowledged: SystemTime::now(),
                });
            }
            Err(why) => history
                .lock()
                .unwrap()
                .failures
                .push(format!("{name}: {why}")),
        }
        sleep(PAUSE).await;
    }
}

/// Tries each server once, and leaves the one that responded in front.
async fn create(clients: &mut [kube::Client], kind: &str, name: &str) -> Result<Value, String> {
    let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
    let collection = format!("/api/v1/namespaces/default/{}s", kind.to_lowercase());
    let mut errors = Vec::new();
    for _ in 0..clients.len() {
        let client = &clients[0];
        let attempt = async {
            let request =
                http::Request::post(&collection).header("content-type", "application/json");
            match client
                .request(request.body(object.to_string().into_bytes()).unwrap())
                .await
            {
                // An attempt whose response was lost has created it.
                Err(kube::Error::Api(status)) if status.code == 409 => {
                    let request = http::Request::get(format!("{collection}/{name}"));
                    client.request(request.body(Vec::new()).unwrap()).await
                }
                created => created,
            }
        };
        let error = match timeout(REQUEST_TIMEOUT, attempt).await {
            Ok(Ok(object)) => return Ok(object),
            Ok(Err(error)) => Some(error),
            Err(_) => None,
        };
        clients.rotate_left(1);
        match error {
            Some(kube::Error::Api(status)) => {
                return Err(format!("{} {}", status.code, status.message));
            }
            Some(error) => errors.push(error.to_string()),
            None => errors.push("timed out".to_string()),
        }
    }
    Err(errors.join("; "))
}
