//! What is wrong with what services hold, and what is to be done about it: upstream's cases, reasons and
//! words. Pure.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use api::values::ip;
use api::values::time::Moment;

use crate::allocation::families::of_address;

/// An address is held this long for a service that does not have it: an API server that takes one after
/// the other may be about to write the service.
const GRACE_SECONDS: i64 = 60;

/// A service and what it says that it has.
#[derive(Debug, Clone, Default)]
pub(super) struct Service {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) revision: u64,
    pub(super) addresses: Vec<String>,
    pub(super) ports: Vec<i64>,
}

impl Service {
    fn holds(&self, address: &str) -> bool {
        self.addresses
            .iter()
            .any(|own| own == address || usual(own).as_deref() == Some(address))
    }
}

/// Whom an address is held for.
#[derive(Debug, Clone, Default)]
pub(super) struct Parent {
    pub(super) group: String,
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

impl Parent {
    fn is_service(&self) -> bool {
        self.group.is_empty() && self.resource == "services"
    }
}

/// An address that is held: an IPAddress.
#[derive(Debug, Clone)]
pub(super) struct Held {
    pub(super) address: String,
    pub(super) revision: u64,
    pub(super) parent: Parent,
    /// The label of its family.
    pub(super) family: String,
    /// Its label says that an API server gave it.
    pub(super) is_given: bool,
    pub(super) created: Moment,
}

/// Something that is wrong.
#[derive(Debug)]
pub(super) struct Step<'o> {
    pub(super) act: Act<'o>,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// What is done about it.
#[derive(Debug)]
pub(super) enum Act<'o> {
    /// Only somebody who knows what the service is for can help.
    Tell,
    /// The address is held for the service, instead of how it is held at a revision.
    Hold {
        service: &'o Service,
        address: String,
        instead: Option<u64>,
    },
    /// The address is given back.
    Drop { address: &'o str, revision: u64 },
    /// The port is held for the service.
    HoldPort { service: &'o Service, port: i64 },
    /// The port is given back.
    DropPort { port: i64, revision: u64 },
}

/// An address as IPAddresses are named.
fn usual(address: &str) -> Option<String> {
    ip::parse(address).map(|address| ip::canonical(address.to_canonical()))
}

/// Looks through addresses.
pub(super) fn addresses<'o>(
    services: &'o [Service],
    held: &'o [Held],
    is_in_block: &dyn Fn(IpAddr) -> bool,
    now: Moment,
) -> Vec<Step<'o>> {
    let name = |service: &'o Service| ((&*service.namespace, &*service.name), service);
    let by_address = held.iter().map(|held| (&*held.address, held));
    let known = Known {
        services: services.iter().map(name).collect(),
        held: by_address.collect(),
    };
    let mut steps = Vec::new();
    for service in services {
        for address in &service.addresses {
            steps.extend(known.judge(service, address, is_in_block));
        }
    }
    let held_anew: HashSet<String> = steps
        .iter()
        .filter_map(|step| match &step.act {
            Act::Hold { address, .. } => Some(address.clone()),
            _ => None,
        })
        .collect();
    let given = held
        .iter()
        .filter(|one| one.is_given && !held_anew.contains(&one.address));
    steps.extend(given.filter_map(|held| known.judge_held(held, now)));
    steps
}

struct Known<'o> {
    services: HashMap<(&'o str, &'o str), &'o Service>,
    held: HashMap<&'o str, &'o Held>,
}

