//! Makes each declared duty of the masters and the real nodes fail in turn. The turns overlap, since there are hundreds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};

use super::NOTICE_BOUND;
use super::event::{Event, HostDuty};
use crate::history::Recorder;
use crate::kubernetes::cluster::{Cluster, Host, Role, retry};
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;

const TICK: Duration = Duration::from_secs(1);
const TURNS_PER_TICK: usize = 5;
/// It leaves time for a sample of `status` after the bound.
const TURN: Duration = NOTICE_BOUND.saturating_add(Duration::from_secs(15));
const DEADLINE: Duration = Duration::from_secs(600);
/// A node holds back its condition while this duty fails.
const NODE_LEASE: &str = "node-lease";
/// By then the node has reported its first duties.
const NODE_LEASE_DELAY: Duration = Duration::from_secs(50);

/// Returns when every duty has had its turn, and may succeed again.
pub(in crate::kubernetes) async fn fail_each_duty(
    cluster: &Cluster,
    recorder: &Recorder,
) -> Result<()> {
    let mut hosts = cluster.hosts();
    hosts.retain(|host| matches!(host.role, Role::Master | Role::RealNode));
    let turns = hosts.into_iter().map(|host| {
        let turns = Turns {
            cluster,
            recorder,
            host,
            failing: BTreeMap::new(),
        };
        turns.run()
    });
    let ended = timeout(DEADLINE, try_join_all(turns)).await;
    ended.context("the turns of the duties did not end")??;
    Ok(())
}

/// The turns of one host.
struct Turns<'a> {
    cluster: &'a Cluster,
    recorder: &'a Recorder,
    host: &'a Host,
    /// The codes that fail, and since when.
    failing: BTreeMap<String, Instant>,
}

impl Turns<'_> {
    async fn run(mut self) -> Result<()> {
        let (mut start, name) = (None, &self.host.name);
        let mut begun = BTreeSet::new();
        loop {
            // The request also makes the host read its list of failing duties, in the end the empty one.
            let declared = retry(&format!("the duties of {name}"), || self.declared()).await?;
            ensure!(!declared.is_empty(), "{name} declares no duty");
            let mut waiting = Vec::from_iter(declared.difference(&begun).cloned());
            if waiting.is_empty() && self.failing.is_empty() {
                return Ok(());
            }
            self.end_turns(&declared);
            let start = start.get_or_insert_with(Instant::now);
            waiting.retain(|code| code != NODE_LEASE || start.elapsed() >= NODE_LEASE_DELAY);
            for code in waiting.into_iter().take(TURNS_PER_TICK) {
                Event::Planted(self.duty(&code)).record(self.recorder);
                self.failing.insert(code.clone(), Instant::now());
                begun.insert(code);
            }
            self.host.fail_duties(self.failing.keys())?;
            sleep(TICK).await;
        }
    }

    fn end_turns(&mut self, declared: &BTreeSet<String>) {
        let is_over = |code: &String, since: &mut Instant| {
            since.elapsed() >= TURN || !declared.contains(code)
        };
        for (code, _) in Vec::from_iter(self.failing.extract_if(.., is_over)) {
            let (duty, has_ended) = (self.duty(&code), !declared.contains(&code));
            Event::Withdrawn { duty, has_ended }.record(self.recorder);
        }
    }

    fn duty(&self, code: &str) -> HostDuty {
        HostDuty {
            host: self.host.name.clone(),
            code: code.to_owned(),
        }
    }

    /// The codes of the host's duties. Of a node, it also records those that have a finding.
    async fn declared(&self) -> Result<BTreeSet<String>> {
        let (api, node) = (self.cluster.api()?, self.host.name.clone());
        if self.host.role == Role::Master {
            let request = Request::raw("/debug/duties");
            let page = api.send(self.host.index, &request).await.into_result()?;
            let duties = fields::array(&page, "/duties").iter();
            return Ok(duties
                .map(|one| fields::text(one, "/code").into())
                .collect());
        }
        let request = Request::raw(&format!("/api/v1/nodes/{node}/proxy/metrics"));
        let page = api.send(0, &request).await.into_result()?;
        let samples = Vec::from_iter(finding_samples(page.as_str().unwrap_or_default()));
        let found = samples.iter().filter(|(_, is_found)| *is_found);
        let codes = found.map(|(code, _)| code.clone()).collect();
        Event::Metric { node, codes }.record(self.recorder);
        Ok(samples.into_iter().map(|(code, _)| code).collect())
    }
}

/// The codes of `trireme_finding` on a page of metrics, and whether each is 1.
fn finding_samples(page: &str) -> impl Iterator<Item = (String, bool)> {
    page.lines().filter_map(|line| {
        let labels = line.strip_prefix("trireme_finding{code=\"")?;
        let (code, rest) = labels.split_once('"')?;
        Some((code.to_owned(), rest.ends_with(" 1")))
    })
}
