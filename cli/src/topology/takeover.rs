//! What the members report about takeovers by one site, and the advice that follows. No IO.

use raft_store::member::history::takeover::{Mode, TakeoverStatus};
use services::voters::REGIONS_METRIC;

use super::survival::{self, Takeover};
use super::{Member, Report};

const AFTER_TAKEOVER: &str = "Displaced members rejoin and regain their votes by themselves. Use `trireme member remove` \
                              only if their site is gone for good";
const ONLY_ONE_SITE: &str = "Make sure first that the other site has not taken over, and will not.";
const SUPERSEDED: &str = "The other site has taken over, or was granted that, so this one may lack writes. Bring back that \
                          site or the link, and this one rejoins by itself. Only if that site is gone for good, run \
                          `trireme region takeover --accept-data-loss`.";

/// A member's response to `GET /takeover`.
#[derive(Debug, Clone)]
pub(super) enum Response {
    /// It is down, a witness, or not started yet.
    Missing,
    Failed(String),
    Status(TakeoverStatus),
}

impl Response {
    pub(super) fn new(result: raft_store::Result<Option<TakeoverStatus>>) -> Self {
        match result {
            Ok(Some(status)) => Self::Status(status),
            Ok(None) => Self::Failed("it serves none".into()),
            Err(error) => Self::Failed(error.to_string()),
        }
    }

    pub(super) fn status(&self) -> Option<&TakeoverStatus> {
        match self {
            Self::Status(status) => Some(status),
            _ => None,
        }
    }

    pub(super) fn is_automatic(&self) -> bool {
        self.status()
            .is_some_and(|status| status.mode != Mode::Manual && status.problem.is_none())
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.status().is_some_and(|status| status.superseded)
    }
}

/// What takeovers add to the verdict.
pub(crate) struct Sites {
    /// The voters are in two sites, or were before a takeover, so two voters are no mistake.
    pub(crate) are_two: bool,
    pub(crate) is_split: bool,
    /// The ID of the cluster that has outlived this one, if that is the other history.
    pub(crate) original: Option<u64>,
    /// The fault while members are displaced.
    pub(crate) trouble: Option<String>,
    /// The advice if there is no quorum.
    pub(crate) remedy: Option<String>,
}

impl Sites {
    pub(crate) fn of_members(report: &Report) -> Self {
        let members = &report.members;
        let is_split = report.is_split();
        let trouble = no_margin(members);
        Self {
            are_two: trouble.is_some() || survival::has_equal_sites(members),
            is_split,
            original: members
                .iter()
                .find_map(|one| one.takeover.status()?.original),
            trouble: trouble.filter(|_| !is_split),
            remedy: remedy(members, report.cut_links().next().is_some()),
        }
    }

    /// Without access to the store. `gauge` is the highest value among the masters' metrics.
    pub(crate) fn of_metrics(gauge: impl Fn(&str) -> Option<usize>) -> Self {
        let is_set = |name: &str| gauge(name).is_some_and(|value| value > 0);
        let is_split = is_set("trireme_store_split");
        let has_displaced = is_set("trireme_store_displaced_members");
        let has_two_regions = gauge(REGIONS_METRIC) == Some(2);
        Self {
            are_two: has_displaced || has_two_regions,
            is_split,
            original: None,
            trouble: (has_displaced && !is_split).then(|| {
                format!("one site has taken over, and there is no margin until the other is back. {AFTER_TAKEOVER}")
            }),
            remedy: has_two_regions.then(|| {
                format!("If one site is lost, run `trireme region takeover` on a surviving master. {ONLY_ONE_SITE}")
            }),
        }
    }
}

fn names(members: &[Member], matches: impl Fn(&Member) -> bool) -> Vec<&str> {
    members
        .iter()
        .filter(|one| matches(one))
        .map(|one| one.name.as_str())
        .collect()
}

/// A line while members are displaced.
pub(super) fn no_margin(members: &[Member]) -> Option<String> {
    let displaced = names(members, |one| one.is_displaced).join(", ");
    (!displaced.is_empty()).then(|| {
        format!(
            "one site has taken over, and there is no margin until the other is back (displaced: {displaced}). \
             {AFTER_TAKEOVER}"
        )
    })
}

fn remedy(members: &[Member], has_cut_link: bool) -> Option<String> {
    if members.iter().any(|one| one.takeover.is_superseded()) {
        return Some(SUPERSEDED.into());
    }
    let masters = names(members, |one| {
        one.is_voter && one.is_up && !one.placement.witness
    });
    let run = format!("run `trireme region takeover` on {}", masters.join(" or "));
    let advice = match survival::takeover(members, |one| !one.is_up) {
        Some(Takeover::Automatic) => format!("This site should take over automatically. If it does not, {run}."),
        Some(Takeover::Manual) => {
            format!("To continue with this site alone, {run}. It works online and keeps every acknowledged write.")
        }
        Some(Takeover::Lossy) => format!(
            "If the others stay down, {run}. This site has fewer than half of the voters, so the latest writes may be lost."
        ),
        None if has_cut_link && survival::has_equal_sites(members) => {
            "If the link between the sites stays down, run `trireme region takeover` at one of them.".to_string()
        }
        None => return None,
    };
    Some(format!("{advice} {ONLY_ONE_SITE}"))
}

