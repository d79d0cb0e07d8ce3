//! The master addresses to which a node keeps tunnels: all of them, or in a large cluster only its *home*.
//!
//! The home is the server of the node's API requests, so the tunnel shares their failure detection and their spread over
//! the masters. The other addresses are *spares*. They serve when the home does not, since the requests that would
//! reveal a new home may be waiting for a webhook behind the tunnel.

use std::time::Duration;

use seams::Rng;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::Slack;
use crate::redial::wait_to_redial;

/// The first attempt at the home comes this many times sooner than later ones, which may meet an overloaded master.
const HOME_SPEEDUP: u32 = 3;
/// The multiple of the slack that a spare waits first. In a mass reconnection, each rejected attempt costs CPU.
const SPARE_DELAY: u32 = 6;

/// The state that the tunnels of one node share. Addresses are `https://HOST:PORT`.
pub struct Links {
    home: watch::Receiver<Option<String>>,
    has_backends: watch::Receiver<bool>,
    open: watch::Sender<Vec<String>>,
}

/// Lists an address as having a working tunnel, until it is dropped.
pub struct OpenLink<'a> {
    links: &'a Links,
    url: &'a str,
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    /// Every address gets a tunnel.
    Equal,
    Home,
    Spare,
}

impl Links {
    /// A node without a `home`, or with backends, keeps a tunnel to every address.
    pub fn new(home: watch::Receiver<Option<String>>, has_backends: watch::Receiver<bool>) -> Self {
        Self {
            home,
            has_backends,
            open: watch::Sender::default(),
        }
    }

    /// The addresses with a working tunnel.
    pub fn subscribe(&self) -> watch::Receiver<Vec<String>> {
        self.open.subscribe()
    }

    /// Records a working tunnel.
    pub fn opened<'a>(&'a self, url: &'a str) -> OpenLink<'a> {
        self.open.send_modify(|open| open.push(url.into()));
        OpenLink { links: self, url }
    }

    /// The timings of a node that knows this many `addresses`.
    pub fn slack(&self, announced: Duration, addresses: usize) -> Slack {
        let open = self.open.borrow().len();
        let has_backends = *self.has_backends.borrow();
        Slack {
            announced,
            has_one_address: addresses == 1,
            has_fallback: open > 1 || addresses > 1 && self.is_home_open(),
            has_backends,
        }
    }

    /// Waits for the first attempt at an address. `slack` is [`Slack::for_redial`], which changes while a spare waits.
    pub async fn wait_to_dial(&self, url: &str, slack: impl Fn() -> Duration, rng: &dyn Rng) {
        if self.role(url) == Role::Spare {
            self.wait(url, 0, slack, rng).await;
        }
    }

    /// Waits for a later attempt. An address that becomes the home, or is needed for backends, is dialed at once.
    pub async fn wait_to_redial(&self, url: &str, failures: u32, slack: Duration, rng: &dyn Rng) {
        self.wait(url, failures, || slack, rng).await;
    }

    async fn wait(&self, url: &str, failures: u32, slack: impl Fn() -> Duration, rng: &dyn Rng) {
        loop {
            let role = self.role(url);
            tokio::select! {
                biased;
                () = self.until(|| self.role(url) != role) => {}
                () = self.delay(role, failures, &slack, rng) => return,
            }
            if self.role(url) == Role::Home || *self.has_backends.borrow() {
                return;
            }
        }
    }

    /// Completes when the tunnel to the home has made the one to `url` needless.
    pub async fn superseded(&self, url: &str) {
        self.until(|| self.role(url) == Role::Spare && self.is_home_open())
            .await;
    }

    async fn delay(&self, role: Role, failures: u32, slack: &impl Fn() -> Duration, rng: &dyn Rng) {
        let is_isolated = || self.open.borrow().is_empty();
        let backoff = |slack| wait_to_redial(failures, slack, self.until(is_isolated), rng);
        match role {
            Role::Home if failures == 0 => backoff(slack() / HOME_SPEEDUP).await,
            Role::Home | Role::Equal => backoff(slack()).await,
            Role::Spare => loop {
                self.until(is_isolated).await;
                sleep(slack() * SPARE_DELAY).await;
                backoff(slack()).await;
                if is_isolated() {
                    return;
                }
            },
        }
    }

