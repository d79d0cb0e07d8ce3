//! The settings `region` and `zone`, which members and nodes share, and `leader-regions`.

use super::{Label, NodeConfig, Problem};

/// The label of a Node that holds its region.
pub const REGION_LABEL: &str = "topology.kubernetes.io/region";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Both are label values.
pub(super) fn problems(region: &str, zone: &str) -> Vec<Problem> {
    label_problems([("region", region), ("zone", zone)].into_iter())
}

/// `leader-regions` names each region once.
pub(super) fn leader_problems(regions: &[String]) -> Vec<Problem> {
    let key = "leader-regions";
    let mut found = label_problems(regions.iter().map(|region| (key, region.as_str())));
    let mut seen = std::collections::BTreeSet::new();
    if let Some(twice) = regions.iter().find(|region| !seen.insert(*region)) {
        let message = format!("`{}` is listed twice", twice.escape_debug());
        found.push(Problem { key, message });
    }
    found
}

fn label_problems<'a>(settings: impl Iterator<Item = (&'static str, &'a str)>) -> Vec<Problem> {
    let invalid = settings.filter(|(_, value)| !api::name::label_value(value).is_empty());
    let problem = |(key, value): (&'static str, &str)| Problem {
        key,
        message: format!(
            "`{}` is not a label value: use up to 63 letters, digits, '-', '_' and '.', with a letter \
             or digit at each end",
            value.escape_debug()
        ),
    };
    invalid.map(problem).collect()
}

pub(super) fn add_node_labels(config: &mut NodeConfig) {
    for (_, label) in labels(config) {
        if config.node_labels.iter().all(|one| one.key != label.key) {
            config.node_labels.push(label);
        }
    }
}

pub(super) fn node_problems(config: &NodeConfig) -> Vec<Problem> {
    let mut found = problems(&config.region, &config.zone);
    for (key, label) in labels(config) {
        let mut given = config.node_labels.iter();
        if let Some(other) = given.find(|one| one.key == label.key && **one != label) {
            let message = format!("contradicts {other} in node-labels: remove one of them");
            found.push(Problem { key, message });
        }
    }
    found
}

/// The labels that the settings stand for, each with its setting.
fn labels(config: &NodeConfig) -> Vec<(&'static str, Label)> {
    let all = [
        ("region", REGION_LABEL, &config.region),
        ("zone", ZONE_LABEL, &config.zone),
    ];
    let set = all.into_iter().filter(|(_, _, value)| !value.is_empty());
    let label = |(setting, key, value): (&'static str, &str, &String)| {
        let (key, value) = (key.to_string(), value.clone());
        (setting, Label { key, value })
    };
    set.map(label).collect()
}

#[cfg(test)]
mod tests {
    use crate::config::{NodeConfig, ServerConfig, Settings, Sources, StoreConfig, load};

    fn loaded<S: Settings>(flags: &[(&str, &str)]) -> Result<S, String> {
        load(&Sources::of_flags(flags)).map_err(|error| error.to_string())
    }

    #[test]
    fn a_node_gets_the_labels_of_its_region_and_zone() {
        let node = |more: &[(&str, &str)]| {
            let flags = [("kubeconfig", "k"), ("hollow", "1"), ("zone", "1")];
            loaded::<NodeConfig>(&[&flags, more].concat())
        };
        let labels = node(&[("region", "eu")]).unwrap().node_labels;
        assert_eq!(labels[0].to_string(), "topology.kubernetes.io/region=eu");
        assert_eq!(labels[1].to_string(), "topology.kubernetes.io/zone=1");
        let other = node(&[("node-labels", "topology.kubernetes.io/zone=2")]);
        assert!(other.unwrap_err().contains("contradicts"));
        let invalid = node(&[("region", "eu west")]);
        assert!(invalid.unwrap_err().contains("not a label value"));
    }

    #[test]
    fn leader_regions_are_distinct_label_values_in_order() {
        let store = |list| loaded::<StoreConfig>(&[("insecure", "true"), ("leader-regions", list)]);
        assert_eq!(store("us, eu").unwrap().leader_regions, ["us", "eu"]);
        assert!(store("").unwrap().leader_regions.is_empty());
        assert!(store("eu west").unwrap_err().contains("not a label value"));
        assert!(store("a,b,a").unwrap_err().contains("`a` is listed twice"));
    }

    #[test]
    fn a_witness_is_a_voter_without_clients() {
        let flags = [("insecure", "true"), ("witness", "true")];
        let witness: StoreConfig = loaded(&flags).unwrap();
        assert!(witness.listen_client_urls.is_empty() && witness.advertise_client_urls.is_empty());
        let learner = loaded::<StoreConfig>(&[&flags[..], &[("learner", "true")]].concat());
        assert!(learner.unwrap_err().contains("a witness is a voter"));
        let server = loaded::<ServerConfig>(&flags);
        assert!(server.unwrap_err().contains("no API server"));
    }
}
