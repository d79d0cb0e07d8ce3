//! Which block of pod addresses a node gets: the cluster's blocks are cut into equal parts, one per
//! node and family.

use std::net::IpAddr;

use api::values::ip::Cidr;

use super::ranges::{families, overlap};

/// A cluster's block of addresses and which parts of it are taken.
#[derive(Debug, Clone)]
pub struct Pool {
    cluster: Cidr,
    node_bits: u8,
    parts: usize,
    taken: Vec<u64>,
    free: usize,
    next: usize,
}

/// How much longer a node's prefix may be than its cluster's, since every part is a bit here.
const PREFIX_DIFFERENCE_MAX: u8 = 16;

/// A node's VXLAN MAC address is unique only among podCIDRs that differ within this many adjacent bits.
const MAC_BITS: u8 = 40;

/// What is wrong with a block.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PoolError {
    /// There are too many parts.
    #[error("New CIDR set failed; the node CIDR size is too big")]
    TooManyParts,
    /// A node's part is larger than the whole.
    #[error(
        "Controller: Invalid --cluster-cidr, mask size of cluster CIDR must be less than or equal \
         to --node-cidr-mask-size configured for CIDR family"
    )]
    PartTooLarge,
    /// Every part is taken.
    #[error(
        "CIDR allocation failed; there are no remaining CIDRs left to allocate in the accepted range"
    )]
    Exhausted,
    /// A node's block is not one of the cluster's.
    #[error("cidr {0} is out the range of cluster cidr {1}")]
    OutOfRange(String, String),
    /// Two of the cluster's ranges share addresses.
    #[error("{0} overlaps {1}: choose separate ranges")]
    Overlap(String, String),
    /// Nodes of two IPv6 ranges could get the same MAC address.
    #[error("{0} is too far from the first range: choose one within {1}")]
    TooFar(String, String),
}

impl Pool {
    /// A block of which nothing is taken.
    pub fn new(cluster: Cidr, node_bits: u8) -> Result<Pool, PoolError> {
        let bits = cluster.bits;
        let difference = node_bits.checked_sub(bits).ok_or(PoolError::PartTooLarge)?;
        if difference > PREFIX_DIFFERENCE_MAX && cluster.is_v6() || difference >= 32 {
            return Err(PoolError::TooManyParts);
        }
        let parts = 1_usize << difference;
        Ok(Pool {
            cluster,
            node_bits,
            parts,
            taken: vec![0; parts.div_ceil(64)],
            free: parts,
            next: 0,
        })
    }

    fn width(&self) -> u8 {
        if self.cluster.address.is_ipv4() {
            32
        } else {
            128
        }
    }

    fn number(address: IpAddr) -> u128 {
        match address {
            IpAddr::V4(address) => u32::from(address).into(),
            IpAddr::V6(address) => address.into(),
        }
    }

    fn part(&self, index: usize) -> Cidr {
        let shift = u32::from(self.width() - self.node_bits);
        let base = Self::number(self.cluster.network());
        let address = base | (index as u128).checked_shl(shift).unwrap_or(0);
        let address = match self.cluster.address {
            IpAddr::V4(_) => IpAddr::V4((address as u32).into()),
            IpAddr::V6(_) => IpAddr::V6(address.into()),
        };
        Cidr {
            address,
            bits: self.node_bits,
        }
    }

    /// The parts that a block covers or lies in.
    fn range(&self, block: &Cidr) -> Result<std::ops::Range<usize>, PoolError> {
        let is_inside = self.cluster.contains(block.network());
        let is_outside = block.contains(self.cluster.network());
        if block.is_v6() != self.cluster.is_v6() || !(is_inside || is_outside) {
            let (block, cluster) = (block.canonical(), self.cluster.canonical());
            return Err(PoolError::OutOfRange(block, cluster));
        }
        if block.bits <= self.cluster.bits {
            return Ok(0..self.parts);
        }
        let shift = u32::from(self.width() - self.node_bits);
        let offset = Self::number(block.network()) - Self::number(self.cluster.network());
        let first = offset.checked_shr(shift).unwrap_or(0) as usize;
        let count = 1_usize << self.node_bits.saturating_sub(block.bits);
        Ok(first..(first + count).min(self.parts))
    }

    fn is_taken(&self, index: usize) -> bool {
        self.taken[index / 64] & (1 << (index % 64)) != 0
    }

    fn set(&mut self, index: usize, is_taken: bool) {
        if self.is_taken(index) == is_taken {
            return;
        }
        self.taken[index / 64] ^= 1 << (index % 64);
        if is_taken {
            self.free -= 1;
        } else {
            self.free += 1;
        }
    }

