//! `trireme dev`: a cluster on this machine. `detach` starts it in the background; `ingress` gives Traefik a node.

mod detach;
mod ingress;

use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use deploy::config::values::Span;
use deploy::kubeconfig;
use local::control::{self, MachineRequest, Request};
use local::network::Impairment;
use local::{Down, Event, Launch, Layout, Options, Supervisor, temporary};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::base::access;
use crate::base::output::{chain, complain, say};
use crate::base::run::{self, Signals};
use crate::base::runtimes;
use crate::cli::{DevArguments, DevRequest, MachineOperation};
use crate::console;

/// The regions of `--wan` without `--regions`.
const WAN_REGIONS: [&str; 3] = ["a", "b", "c"];

/// Runs a cluster, or asks the one that runs.
pub(crate) fn run(arguments: DevArguments) -> Result<()> {
    let data = match &arguments.data {
        Some(data) => data.clone(),
        None => local::default_dir()?,
    };
    let request = match arguments.request {
        None => return start(data, arguments),
        Some(DevRequest::Down { delete_data }) => return run::command(down(&data, delete_data)),
        Some(DevRequest::LoadImage { archives }) => {
            return run::command(load_images(&data, &archives));
        }
        Some(DevRequest::Start { names }) => Request::Start(names),
        Some(DevRequest::Stop { names }) => Request::Stop(names),
        Some(DevRequest::Kill { names }) => Request::Kill(names),
        Some(DevRequest::Partition { names }) => Request::Partition(names),
        Some(DevRequest::Heal { names }) => Request::Heal(names),
        Some(DevRequest::Status) => Request::Status,
        Some(DevRequest::Machine(call)) => {
            Request::Machine(call.epoch, machine_request(call.operation))
        }
    };
    for line in runtimes::for_command()?.block_on(control::ask(&data, &request))? {
        say(&line);
    }
    Ok(())
}

fn machine_request(operation: MachineOperation) -> MachineRequest {
    match operation {
        MachineOperation::List => MachineRequest::List,
        MachineOperation::Create {
            machine,
            region,
            zone,
            labels,
            taints,
        } => MachineRequest::Create(local::Machine {
            name: machine.name,
            region: region.unwrap_or_default(),
            zone: zone.unwrap_or_default(),
            labels: labels.unwrap_or_default(),
            taints: taints.unwrap_or_default(),
        }),
        MachineOperation::Delete(machine) => MachineRequest::Delete(machine.name),
        MachineOperation::PowerOff(machine) => MachineRequest::PowerOff(machine.name),
        MachineOperation::PowerState(machine) => MachineRequest::PowerState(machine.name),
    }
}

fn start(data: PathBuf, mut arguments: DevArguments) -> Result<()> {
    if arguments.background {
        local::daemon::leave_session()?;
    } else if arguments.detach {
        return run::command(detach::run(arguments.timeout.map(|time| time.0)));
    }
    if let Some(minor) = arguments.emulated_version {
        arguments
            .set
            .push(("emulated-version".into(), minor.to_string()));
    }
    if let Some(time) = arguments.pod_stop_after {
        arguments
            .node_set
            .push(("pod-stop-after".into(), time.to_string()));
    }
    runtimes::for_command()?.block_on(cluster(data, arguments))
}

async fn down(data: &Path, deletes_data: bool) -> Result<()> {
    let dir = data.display();
    say(&match local::down(data, deletes_data).await? {
        Down::NoCluster => format!("there is no cluster in {dir}"),
        Down::DataKept => format!("the cluster in {dir} is down; its data is kept"),
        Down::DataDeleted => format!("the cluster in {dir} is down; its data is deleted"),
    });
    Ok(())
}

async fn load_images(data: &Path, archives: &[PathBuf]) -> Result<()> {
    for path in archives {
        let lines = if path == Path::new("-") {
            ensure!(
                !io::stdin().is_terminal(),
                "standard input is a terminal: pipe an archive into it"
            );
            local::images::load(data, io::stdin())
                .await
                .context("standard input")?
        } else {
            let name = path.display().to_string();
            let file = File::open(path).with_context(|| {
                format!("cannot read the archive {name} (for an image: docker save IMAGE | trireme dev load-image -)")
            })?;
            local::images::load(data, file).await.context(name)?
        };
        say(&lines.join("\n"));
    }
    Ok(())
}

