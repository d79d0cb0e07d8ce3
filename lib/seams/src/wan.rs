//! Typical distances between three regions, for local clusters, benchmarks, fault injection and the simulation.

use std::str::FromStr;

/// A profile of distances between three regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wan {
    /// Data centres of one city.
    Metro,
    /// Regions of one continent.
    Continent,
    /// Three continents.
    World,
}

impl Wan {
    /// All profiles, nearest first.
    pub const ALL: [Wan; 3] = [Wan::Metro, Wan::Continent, Wan::World];

    /// The name that `--wan` takes.
    pub fn name(self) -> &'static str {
        match self {
            Wan::Metro => "metro",
            Wan::Continent => "continent",
            Wan::World => "world",
        }
    }

    /// The round-trip times of a-b, a-c and b-c.
    pub fn round_trips_millis(self) -> [u16; 3] {
        match self {
            Wan::Metro => [2, 5, 7],
            Wan::Continent => [30, 70, 100],
            Wan::World => [80, 150, 220],
        }
    }
}

impl FromStr for Wan {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let found = Wan::ALL.into_iter().find(|wan| wan.name() == name);
        found.ok_or("use metro, continent or world")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_profiles_are_parsed() {
        assert_eq!("world".parse(), Ok(Wan::World));
        assert!("moon".parse::<Wan>().is_err());
    }
}