    /// Takes the parts that a block covers.
    pub fn occupy(&mut self, block: &Cidr) -> Result<(), PoolError> {
        self.range(block)?.for_each(|index| self.set(index, true));
        Ok(())
    }

    /// Gives the parts that a block covers back.
    pub fn release(&mut self, block: &Cidr) -> Result<(), PoolError> {
        self.range(block)?.for_each(|index| self.set(index, false));
        Ok(())
    }

    /// Takes the next free part. Parts are taken in turn, so that one that was given back is not
    /// used again at once.
    pub fn allocate(&mut self) -> Result<Cidr, PoolError> {
        if self.free == 0 {
            return Err(PoolError::Exhausted);
        }
        let candidates = (self.next..self.parts).chain(0..self.next);
        let mut free = candidates
            .into_iter()
            .filter(|index| !self.is_taken(*index));
        let index = free.next().ok_or(PoolError::Exhausted)?;
        self.next = (index + 1) % self.parts;
        self.set(index, true);
        Ok(self.part(index))
    }
}

/// Rejects pools that cannot be used together.
pub(super) fn validate(pools: &[Pool]) -> Result<(), PoolError> {
    for (
        at,
        Pool {
            cluster, node_bits, ..
        },
    ) in pools.iter().enumerate()
    {
        if let Some(other) = pools[..at].iter().find(|it| overlap(&it.cluster, cluster)) {
            return Err(PoolError::Overlap(
                cluster.canonical(),
                other.cluster.canonical(),
            ));
        }
        let first = pools[0].cluster;
        let near = Cidr {
            bits: node_bits.saturating_sub(MAC_BITS),
            ..first
        };
        if first.is_v6() && cluster.is_v6() && !near.contains(cluster.network()) {
            return Err(PoolError::TooFar(cluster.canonical(), near.canonical()));
        }
    }
    Ok(())
}

/// Takes what a node has in the pools.
pub fn occupy(pools: &mut [Pool], node: &str, blocks: &[&str]) -> Result<(), String> {
    each(pools, node, blocks, |pool, block, index| {
        let text = block.canonical();
        pool.occupy(block).map_err(|error| {
            format!(
                "failed to mark cidr[{text}] at idx [{index}] as occupied for node: {node}: {error}"
            )
        })
    })
}

/// Gives what a node had back to the pools.
pub fn release(pools: &mut [Pool], node: &str, blocks: &[&str]) -> Result<(), String> {
    each(pools, node, blocks, |pool, block, _| {
        let text = block.canonical();
        pool.release(block)
            .map_err(|error| format!("error when releasing CIDR {text}: {error}"))
    })
}

fn each(
    pools: &mut [Pool],
    node: &str,
    blocks: &[&str],
    mut act: impl FnMut(&mut Pool, &Cidr, usize) -> Result<(), String>,
) -> Result<(), String> {
    let mut result = Ok(());
    for (index, text) in blocks.iter().enumerate() {
        let block =
            Cidr::parse(text).ok_or_else(|| format!("failed to parse node {node}, CIDR {text}"))?;
        let mut found = pools
            .iter_mut()
            .filter(|pool| overlap(&pool.cluster, &block))
            .peekable();
        if found.peek().is_none() {
            result = Err(format!(
                "the podCIDR {text} of node {node} is in no range of cluster-cidr"
            ));
        }
        found.try_for_each(|pool| act(pool, &block, index))?;
    }
    result
}