async fn cluster(data: PathBuf, arguments: DevArguments) -> Result<()> {
    let traefik = ("ingress".to_string(), "traefik".to_string());
    let has_ingress = arguments.ingress || arguments.set.contains(&traefik);
    let ingress = arguments.ingress.then_some(traefik);
    let is_detached = arguments.background;
    let options = Options {
        data,
        // A directory that was named is somebody's; the default one is kept on request.
        is_temporary: !arguments.keep && arguments.data.is_none(),
        masters: arguments.masters,
        port_base: arguments.port_base,
        insecure: arguments.insecure.then_some(true),
        store_only: arguments.store_only.then_some(true),
        nodes: arguments.nodes,
        images: arguments.images,
        hollow: arguments.hollow,
        machine_provider: arguments.machine_provider,
        settings: arguments.set.into_iter().chain(ingress).collect(),
        node_settings: arguments.node_set.into_iter().collect(),
        manifests: arguments.manifests,
        advertise_address: arguments.advertise_address,
        regions: match arguments.wan.is_some() && arguments.regions.is_empty() {
            true => WAN_REGIONS.map(String::from).into(),
            false => arguments.regions,
        },
        rtt: arguments.wan.map_or(arguments.rtt, |wan| {
            let span = |millis: u16| Span::from_millis(millis.into());
            wan.round_trips_millis().map(span).into()
        }),
        impairment: Impairment {
            jitter: arguments.jitter.map(|time| time.0).unwrap_or_default(),
            loss: arguments.loss.unwrap_or_default(),
        },
    };
    let mut signals = Signals::new()?;
    let merged = arguments
        .write_kubeconfig
        .map(access::to_write)
        .transpose()?;
    let into = merged.clone();
    let console = match arguments.console {
        true => console::Listener::for_dev(&options.data).await,
        false => None,
    };
    let link = console.as_ref().map(console::Listener::link);
    let label_wanted = Arc::new(Notify::new());
    let want_label = label_wanted.clone();
    let report = move |layout: &Layout, event| {
        if let (Event::Ready, Some(link)) = (&event, &link) {
            say(&format!("\nThe web console is at {link}"));
        }
        if has_ingress && matches!(event, Event::Ready) {
            ingress::print(layout);
            if layout.subnets().is_some() {
                want_label.notify_one();
            }
        }
        tell(layout, into.as_deref(), is_detached, event);
    };
    let mut supervisor = tokio::select! {
        started = Supervisor::start(&options, launch()?, report) => started?,
        // What was started ends with this process.
        _ = signals.next() => return Ok(()),
    };
    let kubeconfig = supervisor.layout().kubeconfig();
    tokio::select! {
        never = ingress::label_node(kubeconfig, &label_wanted) => match never {},
        stopped = until_stopped(&mut supervisor, &mut signals) => stopped?,
        never = console::beside_dev(console) => match never {},
    }
    clean_up(supervisor.layout(), merged.as_deref())
}

/// The first signal stops the cluster, the second one at once.
async fn until_stopped(supervisor: &mut Supervisor, signals: &mut Signals) -> Result<()> {
    let (stop, kill) = (CancellationToken::new(), CancellationToken::new());
    let run = supervisor.run(stop.clone(), kill.clone());
    tokio::pin!(run);
    tokio::select! {
        done = &mut run => return Ok(done?),
        signal = signals.next() => complain(&format!("{signal}: stopping everything")),
    }
    stop.cancel();
    tokio::select! {
        done = &mut run => return Ok(done?),
        signal = signals.insisted() => complain(&format!("{signal}: killing everything")),
    }
    kill.cancel();
    Ok(run.await?)
}

/// Of a temporary cluster nothing is left behind.
fn clean_up(layout: &Layout, merged: Option<&Path>) -> Result<()> {
    if !temporary::is(layout.dir()) {
        return Ok(());
    }
    if let Some(path) = merged {
        let names = layout.entries()?.into_iter().map(|entry| entry.name);
        kubeconfig::remove(&names.collect::<Vec<_>>(), path)?;
    }
    Ok(temporary::remove(layout.dir())?)
}

/// Members run the binary that this process was started from.
fn launch() -> Result<Launch> {
    let program = std::env::current_exe().context("cannot find the path of this executable")?;
    Ok(Arc::new(move |config: &Path| {
        let mut command = Command::new(&program);
        // The file is named after the role.
        let role = config.file_stem().unwrap_or_default();
        command.arg(role).arg("--config").arg(config);
        command
    }))
}