/// What would keep a site from taking over as configured.
pub(super) fn warnings(members: &[Member]) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut modes = Vec::new();
    for member in members {
        let name = &member.name;
        match &member.takeover {
            Response::Missing => {}
            Response::Status(_) if !member.is_voter => {}
            Response::Failed(error) => warnings.push(format!(
                "cannot read the takeover status of {name}: {error}"
            )),
            Response::Status(status) => {
                modes.push((name, format!("{:?}", status.mode).to_lowercase()));
                if let Some(problem) = &status.problem {
                    warnings.push(format!("{name} cannot take over automatically: {problem}"));
                } else if let Some(problem) = &status.target_problem {
                    warnings.push(format!(
                        "{name} cannot check that the cluster was not replaced: {problem}"
                    ));
                }
            }
        }
    }
    if modes.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        let modes = Vec::from_iter(modes.iter().map(|(name, mode)| format!("{name}: {mode}")));
        warnings.push(format!(
            "voters disagree on the takeover mode ({}), so neither site takes over by itself: give all the same",
            modes.join("; ")
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::survival::tests::layout;
    use super::*;

    /// The first members give these responses.
    fn report(text: &str, responses: &[Value]) -> Report {
        let mut report = Report {
            members: layout(text),
            views: Vec::new(),
            has_leader: true,
        };
        let responses = responses.iter().enumerate().map(|(id, body)| {
            (
                id.to_string(),
                Response::new(Ok(serde_json::from_value(body.clone()).unwrap())),
            )
        });
        report.add_takeovers(responses.collect());
        report
    }

    #[test]
    fn a_takeover_is_recommended_only_where_it_applies() {
        for (text, part) in [
            ("a b:d", Some("on m0. It works online")),
            ("a a b:d b:d", Some("on m0 or m1. It works online")),
            ("a:d a:d b", Some("may be lost")),
            ("a a:d b:d b:d", Some("may be lost")),
            ("a a:d b b:d", None),
            ("a a b:d", None),
            ("a:d b:w", None),
            ("/ /:d /:d", None),
            ("a b", None),
        ] {
            let advice = remedy(&layout(text), false);
            assert_eq!(advice.is_some(), part.is_some(), "{text}: {advice:?}");
            assert!(
                advice
                    .unwrap_or_default()
                    .contains(part.unwrap_or_default()),
                "{text}"
            );
        }
        assert!(
            remedy(&layout("a b"), true)
                .unwrap()
                .contains("at one of them")
        );
    }

    #[test]
    fn a_superseded_site_is_not_promised_every_write() {
        let status = json!({"mode": "arbiter", "problem": "denied", "superseded": true});
        let report = report("a b:d", &[status]);
        assert_eq!(remedy(&report.members, false).unwrap(), SUPERSEDED);
        assert_eq!(
            survival::rows(&report.members, true)[2],
            ["region b", "m1", "no; a takeover may lose writes"]
        );
    }

    #[test]
    fn displaced_members_are_a_fault_but_no_bad_layout() {
        let mut report = report("a a b:ld b:ld c:l", &[json!({"displaced": ["m2", "m3"]})]);
        report.members[0].leader_regions = vec!["b".into()];
        assert_eq!(report.warnings(), [""; 0]);
        assert_eq!(report.row(&report.members[2])[3], "displaced");
        assert_eq!(report.row(&report.members[4])[3], "learner");
        let sites = Sites::of_members(&report);
        assert!(sites.are_two);
        assert!(sites.trouble.unwrap().contains("(displaced: m2, m3)"));
    }

    #[test]
    fn a_split_does_not_promise_that_members_rejoin() {
        let sites = Sites::of_members(&report(
            "a b:l",
            &[json!({"displaced": ["m1"], "split": true})],
        ));
        assert!(sites.is_split);
        assert_eq!(sites.trouble, None);
    }

    #[test]
    fn a_split_does_not_show_the_layout_of_one_half() {
        for split in [false, true] {
            let report = report("a b:l", &[json!({"displaced": ["m1"], "split": split})]);
            assert_eq!(report.tables().is_empty(), split);
        }
    }

    #[test]
    fn a_takeover_is_automatic_only_if_the_survivor_is_ready() {
        for (second, outcome, warning) in [
            (
                json!({"mode": "arbiter"}),
                "after a takeover (automatic)",
                "",
            ),
            (
                json!({"mode": "arbiter", "problem": "no bucket"}),
                "after a takeover (manual)",
                "no bucket",
            ),
            (
                json!({}),
                "after a takeover (manual)",
                "(m0: arbiter; m1: manual)",
            ),
            (
                Value::Null,
                "after a takeover (manual)",
                "cannot read the takeover status of m1",
            ),
        ] {
            let report = report("a b", &[json!({"mode": "arbiter"}), second]);
            assert_eq!(
                survival::rows(&report.members, true)[1],
                ["region a", "m0", outcome]
            );
            let warnings = report.warnings().concat();
            assert_eq!(warnings.is_empty(), warning.is_empty(), "{warnings}");
            assert!(warnings.contains(warning), "{warnings}");
        }
    }

    #[test]
    fn the_metrics_show_a_takeover() {
        let with = |set: &str| Sites::of_metrics(|name| Some(if name == set { 2 } else { 0 }));
        assert!(with("trireme_store_displaced_members").trouble.is_some());
        assert!(with(REGIONS_METRIC).are_two);
        assert_eq!(with(REGIONS_METRIC).trouble, None);
        assert!(!with("").are_two);
    }
}
