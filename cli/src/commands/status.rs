//! `trireme status`: how a cluster is, on one screen.
//!
//! - [`findings`]: the list that all other parts feed. Most are [`reported`] by the masters; [`records`] stands in
//!   for some of those if no master responds.
//! - [`diagnosis::status`]: the verdict, the quorum, NetworkPolicies and the [`nodes`]
//! - [`members`]: the store; [`masters`]: the API servers; [`leaders`]: who holds the Leases
//! - [`certificates`]: how long they are good; [`spares`]: spare masters
//! - [`regions`]: where the members are; [`joining`]: where they will be with one more
//! - [`backups`]: the age of the last good one, from the [`metrics`]; [`trial`]: whether the cluster is a trial copy
//!
//! Everybody is asked itself, all at once and for a bounded time, so that what is dead is told and holds
//! nothing up.

mod backups;
mod certificates;
mod findings;
pub(crate) mod joining;
mod leaders;
mod masters;
mod members;
mod metrics;
mod nodes;
mod records;
pub(crate) mod regions;
mod reported;
pub(crate) mod spares;
mod trial;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ::client::remote::shown::member_certificate;
use anyhow::{Context, Result, bail, ensure};
use deploy::config::values::Url;
use deploy::pki::Validity;
use diagnosis::status::quorum::{self, Quorum};
use diagnosis::status::verdict::Verdict;
use diagnosis::status::{PATIENCE, late, pod_encryption, policies};
use futures::future::{OptionFuture, join_all};
use seams::{Finding, Weight};
use serde_json::{Map, Value};
use services::voters::{CONNECTED_METRIC, VOTERS_METRIC};
use tokio::time::{Instant, sleep, timeout};

use crate::base::access::{self, Cluster};
use crate::base::authorities::{self, Certificate};
use crate::base::client::{self, Client};
use crate::base::output::{chain, complain, printable, say, table};
use crate::base::this_master::ThisMaster;
use crate::cli::{Connection, Format, MACHINE_DIR, StatusArguments};
use crate::commands::survey::Survey;
use crate::topology::{self, Sites};
use reported::Reported;

pub(crate) use reported::problems;

/// For so long what does not serve is asked again: a master that was just started is there in a moment.
const MOMENT: Duration = Duration::from_millis(1500);
const PAUSE: Duration = Duration::from_millis(200);

/// Runs the command.
pub(crate) async fn run(arguments: StatusArguments) -> Result<()> {
    let (connection, kubeconfig) = whom(&arguments)?;
    let store = match &connection {
        Some(connection) => Some(Client::new(connection)?.impatient()?),
        None => None,
    };
    let context = arguments.context.as_deref();
    let cluster = match kubeconfig.is_empty() {
        true => None,
        false => Some(Cluster::open(&kubeconfig, context).await),
    };
    let (cluster, unopened) = match cluster.transpose() {
        Ok(cluster) => (cluster, None),
        // The store can be looked at all the same.
        Err(error) if store.is_some() => (None, Some(chain(&error))),
        Err(error) => return Err(error),
    };
    let began = Instant::now();
    let mut report = ask(store.as_ref(), cluster.as_ref(), Duration::ZERO).await?;
    // Scripts want what is, and ask again themselves.
    while arguments.output == Format::Table && report.unwell() != (0, 0) && began.elapsed() < MOMENT
    {
        sleep(PAUSE).await;
        report = ask(store.as_ref(), cluster.as_ref(), Duration::ZERO).await?;
    }
    report.unopened = unopened;
    report.local_dir = connection.as_ref().and_then(|one| one.data.clone());
    if let Some(cluster) = &cluster {
        let has_quorum = report.quorum().state == quorum::State::Held;
        let ranges = nodes::pod_ranges(store.as_ref().filter(|_| has_quorum)).await;
        report.nodes =
            Some(nodes::ask(cluster, &report.masters, has_quorum, ranges.as_deref()).await);
        if report.nodes.as_ref().is_some_and(nodes::Report::is_current)
            && let Some(server) = nodes::healthiest(&report.masters)
        {
            let is_local = report.local_dir.is_some();
            let client = cluster.of_one(masters::url(server), PATIENCE);
            report.policies = policies::ask(client, is_local).await;
        }
    }
    if let Some(dir) = &arguments.dir {
        report.certificates.extend(certificates::of_machine(dir)?);
    }
    let pki = connection
        .as_ref()
        .and_then(|one| one.cacert.as_deref()?.parent());
    match pki.map(authorities::read) {
        // Any other `--cacert` lies in a directory that is not a master's.
        Some(Ok(all)) if !all.is_empty() => report.authorities = all,
        Some(Err(error)) => complain(&format!("warning: {}", chain(&error))),
        _ => {}
    }
    let findings = report.findings();
    match arguments.output {
        Format::Table => {
            if report.is_trial {
                say(&format!("TRIAL: {}\n", crate::roles::trial::NOTICE));
            }
            say(&format!("{}\n", report.verdict(&findings).text()));
            say(&report.tables().join("\n\n"));
            // The heaviest come last, where they stay on the screen.
            for (weight, prefix) in [
                (Weight::Note, "note: "),
                (Weight::Warning, "warning: "),
                (Weight::Fault, ""),
            ] {
                for line in Finding::lines(&findings, weight) {
                    complain(&format!("{prefix}{}", printable(&line)));
                }
            }
        }
        Format::Json => say(&report.document(&findings).to_string()),
    }
    report.outcome(&Finding::lines(&findings, Weight::Fault))?;
    ensure!(
        !arguments.strict || report.verdict(&findings).is_healthy(),
        "the cluster has warnings"
    );
    Ok(())
}