impl<'o> Known<'o> {
    fn service(&self, parent: &Parent) -> Option<&'o Service> {
        let found = self.services.get(&(&*parent.namespace, &*parent.name));
        found.copied()
    }

    /// What is wrong with an address of a service.
    fn judge(
        &self,
        service: &'o Service,
        address: &str,
        is_in_block: &dyn Fn(IpAddr) -> bool,
    ) -> Option<Step<'o>> {
        let tell = |reason, message| {
            let act = Act::Tell;
            Some(Step {
                act,
                reason,
                message,
            })
        };
        let (namespace, name) = (&service.namespace, &service.name);
        let Some(parsed) = ip::parse(address).map(|parsed| parsed.to_canonical()) else {
            let message =
                format!("Cluster IP {address} is not a valid IP; please recreate Service");
            return tell("ClusterIPNotValid", message);
        };
        let address = ip::canonical(parsed);
        let family = of_address(&address);
        if !is_in_block(parsed) {
            let message = format!(
                "Cluster IP [{family}]: {address} is not within any configured Service CIDR; please \
                 recreate service"
            );
            return tell("ClusterIPOutOfRange", message);
        }
        let hold = |instead: Option<&Held>, message| {
            let act = Act::Hold {
                service,
                address: address.clone(),
                instead: instead.map(|held| held.revision),
            };
            let reason = "ClusterIPNotAllocated";
            Some(Step {
                act,
                reason,
                message,
            })
        };
        let Some(held) = self.held.get(&*address).copied() else {
            let message = format!("Cluster IP [{family}]: {address} is not allocated; repairing");
            return hold(None, message);
        };
        let parent = &held.parent;
        if parent.is_service() && (&parent.namespace, &parent.name) == (namespace, name) {
            if held.is_given && held.family == family {
                return None;
            }
            let message = format!("Cluster IP [{family}]: {address} has wrong labels; repairing");
            return hold(Some(held), message);
        }
        let other = self.service(parent).filter(|_| parent.is_service());
        if other.is_some_and(|other| other.holds(&address)) {
            let message = format!(
                "Cluster IP [{family}]:{address} was assigned to multiple services; please recreate \
                 service"
            );
            return tell("ClusterIPAlreadyAllocated", message);
        }
        let message = format!(
            "the ClusterIP [{family}]: {address} for Service {namespace}/{name} has a wrong \
             reference; repairing"
        );
        hold(Some(held), message)
    }

    /// What is wrong with an address that is held.
    fn judge_held(&self, held: &'o Held, now: Moment) -> Option<Step<'o>> {
        let (address, parent) = (&*held.address, &held.parent);
        let give_back = |reason, message| {
            let revision = held.revision;
            let act = Act::Drop { address, revision };
            Some(Step {
                act,
                reason,
                message,
            })
        };
        let Parent {
            group,
            resource,
            namespace,
            name,
        } = parent;
        if !parent.is_service() {
            let message = format!(
                "IPAddress {address} appears to have been modified, not referencing a Service \
                 &{{{group} {resource} {namespace} {name}}}: cleaning up"
            );
            return give_back("IPAddressNotAllocated", message);
        }
        let is_young = now.seconds - held.created.seconds <= GRACE_SECONDS;
        let service = self.service(parent);
        if is_young || service.is_some_and(|service| service.holds(address)) {
            return None;
        }
        if service.is_none() {
            let message = format!(
                "IPAddress: {address} for Service {namespace}/{name} appears to have leaked: \
                 cleaning up"
            );
            return give_back("IPAddressNotAllocated", message);
        }
        let message = format!(
            "IPAddress: {address} for Service {namespace}/{name} has a wrong reference; cleaning up"
        );
        give_back("IPAddressWrongReference", message)
    }
}

