//! `bench api`: the API of masters on this machine under load, with the processor time that it costs, if
//! wanted beside upstream's.
//!
//! Three masters, TLS, RBAC, fsync on. Masters and generator share the processor, so rates alone
//! mislead: beside every rate stands the processor time of the masters per operation.
//!
//! - [`subject`]: masters of Trireme, or [`upstream`]'s server beside them
//! - [`load`]: closed loops; [`objects`]: what is written
//! - [`extensions`]: custom resources, policies and a webhook

mod extensions;
mod load;
mod objects;
mod subject;
mod upstream;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Parser;

use self::load::Loop;
use self::subject::Subject;
use crate::http::{Request, SerialConnection};
use crate::masters::Target;
use crate::only;
use crate::report::Report;

/// Before memory is read.
const SETTLING: Duration = Duration::from_secs(10);

/// Measure the API of three masters on this machine.
///
/// Examples:
///   bench api --trireme target/release/trireme
///   bench api --trireme target/release/trireme --only get,list --seconds 3
///   bench api --trireme target/release/trireme --kube-apiserver ./kube-apiserver
#[derive(Parser, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The trireme binary.
    #[arg(long)]
    trireme: PathBuf,
    /// Upstream's server, to be measured as well, over three members of etcd.
    #[arg(long)]
    kube_apiserver: Option<PathBuf>,
    /// The etcd binary for upstream's server.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// As a user whom RBAC has to allow and who waits for seats, not as one of system:masters.
    #[arg(long)]
    as_user: bool,
    /// Only these: memory, start, create-configmaps, create-pods, get, patch, list, pages, watch, custom-resources,
    /// policies, webhook, crds.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Seconds of each closed loop, after a fifth of it for warming up.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Connections, each with one request under way.
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Pods that lists are about.
    #[arg(long, default_value_t = 10_000)]
    pods: usize,
    /// Watchers of the fan-out.
    #[arg(long, default_value_t = 500)]
    watchers: usize,
    /// Gateway API's CRD of HTTPRoutes, for `custom-resources`. As many are listed as pods.
    #[arg(long, value_name = "FILE")]
    httproute_crd: Option<PathBuf>,
    /// A checkout of kubescape/cel-admission-library, for `policies`.
    #[arg(long, value_name = "DIR")]
    policies: Option<PathBuf>,
    /// A directory of CRDs in JSON, for `crds`.
    #[arg(long, value_name = "DIR")]
    crds: Option<PathBuf>,
    /// How many of those CRDs are installed at most.
    #[arg(long, default_value_t = 1000)]
    crds_max: usize,
}

impl Options {
    fn wants(&self, name: &str) -> bool {
        only::wants(&self.only, name)
    }

    fn pods_per_connection(&self) -> usize {
        self.pods.div_ceil(self.connections)
    }
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let report = Report::default();
    measure(options, Subject::trireme(&options.trireme)?, &report).await?;
    if let Some(program) = &options.kube_apiserver {
        let subject = Subject::upstream(program, &options.etcd).await?;
        measure(options, subject, &report).await?;
    }
    report.finish(None)
}

async fn measure(options: &Options, mut subject: Subject, report: &Report) -> Result<()> {
    let targets = match options.as_user {
        true => subject.targets_of_user().await?,
        false => subject.targets()?,
    };
    accounts(&targets).await?;
    fill(options, &targets).await?;
    if options.wants("memory") {
        // What writing left behind is given back, and merged, by then.
        tokio::time::sleep(SETTLING).await;
        let memory = (subject.memory() >> 20) as f64;
        report.begin(subject.name(), "memory");
        report.add("per master", memory, "MiB");
    }
    if options.wants("start") {
        let took = subject.restart_one(&targets).await?;
        report.begin(subject.name(), "start");
        report.add("to ready", took.as_secs_f64() * 1e3, "ms");
    }
    let run = Run {
        options,
        subject: &subject,
        targets: &targets,
        report,
    };
    run.writes().await?;
    run.reads().await?;
    if options.wants("watch") {
        run.watch().await?;
    }
    run.extensions().await
}

/// The service accounts that pods need, unless a controller was faster.
async fn accounts(targets: &[Target]) -> Result<()> {
    let mut connection = SerialConnection::open(&targets[0]).await?;
    for namespace in ["default", "kube-public"] {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        let body = r#"{"metadata":{"name":"default"}}"#.to_string();
        let answer = connection.call(&Request::post(&path, body)).await?;
        if answer.status != http::StatusCode::CONFLICT {
            answer.success()?;
        }
    }
    Ok(())
}

/// The pods that reads are about, and half as many configmaps.
async fn fill(options: &Options, targets: &[Target]) -> Result<()> {
    let path = "/api/v1/namespaces/default/pods";
    let workers = options.connections;
    let per_worker = options.pods_per_connection();
    load::each(targets, workers, per_worker, &|worker, at| {
        Request::post(path, objects::pod(&format!("list-{worker}-{at}")))
    })
    .await?;
    let path = "/api/v1/namespaces/kube-public/configmaps";
    load::each(targets, workers, per_worker.div_ceil(2), &|worker, at| {
        Request::post(path, objects::config_map(&format!("fill-{worker}-{at}")))
    })
    .await
}