fn tell(layout: &Layout, merged: Option<&Path>, is_detached: bool, event: Event) {
    match event {
        Event::Started { name, pid } => say(&format!("{name} started (pid {pid})")),
        Event::Ready => {
            if let Some(path) = merged {
                merge(layout, path);
            }
            ready(layout, is_detached);
            if is_detached && let Err(error) = local::daemon::redirect_output(layout.dir()) {
                complain(&format!("warning: {}", chain(&error.into())));
            }
        }
        Event::Waiting { reasons } => {
            for (name, why) in reasons {
                complain(&format!("still waiting for {name}: {why}"));
            }
        }
        Event::Warning(text) => complain(&format!("warning: {text}")),
        Event::Down { name, how } => complain(&format!(
            "{name} is down ({how}); its log is {}. Start it again with\n  {} dev start {name} --data {}",
            layout.dir().join(&name).join("log").display(),
            run::program(),
            layout.dir().display()
        )),
    }
}

/// Makes the cluster the current one of a kubeconfig that holds others.
fn merge(layout: &Layout, path: &Path) {
    let entries = layout.entries().map_err(anyhow::Error::new);
    let written = entries.and_then(|entries| Ok(kubeconfig::merge(&entries, path)?));
    match written {
        Ok(()) => say(&format!(
            "\nThe context trireme-dev is the current one of {}.",
            path.display()
        )),
        Err(error) => complain(&format!("warning: {}", chain(&error))),
    }
}

/// Commands to try first.
fn suggestions(layout: &Layout) -> Vec<String> {
    let fixed = |lines: &[&str]| lines.iter().map(ToString::to_string).collect();
    match layout.subnets() {
        Some(subnets) => {
            let curl = format!("curl http://{}:30080", subnets.node(1));
            [fixed(WITH_REAL_NODES), vec![curl]].concat()
        }
        None if layout.hollow() > 0 => fixed(WITH_HOLLOW_NODES),
        None => fixed(WITHOUT_NODES),
    }
}

const WITH_REAL_NODES: &[&str] = &[
    "kubectl get nodes -o wide",
    "kubectl apply -f deploy/examples/hello.yaml",
    "kubectl rollout status deployment/hello",
];

const WITH_HOLLOW_NODES: &[&str] = &[
    "kubectl get nodes",
    "kubectl create deployment web --image=nginx --replicas=6",
    "kubectl rollout status deployment/web && kubectl get pods -o wide",
    "kubectl drain node-1 --ignore-daemonsets && kubectl uncordon node-1",
    "kubectl annotate node node-2 hollow.trireme.io/failure=crash   # =none restores it",
];

const WITHOUT_NODES: &[&str] = &[
    "kubectl get namespaces",
    "kubectl create configmap hello --from-literal=who=world",
    "kubectl --context master-1 get configmap hello -o yaml",
];

/// How to use the cluster, and then the line that scripts wait for.
fn ready(layout: &Layout, is_detached: bool) {
    let dir = layout.dir().display();
    let endpoints: Vec<String> = layout
        .masters()
        .map(|n| layout.client_url(n).to_string())
        .collect();
    let certificates = layout.admin().map_or(String::new(), |admin| {
        format!(
            " --cacert {} --cert {} --key {}",
            layout.client_authority().display(),
            admin.cert.display(),
            admin.key.display()
        )
    });
    if let Some(api) = layout.balancer() {
        let masters = match endpoints.len() {
            1 => "one master".to_string(),
            count => format!("{count} masters"),
        };
        say(&format!(
            "\nThe Kubernetes API is served at {api} by {masters}. Try:\n\n  export KUBECONFIG={}",
            layout.kubeconfig().display()
        ));
        for line in suggestions(layout) {
            say(&format!("  {line}"));
        }
    }
    let stop = match is_detached {
        true => format!("`{} dev down --data {dir}`", run::program()),
        false => "Ctrl-C".into(),
    };
    let end = match temporary::is(layout.dir()) {
        true => "stops everything and removes its data; --keep or --data DIR keeps it.",
        false => "stops everything; the same command resumes it.",
    };
    say(&format!(
        "\nThe store serves etcd's v3 API. Try:\n\n  \
         etcdctl --endpoints {endpoints}{certificates} endpoint status --write-out table\n\n\
         or, for a whole shell session:\n\n  \
         set -a; . {dir}/etcdctl.env; set +a\n  \
         etcdctl put hello world && etcdctl get hello\n\n\
         Kill a member, watch what the others do, and bring it back:\n\n  \
         kill -9 $(cat {dir}/master-1/pid)\n  \
         {program} dev start master-1 --data {dir}\n\n\
         {stop} {end}\n",
        endpoints = endpoints.join(","),
        program = run::program(),
    ));
    say(detach::READY);
}