/// The document of `trireme status -o json`, without the nodes. It leaves no connection open, so it can be polled.
pub(crate) async fn document(
    store: Option<&Client>,
    cluster: &Cluster,
    local_dir: Option<&Path>,
) -> Result<Value> {
    let scoped = store.map(Client::scoped).transpose()?;
    let mut report = ask(
        scoped.as_ref().map(|(store, _)| store),
        Some(cluster),
        reported::RECENT,
    )
    .await?;
    report.local_dir = local_dir.map(Path::to_path_buf);
    Ok(report.document(&report.findings()))
}

/// Which store and which API: those of one cluster. What is named counts; else what the environment
/// names, else the user's own local cluster, else that of the master on this machine.
fn whom(arguments: &StatusArguments) -> Result<(Option<Connection>, Vec<PathBuf>)> {
    let (connection, kubeconfig) = (&arguments.connection, arguments.kubeconfig.clone());
    if let Some(dir) = &connection.data {
        let config = kubeconfig.or_else(|| there(dir.join("kubeconfig")));
        return Ok((Some(connection.clone()), Vec::from_iter(config)));
    }
    if !connection.is_empty() {
        return Ok((Some(connection.clone()), Vec::from_iter(kubeconfig)));
    }
    if let Some((store, config)) = arguments.dir.as_deref().and_then(of_dir) {
        return Ok((Some(store), Vec::from_iter(kubeconfig.or(config))));
    }
    let config = kubeconfig
        .map(|path| vec![path])
        .or_else(access::from_environment);
    if client::is_in_environment() {
        return Ok((Some(connection.clone()), config.unwrap_or_default()));
    }
    if let Some(config) = config {
        // What a cluster writes lies beside the way to its store.
        let first = config.iter().find(|path| path.exists());
        let store = first
            .and_then(|path| of_dir(path.parent()?))
            .map(|(store, _)| store);
        return Ok((store, config));
    }
    let own = [local::default_dir().ok(), Some(MACHINE_DIR.into())];
    let found = own.iter().flatten().find_map(|dir| of_dir(dir));
    if found.is_none() {
        // Reports a master that is there, but unreadable.
        ThisMaster::find_in(arguments.dir.as_deref().unwrap_or(Path::new(MACHINE_DIR)))?;
    }
    let (store, config) = found.context(
        "no cluster found: start one with `trireme dev`, or pass --data, --kubeconfig or --endpoints",
    )?;
    Ok((Some(store), Vec::from_iter(config)))
}

fn there(path: PathBuf) -> Option<PathBuf> {
    path.exists().then_some(path)
}

/// The ways to store and API that lie in a directory: of a local cluster, or of the master on this machine,
/// by the administrator's certificates.
pub(crate) fn of_dir(dir: &Path) -> Option<(Connection, Option<PathBuf>)> {
    if dir.join("etcdctl.env").exists() {
        let connection = Connection {
            data: Some(dir.to_path_buf()),
            ..Connection::default()
        };
        return Some((connection, there(dir.join("kubeconfig"))));
    }
    let master = ThisMaster::open(dir).ok()?;
    let connection = master.connection();
    there(connection.key.clone()?)?;
    Some((connection, there(master.kubeconfig())))
}

/// All that was found out.
struct Report {
    is_trial: bool,
    /// The directory of a local cluster.
    local_dir: Option<PathBuf>,
    members: members::Members,
    /// Without the store, the numbers of all and of connected voters, by the masters' metrics.
    published_voters: Option<(usize, usize)>,
    /// `None` if they were not listed.
    nodes: Option<nodes::Report>,
    policies: Option<policies::Report>,
    regions: Option<topology::Report>,
    sites: Sites,
    spares: spares::Report,
    masters: Vec<masters::Report>,
    leaders: Vec<leaders::Report>,
    certificates: Vec<Certificate>,
    authorities: Vec<Certificate>,
    backups: Vec<backups::Report>,
    /// `None` without a quorum.
    upgrade: Option<Survey>,
    /// Why the API was not asked at all.
    unopened: Option<String>,
    reported: Reported,
    records: Vec<Finding>,
    now: SystemTime,
}

