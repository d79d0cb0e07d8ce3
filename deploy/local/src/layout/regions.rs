//! The regions of a local cluster, and the round-trip times between them.

use std::time::Duration;

use deploy::config::values::Span;

use super::{Layout, Unit};

/// Longer than any distance on earth, satellites included.
const ROUND_TRIP_MAX: Span = Span::from_millis(2_000);

impl Layout {
    /// The region of a process. Masters take the regions in turn, and so do nodes.
    pub fn region(&self, unit: Unit) -> Option<&str> {
        Some(self.definition.regions[self.region_index(unit)?].as_str())
    }

    /// The processes that some names stand for. A region stands for all of its processes.
    pub(crate) fn select(&self, names: &[String]) -> Result<Vec<Unit>, String> {
        let mut selected = Vec::new();
        for name in names {
            let is_named = |unit: &Unit| {
                unit.to_string() == *name
                    || self.node_name(*unit) == *name
                    || self.region(*unit) == Some(name.as_str())
            };
            if !self.units().any(|unit| is_named(&unit)) {
                let units = self.units().map(|unit| unit.to_string());
                let all: Vec<_> = units.chain(self.definition.regions.clone()).collect();
                return Err(format!("there is no {name} here, only {}", all.join(", ")));
            }
            for unit in self.units().filter(is_named) {
                if !selected.contains(&unit) {
                    selected.push(unit);
                }
            }
        }
        Ok(selected)
    }

    pub(crate) fn has_delays(&self) -> bool {
        let mut times = self.definition.rtt.iter();
        times.any(|time| time.0 > Duration::ZERO)
    }

    pub(crate) fn round_trip_millis(&self, from: Unit, to: Unit) -> u16 {
        let (regions, times) = (&self.definition.regions, &self.definition.rtt);
        let ends = self.region_index(from).zip(self.region_index(to));
        let at =
            ends.and_then(|(a, b)| pairs(regions.len()).position(|p| p == (a.min(b), a.max(b))));
        // A single time is that of all pairs.
        let time = at.and_then(|at| times.get(at).or(times.first()));
        time.map_or(0, |time| time.0.as_millis().try_into().unwrap_or(u16::MAX))
    }

    fn region_index(&self, unit: Unit) -> Option<usize> {
        if let Some(machine) = self.machine(unit) {
            return self
                .definition
                .regions
                .iter()
                .position(|region| *region == machine.region);
        }
        let (Unit::Master(number) | Unit::Node(number)) = unit;
        usize::from(number.checked_sub(1)?).checked_rem(self.definition.regions.len())
    }
}

/// The pairs of regions in the order of `--rtt`: a-b, a-c, b-c.
fn pairs(regions: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..regions).flat_map(move |a| (a + 1..regions).map(move |b| (a, b)))
}

/// Validates `--regions` and `--rtt`.
pub(super) fn validate(regions: &[String], times: &[Span], masters: u16) -> Result<(), String> {
    for (at, region) in regions.iter().enumerate() {
        let is_process = |prefix| {
            let number = region.strip_prefix(prefix);
            number.is_some_and(|number: &str| number.parse::<u16>().is_ok())
        };
        if region.is_empty() || !api::name::label_value(region).is_empty() {
            return Err(format!(
                "--regions: `{region}` is not a label value: use letters, digits, '-', '_' and '.'"
            ));
        } else if regions[..at].contains(region) {
            return Err(format!("--regions: {region} is listed twice"));
        } else if is_process("master-") || is_process("node-") {
            return Err(format!("--regions: {region} is the name of a process"));
        }
    }
    if regions.len() > usize::from(masters) {
        let count = regions.len();
        return Err(format!(
            "--regions: {count} regions need {count} masters or more, and there are {masters}"
        ));
    }
    let pairs: Vec<_> = pairs(regions.len())
        .map(|(a, b)| format!("{}-{}", regions[a], regions[b]))
        .collect();
    if pairs.is_empty() && !times.is_empty() {
        return Err("--rtt needs two regions or more: add --regions a,b,c".into());
    }
    if times.len() > 1 && times.len() != pairs.len() {
        return Err(format!(
            "--rtt has {} times: give one for all pairs of regions, or one each for {}",
            times.len(),
            pairs.join(", ")
        ));
    }
    match times.iter().find(|time| **time > ROUND_TRIP_MAX) {
        Some(time) => Err(format!(
            "--rtt {time} is too long: use up to {ROUND_TRIP_MAX}"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    fn layout(regions: &str, times: &[u64], masters: Option<u16>) -> Result<Layout, String> {
        let dir = tempfile::tempdir().unwrap();
        let options = Options {
            data: dir.path().into(),
            regions: regions.split_terminator(',').map(String::from).collect(),
            rtt: times.iter().copied().map(Span::from_millis).collect(),
            hollow: Some(2),
            masters,
            ..Options::default()
        };
        Layout::open(&options).map_err(|error| error.to_string())
    }

    #[test]
    fn processes_take_regions_in_turn_and_pairs_their_times_in_order() {
        let three = layout("a,b,c", &[30, 70, 100], Some(5)).unwrap();
        let time = |a, b| three.round_trip_millis(Unit::Master(a), Unit::Master(b));
        let times = [time(1, 2), time(3, 1), time(2, 3), time(1, 4), time(5, 1)];
        assert_eq!(times, [30, 70, 100, 0, 30]);
        let selected = three.select(&["b".into(), "master-2".into()]).unwrap();
        assert_eq!(selected, [Unit::Master(2), Unit::Master(5), Unit::Node(2)]);
        assert!(
            three
                .select(&["d".into()])
                .unwrap_err()
                .ends_with("a, b, c")
        );
        let four = layout("a,b,c,d", &[9], None).unwrap();
        assert_eq!(four.masters().count(), 4);
        assert_eq!(four.round_trip_millis(Unit::Master(4), Unit::Node(2)), 9);
    }

    #[test]
    fn invalid_regions_and_times_are_rejected() {
        for (regions, times, message) in [
            ("a,,c", &[][..], "not a label value"),
            ("a b", &[], "not a label value"),
            ("a,b,a", &[], "listed twice"),
            ("a,node-1", &[], "name of a process"),
            ("a,b,c,d", &[], "need 4 masters"),
            ("", &[30], "two regions or more"),
            ("a,b,c", &[30, 70], "one each for a-b, a-c, b-c"),
            ("a,b", &[2001], "too long"),
        ] {
            let error = layout(regions, times, Some(3)).unwrap_err();
            assert!(error.contains(message), "{error}");
        }
    }
}