/// Looks through ports. `held` are ports with the revisions of their keys.
pub(super) fn ports<'o>(
    services: &'o [Service],
    held: &[(i64, u64)],
    range: &RangeInclusive<i64>,
) -> Vec<Step<'o>> {
    let is_held: HashSet<i64> = held.iter().map(|(port, _)| *port).collect();
    let mut used = HashSet::new();
    let mut steps = Vec::new();
    for service in services {
        for port in service.ports.iter().copied() {
            let (act, reason, message) = if !range.contains(&port) {
                let (first, last) = (range.start(), range.end());
                let message = format!(
                    "Port {port} is not within the port range {first}-{last}; please recreate service"
                );
                (Act::Tell, "PortOutOfRange", message)
            } else if !used.insert(port) {
                let message = format!(
                    "Port {port} was assigned to multiple services; please recreate service"
                );
                (Act::Tell, "PortAlreadyAllocated", message)
            } else if !is_held.contains(&port) {
                let message = format!("Port {port} is not allocated; repairing");
                (Act::HoldPort { service, port }, "PortNotAllocated", message)
            } else {
                continue;
            };
            steps.push(Step {
                act,
                reason,
                message,
            });
        }
    }
    let is_used: HashSet<i64> = services
        .iter()
        .flat_map(|s| s.ports.iter().copied())
        .collect();
    for (port, revision) in held.iter().copied() {
        if !is_used.contains(&port) {
            steps.push(Step {
                act: Act::DropPort { port, revision },
                reason: "PortNotAllocated",
                message: format!("the node port {port} appears to have leaked: cleaning up"),
            });
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_000_000;

    fn at(seconds: i64) -> Moment {
        Moment { seconds, nanos: 0 }
    }

    fn service(name: &str, addresses: &[&str], ports: &[i64]) -> Service {
        Service {
            namespace: "a".to_string(),
            name: name.to_string(),
            revision: 7,
            addresses: addresses.iter().map(ToString::to_string).collect(),
            ports: ports.to_vec(),
        }
    }

    /// Held for a service of the namespace for an hour, at revision 3.
    fn held(address: &str, name: &str) -> Held {
        Held {
            address: address.to_string(),
            revision: 3,
            parent: Parent {
                resource: "services".to_string(),
                namespace: "a".to_string(),
                name: name.to_string(),
                ..Parent::default()
            },
            family: of_address(address).to_string(),
            is_given: true,
            created: at(NOW - 3600),
        }
    }

    /// What is done, and why, in a few words. Addresses of services begin with 10 or fd.
    fn told(steps: Vec<Step<'_>>) -> Vec<String> {
        let steps = steps.into_iter().map(|step| {
            let act = match step.act {
                Act::Tell => "tell".to_string(),
                Act::Hold {
                    service,
                    address,
                    instead,
                } => {
                    let name = &service.name;
                    format!("hold {address} for {name} instead of {instead:?}")
                }
                Act::Drop { address, revision } => format!("drop {address}@{revision}"),
                Act::HoldPort { service, port } => format!("hold {port} for {}", service.name),
                Act::DropPort { port, revision } => format!("drop {port}@{revision}"),
            };
            format!("{}: {act}", step.reason)
        });
        steps.collect()
    }

    fn look(services: &[Service], held: &[Held]) -> Vec<String> {
        let is_in_block = |address: IpAddr| {
            let text = address.to_string();
            text.starts_with("10.") || text.starts_with("fd")
        };
        told(addresses(services, held, &is_in_block, at(NOW)))
    }

    #[test]
    fn nothing_is_done_where_all_is_well() {
        let services = [
            service("s", &["10.0.0.1", "FD00::1"], &[]),
            service("t", &[], &[]),
        ];
        let found = look(&services, &[held("10.0.0.1", "s"), held("fd00::1", "s")]);
        assert_eq!(found, [""; 0]);
    }

    #[test]
    fn an_address_that_is_not_held_or_held_wrongly_is_held() {
        let services = [
            service("s", &["10.0.0.1"], &[]),
            service("t", &["10.0.0.2"], &[]),
        ];
        let hold = |instead| {
            vec![format!(
                "ClusterIPNotAllocated: hold 10.0.0.1 for s instead of {instead}"
            )]
        };
        let with = |wrong: Option<Held>| {
            let mut all = vec![held("10.0.0.2", "t")];
            all.extend(wrong);
            look(&services, &all)
        };
        assert_eq!(with(None), hold("None"));
        let mut gateway = held("10.0.0.1", "s");
        gateway.parent.resource = "gateways".to_string();
        let mut unlabelled = held("10.0.0.1", "s");
        unlabelled.is_given = false;
        let mut mislabelled = held("10.0.0.1", "s");
        mislabelled.family = "IPv6".to_string();
        let (gone, another) = (held("10.0.0.1", "gone"), held("10.0.0.1", "t"));
        for wrong in [gateway, unlabelled, mislabelled, gone, another] {
            assert_eq!(with(Some(wrong.clone())), hold("Some(3)"), "{wrong:?}");
        }
    }

    #[test]
    fn what_only_the_owner_can_change_is_told() {
        let services = [
            service("first", &["10.0.0.1"], &[]),
            service("second", &["10.0.0.1"], &[]),
            service("odd", &["ten"], &[]),
            service("outside", &["192.0.2.1"], &[]),
        ];
        assert_eq!(
            look(&services, &[held("10.0.0.1", "first")]),
            [
                "ClusterIPAlreadyAllocated: tell",
                "ClusterIPNotValid: tell",
                "ClusterIPOutOfRange: tell"
            ]
        );
    }

    #[test]
    fn an_address_that_no_service_has_is_given_back_after_a_while() {
        let services = [service("s", &["10.0.0.1"], &[])];
        let own = held("10.0.0.1", "s");
        let with = |held: Held| look(&services, &[own.clone(), held]);
        let leaked = held("10.0.0.9", "gone");
        assert_eq!(
            with(leaked.clone()),
            ["IPAddressNotAllocated: drop 10.0.0.9@3"]
        );
        assert_eq!(
            with(held("10.0.0.9", "s")),
            ["IPAddressWrongReference: drop 10.0.0.9@3"]
        );
        let mut gateway = leaked.clone();
        gateway.parent.resource = "gateways".to_string();
        assert_eq!(
            with(gateway.clone()),
            ["IPAddressNotAllocated: drop 10.0.0.9@3"]
        );
        gateway.is_given = false;
        assert_eq!(with(gateway), [""; 0], "somebody else's");
        for name in ["gone", "s"] {
            let mut young = held("10.0.0.9", name);
            young.created = at(NOW - GRACE_SECONDS);
            assert_eq!(with(young), [""; 0], "its service may be on its way");
        }
    }

    #[test]
    fn ports_are_held_by_those_who_have_them() {
        let services = [
            service("s", &[], &[30_000, 30_001]),
            service("t", &[], &[30_001, 80]),
        ];
        let steps = ports(&services, &[(30_000, 5), (30_002, 6)], &(30_000..=32_767));
        assert_eq!(
            told(steps),
            [
                "PortNotAllocated: hold 30001 for s",
                "PortAlreadyAllocated: tell",
                "PortOutOfRange: tell",
                "PortNotAllocated: drop 30002@6"
            ]
        );
    }
}