    fn role(&self, url: &str) -> Role {
        let has_backends = *self.has_backends.borrow();
        match self.home.borrow().as_deref().filter(|_| !has_backends) {
            None => Role::Equal,
            Some(home) if home == url.trim_end_matches('/') => Role::Home,
            Some(_) => Role::Spare,
        }
    }

    fn is_home_open(&self) -> bool {
        self.open
            .borrow()
            .iter()
            .any(|url| self.role(url) == Role::Home)
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        let mut home = self.home.clone();
        let mut has_backends = self.has_backends.clone();
        let mut open = self.open.subscribe();
        while !holds() {
            tokio::select! {
                Ok(()) = home.changed() => {}
                Ok(()) = has_backends.changed() => {}
                _ = open.changed() => {}
            }
        }
    }
}

impl Drop for OpenLink<'_> {
    fn drop(&mut self) {
        self.links.open.send_modify(|open| {
            if let Some(at) = open.iter().position(|url| url == self.url) {
                open.remove(at);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures::future::join_all;
    use seams::SeededRng;
    use tokio::time::timeout;

    use super::*;

    const URLS: [&str; 3] = ["a", "b", "c"];
    const SLACK: Duration = Duration::from_secs(10);

    /// Keeps the tunnel to one address, which fails while it is `down`.
    async fn maintain(links: &Links, url: &str, down: &Cell<Option<&str>>, rng: &dyn Rng) {
        links.wait_to_dial(url, || SLACK, rng).await;
        loop {
            let serve = async {
                let _open = links.opened(url);
                while down.get() != Some(url) {
                    sleep(SLACK).await;
                }
            };
            tokio::select! {
                () = serve => {}
                () = links.superseded(url) => {}
            }
            links.wait_to_redial(url, 1, SLACK, rng).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn tunnels_converge_after_any_change_of_home_backends_and_failures() {
        let rng = SeededRng::new(1);
        let home = watch::Sender::new(None);
        let backends = watch::Sender::new(false);
        let down = Cell::new(None);
        let links = Links::new(home.subscribe(), backends.subscribe());
        let pick = || URLS.get(rng.below(4) as usize).copied();
        let changes = async {
            for step in 0..300 {
                let chosen = pick();
                let has_backends = rng.below(5) == 0;
                home.send_replace(chosen.map(String::from));
                backends.send_replace(has_backends);
                down.set(pick());
                sleep(Duration::from_secs(300)).await;
                let mut open = links.open.borrow().clone();
                open.sort();
                let mut up = URLS.to_vec();
                up.retain(|url| down.get() != Some(*url));
                match chosen.filter(|_| !has_backends) {
                    None => assert_eq!(open, up, "step {step}"),
                    Some(url) if up.contains(&url) => assert_eq!(open, [url], "step {step}"),
                    Some(_) => assert!(!open.is_empty(), "step {step}"),
                }
            }
        };
        tokio::select! {
            _ = join_all(URLS.map(|url| maintain(&links, url, &down, &rng))) => unreachable!(),
            () = changes => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_spare_waits_by_the_current_size_of_the_cluster() {
        let rng = SeededRng::new(1);
        let links = Links::new(watch::channel(Some("a".into())).1, watch::channel(false).1);
        let slack = Cell::new(Duration::from_millis(10));
        let home = links.opened("a");
        let mut spare = pin!(links.wait_to_dial("b", || slack.get(), &rng));
        assert!(timeout(SLACK, &mut spare).await.is_err());
        slack.set(SLACK);
        drop(home);
        assert!(timeout(SLACK, &mut spare).await.is_err());
        assert!(timeout(SLACK * 20, spare).await.is_ok());
    }
}
