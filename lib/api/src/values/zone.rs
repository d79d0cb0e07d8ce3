//! Time zones by name. This is the crate's only access to the machine: jiff reads and caches its tzdata.

use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The time zone with this IANA name, from the machine's tzdata or else from the built-in copy. As in Go,
/// names are case-sensitive and the empty name is UTC.
pub fn time_zone(name: &str) -> Option<TimeZone> {
    find(jiff::tz::db(), name)
}

fn find(machine: &TimeZoneDatabase, name: &str) -> Option<TimeZone> {
    if name.is_empty() {
        return Some(TimeZone::UTC);
    }
    // A machine may have only part of the database: Debian ships names like US/Eastern separately.
    let zone = machine.get(name);
    let zone = zone.or_else(|_| TimeZoneDatabase::bundled().get(name));
    zone.ok().filter(|zone| zone.iana_name() == Some(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_exact() {
        for name in ["", "UTC", "Europe/Berlin", "US/Eastern", "Etc/GMT+5"] {
            assert!(time_zone(name).is_some(), "{name}");
        }
        for name in ["utc", "europe/berlin", "Etc/Unknown", "Mars/Base", "../UTC"] {
            assert!(time_zone(name).is_none(), "{name}");
        }
    }

    #[test]
    fn the_built_in_copy_has_the_rules_of_2025() {
        let none = TimeZoneDatabase::none();
        // Paraguay stopped changing its clocks, and Aysén got a zone of its own.
        for name in ["America/Asuncion", "America/Coyhaique"] {
            let july = "2026-07-01T00:00:00Z".parse().unwrap();
            let offset = find(&none, name).unwrap().to_offset(july);
            assert_eq!(offset, jiff::tz::offset(-3), "{name}");
        }
    }
}