/// Measurements of a subject that has been filled.
struct Run<'a> {
    options: &'a Options,
    subject: &'a Subject,
    targets: &'a [Target],
    report: &'a Report,
}

impl Run<'_> {
    /// Adds a figure with the CPU time of all servers per operation, in microseconds.
    fn record(&self, test: &str, (metric, value, unit): (&str, f64, &'static str), cpu: f64) {
        self.report.begin(self.subject.name(), test);
        self.report.add(metric, value, unit);
        self.report.add("servers' CPU", cpu, "us/op");
    }

    async fn closed(
        &self,
        name: &'static str,
        request: impl Fn(usize, usize) -> Request,
    ) -> Result<()> {
        let done = load::run(&Loop {
            targets: self.targets,
            connections: self.options.connections,
            window: Duration::from_secs_f64(self.options.seconds),
            request: &request,
            cpu: &|| self.subject.cpu(),
        })
        .await?;
        let rate = done.operations as f64 / done.took.as_secs_f64();
        let cpu = done.cpu.as_secs_f64() * 1e6 / done.operations.max(1) as f64;
        self.record(name, ("rate", rate, "/s"), cpu);
        if done.refused > 0 {
            let (refused, last) = (done.refused, done.complaint);
            self.report
                .note(&format!("{refused} were refused, the last: {last}"));
        }
        Ok(())
    }

    async fn writes(&self) -> Result<()> {
        if self.options.wants("create-configmaps") {
            let path = "/api/v1/namespaces/default/configmaps";
            let make =
                |worker, at| Request::post(path, objects::config_map(&format!("c-{worker}-{at}")));
            self.closed("create configmaps", make).await?;
        }
        if self.options.wants("create-pods") {
            let path = "/api/v1/namespaces/kube-public/pods";
            let make = |worker, at| Request::post(path, objects::pod(&format!("p-{worker}-{at}")));
            self.closed("create pods", make).await?;
        }
        Ok(())
    }

    async fn reads(&self) -> Result<()> {
        let own = self.options.pods_per_connection().clamp(1, 100);
        let pod = |worker: usize, at: usize| {
            format!("/api/v1/namespaces/default/pods/list-{worker}-{}", at % own)
        };
        if self.options.wants("get") {
            let make = |worker, at| Request::get(&pod(worker, at));
            self.closed("get pod", make).await?;
        }
        if self.options.wants("patch") {
            let make = |worker, at| {
                let body = format!(r#"{{"metadata":{{"annotations":{{"n":"{at}"}}}}}}"#);
                Request::patch(&pod(worker, at), body)
            };
            self.closed("merge-patch pod", make).await?;
        }
        let path = "/api/v1/namespaces/default/pods";
        if self.options.wants("list") {
            self.list("list json", path, "application/json").await?;
            let protobuf = "application/vnd.kubernetes.protobuf";
            self.list("list protobuf", path, protobuf).await?;
        }
        if self.options.wants("pages") {
            let make = |_, _| Request::get(&format!("{path}?limit=500"));
            self.closed("pages of 500", make).await?;
        }
        Ok(())
    }

    async fn list(&self, name: &'static str, path: &str, accept: &'static str) -> Result<()> {
        const LISTS: u32 = 5;
        let mut connection = SerialConnection::open(&self.targets[0]).await?;
        // The first one may have to encode.
        connection.call(&Request::get(path).accept(accept)).await?;
        let (before, started) = (self.subject.cpu(), Instant::now());
        for _ in 0..LISTS {
            connection.call(&Request::get(path).accept(accept)).await?;
        }
        let took = started.elapsed().as_secs_f64() * 1e3 / f64::from(LISTS);
        let cpu = (self.subject.cpu() - before).as_secs_f64() * 1e6 / f64::from(LISTS);
        self.record(name, ("time", took, "ms"), cpu);
        Ok(())
    }

    /// Every watcher sees every change of one namespace's configmaps.
    async fn watch(&self) -> Result<()> {
        let path = "/api/v1/namespaces/kube-system/configmaps";
        let watched = load::watchers(self.targets, self.options.watchers, path).await?;
        let (before, started, seen) = (self.subject.cpu(), Instant::now(), watched.events.get());
        let window = Duration::from_secs_f64(self.options.seconds);
        let writers = self.options.connections;
        let make = |worker: usize, at: usize| {
            Request::post(path, objects::kilobyte(&format!("w-{worker}-{at}")))
        };
        load::until(self.targets, writers, started + window, &make).await?;
        let took = started.elapsed();
        let events = watched.events.get() - seen;
        let cpu = (self.subject.cpu() - before).as_secs_f64() * 1e6 / events.max(1) as f64;
        let rate = events as f64 / took.as_secs_f64();
        self.record("events delivered", ("rate", rate, "/s"), cpu);
        if watched.ended.get() > 0 {
            self.report
                .add("watches ended", watched.ended.get() as f64, "");
        }
        Ok(())
    }
}