/// Results of the masters' inspections may be `max_age` old.
async fn ask(
    store: Option<&Client>,
    cluster: Option<&Cluster>,
    max_age: Duration,
) -> Result<Report> {
    let members = OptionFuture::from(store.map(async |client| {
        let (members, spares) = tokio::join!(members::ask(client), spares::ask(client));
        let mut members = members?;
        if let Some(cluster) = cluster {
            members.find_bridged(cluster).await;
        }
        let shown = join_all(members.reports.iter().map(|member| shown(client, member)));
        let (shown, regions) = tokio::join!(shown, regions::ask(client, &members.reports));
        anyhow::Ok((members, shown, regions, spares))
    }));
    let (members, masters, leaders, upgrade) = tokio::join!(
        members,
        OptionFuture::from(cluster.map(masters::ask)),
        OptionFuture::from(cluster.map(leaders::ask)),
        OptionFuture::from(store.map(Survey::take)),
    );
    let upgrade = upgrade.and_then(Result::ok);
    let (members, shown, regions, spares) = members.transpose()?.unwrap_or_default();
    let masters = masters.unwrap_or_default();
    // Where no server answers, who leads is one more thing that nobody can tell.
    let leaders = leaders.filter(|_| masters.iter().any(masters::answers));
    let mut certificates: Vec<Certificate> = shown.into_iter().flatten().collect();
    certificates.extend(masters::certificates(&masters));
    let responding = masters.iter().filter(|one| masters::answers(one));
    let reach = |one| (masters::url(one), masters::reaches_store(one) == Some(true));
    let servers = Vec::from_iter(responding.map(reach));
    let urls = servers.iter().map(|(url, _)| *url);
    let (pages, reported) = tokio::join!(
        OptionFuture::from(cluster.map(|cluster| metrics::fetch(cluster, urls))),
        OptionFuture::from(cluster.map(|cluster| reported::ask(cluster, &servers, max_age))),
    );
    let reported = reported.unwrap_or_default();
    let uninspected = store
        .zip(upgrade.as_ref())
        .filter(|_| !reported.has(|page| page.covers_records));
    let records =
        OptionFuture::from(uninspected.map(|(store, survey)| records::ask(store, survey))).await;
    let backups = pages.as_deref().map(backups::reports);
    let gauge = |name: &str| metrics::highest(pages.as_deref()?, name);
    let published_voters = gauge(VOTERS_METRIC)
        .zip(gauge(CONNECTED_METRIC))
        .filter(|_| store.is_none());
    let sites = regions
        .as_ref()
        .map_or_else(|| Sites::of_metrics(gauge), Sites::of_members);
    // A trial takes no backups, so most clusters need not be asked.
    let may_be_trial =
        masters.iter().any(masters::answers) && backups.as_ref().is_some_and(Vec::is_empty);
    let is_trial = OptionFuture::from(cluster.filter(|_| may_be_trial).map(trial::ask)).await;
    Ok(Report {
        published_voters,
        is_trial: is_trial.flatten().unwrap_or_default(),
        backups: backups.unwrap_or_default(),
        members,
        regions,
        sites,
        spares,
        masters,
        leaders: leaders.unwrap_or_default(),
        certificates,
        authorities: Vec::from_iter(cluster.and_then(certificates::api_authority)),
        upgrade,
        unopened: None,
        reported,
        records: records.unwrap_or_default(),
        local_dir: None,
        nodes: None,
        policies: None,
        now: SystemTime::now(),
    })
}

/// The certificate that a member shows; none in plain text, or if it shows none.
async fn shown(client: &Client, member: &members::Report) -> Option<Certificate> {
    if !member.endpoint.starts_with("https://") || members::has_timed_out(member) {
        return None;
    }
    let address = member.endpoint.parse::<Url>().ok()?.authority();
    let der = timeout(PATIENCE, member_certificate(&address, &*client.seams.net)).await;
    let validity = Validity::of_der(&der.ok()?.ok()?).ok()?;
    Some(Certificate {
        of: format!("member {}", member.endpoint),
        validity,
    })
}

