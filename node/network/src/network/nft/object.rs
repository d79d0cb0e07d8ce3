//! The objects of a table: sets, chains and elements.

use std::net::{IpAddr, SocketAddr};

use node_base::ports::Protocol;

use super::read::Attachment;
use super::{Field, Rule, Verdict};
use crate::network::Family;

/// An object refers only to those that sort before it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Object {
    Set(Set),
    Chain(Chain),
    Element(Element),
}

/// A named set or map.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Set {
    pub(crate) name: String,
    pub(crate) key: Vec<Field>,
    pub(crate) kind: SetKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SetKind {
    Plain,
    /// Rules add its elements, which expire.
    Recent {
        seconds: u32,
    },
    /// Like `Recent`, with a packet counter for each element.
    Counters {
        seconds: u32,
        capacity: u32,
    },
    Verdicts,
    /// A map to addresses with ports.
    Endpoints(Family),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Chain {
    /// Orders chains that are added together: a chain jumps only to lower levels.
    pub(crate) level: u8,
    pub(crate) name: String,
    pub(super) base: Option<Base>,
    pub(crate) rules: Vec<Rule>,
}

/// The attachment of a base chain. Its policy is to accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Base {
    pub(super) is_nat: bool,
    pub(super) hook: Hook,
    pub(super) priority: i32,
}

/// Numbered as in the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hook {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Output = 3,
    Postrouting = 4,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Element {
    pub(crate) set: String,
    pub(crate) key: Tuple,
    pub(crate) value: Option<Value>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Value {
    Tuple(Tuple),
    Verdict(Verdict),
}

/// One value or a concatenation, as the kernel stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Tuple(pub(super) Vec<u8>);

impl Object {
    pub(crate) fn set(name: &str, key: Vec<Field>, kind: SetKind) -> Self {
        let name = name.into();
        Self::Set(Set { name, key, kind })
    }

    pub(crate) fn chain(level: u8, name: &str, rules: Vec<Rule>) -> Self {
        Self::Chain(Chain {
            level,
            name: name.into(),
            base: None,
            rules,
        })
    }

    /// Renames a chain, so that a hook can have several.
    pub(crate) fn named(mut self, name: &str) -> Self {
        if let Self::Chain(chain) = &mut self {
            chain.name = name.into();
        }
        self
    }

    pub(crate) fn element(set: &str, key: Tuple, value: Option<Value>) -> Self {
        let set = set.into();
        Self::Element(Element { set, key, value })
    }
}

impl Chain {
    pub(super) fn attachment(&self) -> Option<Attachment> {
        self.base.map(|base| Attachment {
            hook: base.hook as u32,
            priority: base.priority,
            drops: false,
        })
    }
}

impl Hook {
    /// A base chain that sees every packet, named after the hook.
    pub(crate) fn filter(self, priority: i32, rules: Vec<Rule>) -> Object {
        self.chain(false, priority, rules)
    }

    /// A base chain that sees the first packet of each connection, named after the hook.
    pub(crate) fn nat(self, priority: i32, rules: Vec<Rule>) -> Object {
        self.chain(true, priority, rules)
    }

    fn chain(self, is_nat: bool, priority: i32, rules: Vec<Rule>) -> Object {
        let name = match self {
            Self::Prerouting => "prerouting",
            Self::Input => "input",
            Self::Forward => "forward",
            Self::Output => "output",
            Self::Postrouting => "postrouting",
        };
        let base = Some(Base {
            is_nat,
            hook: self,
            priority,
        });
        Object::Chain(Chain {
            level: u8::MAX,
            name: name.into(),
            base,
            rules,
        })
    }
}

impl Tuple {
    pub(crate) fn link(name: &str) -> Self {
        let mut bytes = name.as_bytes().to_vec();
        bytes.resize(Field::InputLinkName.size_bytes() as usize, 0);
        Self(bytes)
    }

    pub(crate) fn address(self, address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => self.and(&address.octets()),
            IpAddr::V6(address) => self.and(&address.octets()),
        }
    }

    pub(crate) fn protocol(self, protocol: Protocol) -> Self {
        self.and(&[protocol.number()])
    }

    pub(crate) fn port(self, port: u16) -> Self {
        self.and(&port.to_be_bytes())
    }

    /// Each part of a concatenation is padded to whole registers; a single value is not.
    fn and(self, part: &[u8]) -> Self {
        let Self(mut bytes) = self;
        let start = bytes.len().next_multiple_of(4);
        bytes.resize(start, 0);
        bytes.extend_from_slice(part);
        if start > 0 {
            bytes.resize(bytes.len().next_multiple_of(4), 0);
        }
        Self(bytes)
    }
}

impl From<IpAddr> for Tuple {
    fn from(address: IpAddr) -> Self {
        Self::default().address(address)
    }
}

impl From<SocketAddr> for Value {
    fn from(endpoint: SocketAddr) -> Self {
        Self::Tuple(Tuple::from(endpoint.ip()).port(endpoint.port()))
    }
}
