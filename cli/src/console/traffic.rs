//! Request rate and latency of the whole control plane, from successive scrapes of each API server's `/metrics`.

use std::collections::{BTreeMap, HashMap, VecDeque};

use serde::Serialize;

/// The length of the history, in milliseconds.
const WINDOW: i64 = 15 * 60 * 1000;

/// The request counters of one API server, without long-running requests.
#[derive(Debug, Default, Clone)]
pub(super) struct Counters {
    requests: f64,
    errors: f64,
    /// Cumulative counts by upper bound in microseconds; infinity is `u64::MAX`.
    buckets: BTreeMap<u64, f64>,
}

impl Counters {
    pub(super) fn parse(page: &str) -> Counters {
        let mut counters = Counters::default();
        for (name, labels, value) in page.lines().filter_map(sample) {
            if matches!(label(labels, "verb"), Some("WATCH" | "CONNECT")) {
                continue;
            }
            match name {
                "apiserver_request_total" => {
                    counters.requests += value;
                    if label(labels, "code").is_some_and(|code| code.starts_with('5')) {
                        counters.errors += value;
                    }
                }
                "apiserver_request_duration_seconds_bucket" => {
                    if let Some(Ok(bound)) = label(labels, "le").map(str::parse::<f64>) {
                        let bound = (bound * 1e6).round() as u64;
                        *counters.buckets.entry(bound).or_default() += value;
                    }
                }
                _ => {}
            }
        }
        counters
    }

    /// Adds the increase per second between two scrapes of a server.
    fn add_rate(&mut self, before: &Counters, after: &Counters, seconds: f64) {
        let rate = |before: f64, after: f64| (after - before).max(0.0) / seconds;
        self.requests += rate(before.requests, after.requests);
        self.errors += rate(before.errors, after.errors);
        for (bound, count) in &after.buckets {
            let earlier = before.buckets.get(bound).copied().unwrap_or_default();
            *self.buckets.entry(*bound).or_default() += rate(earlier, *count);
        }
    }

    /// A quantile in seconds, interpolated within its bucket as Prometheus does.
    fn quantile(&self, share: f64) -> Option<f64> {
        let total = *self.buckets.values().last().filter(|total| **total > 0.0)?;
        let (rank, mut lower, mut below) = (total * share, 0.0, 0.0);
        for (&bound, &count) in self.buckets.range(..u64::MAX) {
            let upper = bound as f64 / 1e6;
            if count >= rank {
                return Some(lower + (upper - lower) * (rank - below) / (count - below));
            }
            (lower, below) = (upper, count);
        }
        Some(lower)
    }
}

/// The name, labels and value of a line of the exposition format.
fn sample(line: &str) -> Option<(&str, &str, f64)> {
    let (name, rest) = line.split_once('{')?;
    let (labels, value) = rest.rsplit_once('}')?;
    Some((name, labels, value.split_whitespace().next()?.parse().ok()?))
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
    Some(pairs.find(|pair| pair.0 == name)?.1.trim_matches('"'))
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Point {
    /// Milliseconds since the epoch.
    time: i64,
    requests_per_second: f64,
    errors_per_second: f64,
    p50_seconds: Option<f64>,
    p99_seconds: Option<f64>,
}

#[derive(Default)]
pub(super) struct Traffic {
    points: VecDeque<Point>,
    /// The previous round: its time, and the counters by server.
    last: (i64, HashMap<String, Counters>),
}

impl Traffic {
    pub(super) fn points(&self) -> &VecDeque<Point> {
        &self.points
    }

    /// Adds a point for the servers that answered in this round and the last, and did not restart. Without such a
    /// server the traffic is unknown, and there is no point.
    pub(super) fn observe(&mut self, time: i64, scrapes: HashMap<String, Counters>) {
        let (then, before) = &self.last;
        let mut rates = None::<Counters>;
        for (server, after) in scrapes.iter().filter(|_| time > *then) {
            let before = before.get(server);
            if let Some(before) = before.filter(|before| before.requests <= after.requests) {
                let seconds = (time - then) as f64 / 1e3;
                let rates = rates.get_or_insert_default();
                rates.add_rate(before, after, seconds);
            }
        }
        self.points.extend(rates.map(|rates| Point {
            time,
            requests_per_second: rates.requests,
            errors_per_second: rates.errors,
            p50_seconds: rates.quantile(0.5),
            p99_seconds: rates.quantile(0.99),
        }));
        let window = time - WINDOW..=time;
        self.points.retain(|point| window.contains(&point.time));
        self.last = (time, scrapes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that answered `fast` requests within 0.1 s, and failed `slow` ones within 1 s.
    fn scrape(server: &str, fast: u32, slow: u32) -> (String, Counters) {
        let all = fast + slow;
        let page = format!(
            r#"# HELP apiserver_request_total Requests {{by code}}.
apiserver_request_total{{verb="GET",code="200"}} {fast}
apiserver_request_total{{verb="PUT",code="503"}} {slow}
apiserver_request_total{{verb="WATCH",code="200"}} {all}
apiserver_request_duration_seconds_bucket{{verb="GET",le="0.1"}} {fast}
apiserver_request_duration_seconds_bucket{{verb="GET",le="1"}} {all}
apiserver_request_duration_seconds_bucket{{verb="GET",le="+Inf"}} {all}
apiserver_request_duration_seconds_bucket{{verb="WATCH",le="+Inf"}} {all}"#
        );
        (server.into(), Counters::parse(&page))
    }

    #[test]
    fn rates_add_up_over_servers_and_skip_restarts() {
        let mut traffic = Traffic::default();
        traffic.observe(1000, [scrape("a", 100, 0), scrape("b", 50, 0)].into());
        traffic.observe(3000, [scrape("a", 110, 0), scrape("b", 50, 10)].into());
        traffic.observe(4000, [scrape("a", 3, 0)].into());
        traffic.observe(5000, [scrape("a", 3, 0), scrape("b", 900, 10)].into());
        let [busy, idle] = &Vec::from_iter(traffic.points())[..] else {
            panic!("{:?}", traffic.points());
        };
        assert_eq!(busy.requests_per_second, 10.0);
        assert_eq!((busy.errors_per_second, busy.p50_seconds), (5.0, Some(0.1)));
        assert!((busy.p99_seconds.unwrap() - 0.982).abs() < 1e-9);
        assert_eq!((idle.requests_per_second, idle.p99_seconds), (0.0, None));
    }
}