impl Report {
    /// A table for every kind of part that there is.
    fn tables(&self) -> Vec<String> {
        let leader = members::leader_index(&self.members.reports);
        let members = self
            .members
            .reports
            .iter()
            .map(|one| members::row(one, leader));
        let certificates = self.certificates.iter().chain(&self.authorities);
        let certificates = certificates.map(|one| certificates::row(one, self.now));
        let parts: [(&[&str], Vec<Vec<String>>); 6] = [
            (&members::HEAD, members.collect()),
            (
                &masters::HEAD,
                self.masters.iter().map(masters::row).collect(),
            ),
            (
                &leaders::HEAD,
                self.leaders.iter().map(leaders::row).collect(),
            ),
            (&certificates::HEAD, certificates.collect()),
            (
                &backups::HEAD,
                self.backups.iter().flat_map(backups::rows).collect(),
            ),
            (&Reported::HEAD, self.reported.rows()),
        ];
        let encryption = self.nodes.iter().filter_map(nodes::Report::pod_encryption);
        let there = parts.iter().filter(|(_, rows)| !rows.is_empty());
        let regions = self.regions.iter().flat_map(topology::Report::tables);
        there
            .map(|(head, rows)| table(head, rows))
            .chain(self.nodes.iter().map(nodes::Report::table))
            .chain(self.policies.iter().filter_map(policies::Report::table))
            .chain(regions)
            .chain(self.spares.tables(|id| self.is_seen(id)))
            .chain(encryption.map(pod_encryption::Report::table))
            .chain(self.upgrade.iter().filter_map(Survey::served))
            .collect()
    }

    fn document(&self, findings: &[Finding]) -> Value {
        let leader = members::leader_index(&self.members.reports);
        let members = self
            .members
            .reports
            .iter()
            .map(|one| members::document(one, leader));
        let certificates = self.certificates.iter().chain(&self.authorities);
        let certificates = certificates.map(|one| certificates::document(one, self.now));
        let topology = self.regions.as_ref().map(topology::Report::document);
        let parts = [
            ("members", members.collect()),
            ("verdict", serde_json::json!(self.verdict(findings))),
            ("findings", serde_json::json!(findings)),
            ("spares", self.spares.document(|id| self.is_seen(id))),
            ("quorum", serde_json::json!(self.quorum())),
            ("nodes", serde_json::json!(self.nodes)),
            ("networkPolicy", serde_json::json!(self.policies)),
            ("trial", self.is_trial.into()),
            (
                "apiServers",
                self.masters.iter().map(masters::document).collect(),
            ),
            (
                "leaders",
                self.leaders.iter().map(leaders::document).collect(),
            ),
            ("certificates", certificates.collect()),
            ("backups", serde_json::json!(self.backups)),
            ("load", self.reported.document()),
            ("topology", Value::from(topology)),
            ("upgrade", self.upgrade.as_ref().map(Survey::summary).into()),
            ("notes", Finding::lines(findings, Weight::Note).into()),
            ("troubles", Finding::lines(findings, Weight::Fault).into()),
        ];
        let parts = parts
            .into_iter()
            .map(|(name, value)| (name.to_string(), value));
        Value::Object(parts.collect::<Map<_, _>>())
    }

    /// How many members and API servers are unhealthy.
    fn unwell(&self) -> (usize, usize) {
        let members = self.members.reports.iter();
        let masters = self.masters.iter();
        (
            members
                .filter(|one| !members::troubles(one).is_empty())
                .count(),
            masters
                .filter(|one| !masters::troubles(one).is_empty())
                .count(),
        )
    }

    /// Whether its peers reach the member with this ID.
    fn is_seen(&self, id: u64) -> bool {
        self.regions.as_ref().is_some_and(|views| views.is_up(id))
    }

    fn quorum(&self) -> Quorum {
        let by_api = self.masters.iter().filter_map(masters::reaches_store).max();
        let mut quorum = self.members.quorum(|id| self.is_seen(id), by_api);
        if self.sites.is_split {
            quorum.mark_split(self.sites.original);
        } else if let Some(remedy) = &self.sites.remedy {
            quorum.recommend_takeover(remedy);
        }
        if let Some(dir) = &self.local_dir {
            quorum.mark_local(dir);
        }
        quorum
    }

    fn verdict(&self, findings: &[Finding]) -> Verdict {
        let is_api_ready = self.masters.iter().map(masters::is_ready).max();
        Verdict::new(self.quorum(), is_api_ready, self.nodes.as_ref(), findings)
    }

    /// The exit status. Its message repeats a missing quorum, since the verdict may have scrolled away.
    fn outcome(&self, troubles: &[String]) -> Result<()> {
        let quorum = self.quorum();
        match self.check_components(troubles) {
            checked if quorum.state == quorum::State::Held => checked,
            Ok(()) => bail!("{}", quorum.summary),
            Err(error) => bail!("{error}; {}", quorum.summary),
        }
    }

    fn check_components(&self, troubles: &[String]) -> Result<()> {
        match self.unwell() {
            (0, 0) if troubles.is_empty() => Ok(()),
            (0, 0) => bail!("the cluster is unhealthy"),
            (0, unready) => bail!(
                "{unready} of {} API servers are unhealthy",
                self.masters.len()
            ),
            (unwell, _) => bail!(
                "{unwell} of {} members are unhealthy",
                self.members.reports.len()
            ),
        }
    }
}
