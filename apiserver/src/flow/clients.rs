//! Counts the requests of each user, to name the busiest clients.

use std::collections::HashMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The counts cover the current period and the one before it.
const PERIOD: Duration = Duration::from_secs(30);
/// For each period. A busy client is among the first to send a request.
const USERS_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 200;
/// Stands for the users beyond [`USERS_MAX`].
const OTHERS: &str = "(others)";

/// The recent requests of one user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// Its name.
    pub user: String,
    /// Including the rejected ones.
    pub requests: u64,
    /// The seats that they asked for: a large list takes many.
    pub seats: u64,
    /// Those that got 429.
    pub rejected: u64,
}

/// The recent requests of all users.
pub struct Clients {
    began: Instant,
    current: HashMap<String, Client>,
    previous: HashMap<String, Client>,
}

impl Clients {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            began: now,
            current: HashMap::new(),
            previous: HashMap::new(),
        }
    }

    pub(crate) fn record(&mut self, user: &str, seats: u32, is_rejected: bool, now: Instant) {
        self.advance(now);
        let count = |client: &mut Client| {
            client.requests += 1;
            client.seats += u64::from(seats);
            client.rejected += u64::from(is_rejected);
        };
        let mut user = &user[..user.floor_char_boundary(NAME_BYTES_MAX)];
        if let Some(client) = self.current.get_mut(user) {
            return count(client);
        }
        if self.current.len() >= USERS_MAX {
            user = OTHERS;
        }
        count(self.current.entry(user.to_owned()).or_default());
    }

    /// Those of the last 30 to 60 s, the busiest first.
    pub(crate) fn recent(&mut self, now: Instant) -> Vec<Client> {
        self.advance(now);
        let mut sums: HashMap<&String, Client> = HashMap::new();
        for (user, one) in self.current.iter().chain(&self.previous) {
            let sum = sums.entry(user).or_default();
            sum.user.clone_from(user);
            sum.requests += one.requests;
            sum.seats += one.seats;
            sum.rejected += one.rejected;
        }
        let mut clients = Vec::from_iter(sums.into_values());
        clients.sort_by(|a, b| b.seats.cmp(&a.seats).then_with(|| a.user.cmp(&b.user)));
        clients
    }

    fn advance(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.began);
        if age >= PERIOD * 2 {
            *self = Self::new(now);
        } else if age >= PERIOD {
            self.previous = std::mem::take(&mut self.current);
            self.began += PERIOD;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_client_comes_first_and_is_forgotten_after_two_periods() {
        let start = Instant::now();
        let mut clients = Clients::new(start);
        clients.record("lister", 50, true, start);
        for number in 0..2 * USERS_MAX {
            clients.record(&format!("user-{number}"), 0, false, start);
        }
        clients.record("lister", 50, false, start + PERIOD);
        let recent = clients.recent(start + PERIOD);
        let lister = Client {
            user: "lister".into(),
            requests: 2,
            seats: 100,
            rejected: 1,
        };
        assert_eq!((&recent[0], recent.len()), (&lister, USERS_MAX + 1));
        assert_eq!(clients.recent(start + PERIOD * 2)[0].requests, 1);
        assert_eq!(clients.recent(start + PERIOD * 3), []);
    }
}