/// Takes a block of each family, from its first pool with room. If a family has none left, none is taken.
pub fn allocate(pools: &mut [Pool]) -> Result<Vec<Cidr>, PoolError> {
    let families = families(&Vec::from_iter(pools.iter().map(|pool| pool.cluster)));
    let with_room = |is_v6: bool| {
        pools
            .iter()
            .position(|pool| pool.cluster.is_v6() == is_v6 && pool.free > 0)
    };
    let chosen: Option<Vec<usize>> = families.into_iter().map(with_room).collect();
    let chosen = chosen.ok_or(PoolError::Exhausted)?;
    chosen.into_iter().map(|at| pools[at].allocate()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidr(text: &str) -> Cidr {
        Cidr::parse(text).unwrap()
    }

    fn pool(cluster: &str, bits: u8) -> Pool {
        Pool::new(cidr(cluster), bits).unwrap()
    }

    fn take(pool: &mut Pool, count: usize) -> Vec<String> {
        (0..count)
            .map(|_| pool.allocate().unwrap().canonical())
            .collect()
    }

    #[test]
    fn parts_are_given_in_turn_until_there_are_none() {
        let mut four = pool("127.123.232.0/22", 24);
        assert_eq!(take(&mut four, 2), ["127.123.232.0/24", "127.123.233.0/24"]);
        four.release(&cidr("127.123.232.0/24")).unwrap();
        assert_eq!(
            take(&mut four, 3),
            ["127.123.234.0/24", "127.123.235.0/24", "127.123.232.0/24"]
        );
        assert_eq!(four.allocate(), Err(PoolError::Exhausted));
        let mut one = pool("127.123.234.0/24", 24);
        assert_eq!(take(&mut one, 1), ["127.123.234.0/24"]);
        assert_eq!(one.allocate(), Err(PoolError::Exhausted));
        let mut six = pool("beef:1234::/48", 64);
        assert_eq!(take(&mut six, 2), ["beef:1234::/64", "beef:1234:0:1::/64"]);
        let mut small = pool("fd00:10:244::/112", 120);
        assert_eq!(
            take(&mut small, 2),
            ["fd00:10:244::/120", "fd00:10:244::100/120"]
        );
    }

    #[test]
    fn what_is_taken_is_not_given() {
        let mut pool = pool("10.0.0.0/21", 24);
        pool.occupy(&cidr("10.0.0.0/23")).unwrap();
        pool.occupy(&cidr("10.0.3.128/25")).unwrap();
        pool.occupy(&cidr("10.0.3.0/24")).unwrap();
        assert_eq!(take(&mut pool, 2), ["10.0.2.0/24", "10.0.4.0/24"]);
        assert_eq!(
            pool.occupy(&cidr("192.168.0.0/24"))
                .unwrap_err()
                .to_string(),
            "cidr 192.168.0.0/24 is out the range of cluster cidr 10.0.0.0/21"
        );
        pool.occupy(&cidr("10.0.0.0/8")).unwrap();
        assert_eq!(pool.allocate(), Err(PoolError::Exhausted));
    }

    #[test]
    fn the_ranges_of_a_family_fill_in_order() {
        let mut pools = [
            pool("10.0.0.0/24", 24),
            pool("fd00::/56", 64),
            pool("10.9.0.0/23", 24),
        ];
        assert_eq!(validate(&pools), Ok(()));
        occupy(&mut pools, "n", &["10.9.0.0/24", "fd00::/64"]).unwrap();
        for wanted in [
            ["10.0.0.0/24", "fd00:0:0:1::/64"],
            ["10.9.1.0/24", "fd00:0:0:2::/64"],
        ] {
            assert_eq!(allocate(&mut pools).unwrap(), wanted.map(cidr));
        }
        assert_eq!(allocate(&mut pools), Err(PoolError::Exhausted));
        release(&mut pools, "n", &["10.9.0.0/24", "fd00::/64"]).unwrap();
        assert_eq!(allocate(&mut pools).unwrap()[0], cidr("10.9.0.0/24"));
    }

    #[test]
    fn ranges_must_keep_podcidrs_and_mac_addresses_unique() {
        let with = |other| validate(&[pool("fd00:100::/56", 64), pool(other, 64)]);
        assert_eq!(with("fd00:101::/56"), Ok(()));
        assert!(matches!(with("fd00:100::/60"), Err(PoolError::Overlap(..))));
        assert!(matches!(with("fd00:200::/56"), Err(PoolError::TooFar(..))));
    }

    #[test]
    fn odd_sizes_are_refused() {
        let fails = |cluster, bits| Pool::new(cidr(cluster), bits).unwrap_err();
        assert_eq!(fails("beef:1234::/32", 49), PoolError::TooManyParts);
        assert_eq!(fails("10.0.0.0/24", 20), PoolError::PartTooLarge);
    }

    #[test]
    fn a_node_gets_all_families_or_none() {
        let mut pools = [pool("10.0.0.0/23", 24), pool("fd00::/64", 64)];
        let blocks = allocate(&mut pools).unwrap();
        let texts: Vec<_> = blocks.iter().map(Cidr::canonical).collect();
        assert_eq!(texts, ["10.0.0.0/24", "fd00::/64"]);
        assert_eq!(allocate(&mut pools), Err(PoolError::Exhausted));
        assert_eq!(pools[0].free, 1, "the first family lost no block");
        release(&mut pools, "n", &["10.0.0.0/24", "fd00::/64"]).unwrap();
        assert!(
            occupy(
                &mut pools,
                "n",
                &["10.0.0.0/24", "fd00::/64", "10.9.0.0/24"]
            )
            .is_err()
        );
        assert!(occupy(&mut pools, "n", &["x"]).is_err());
    }
}
