//! How commands reach a cluster: flags, then `TRIREME_*`, then `ETCDCTL_*`, then the master on this
//! machine, then defaults.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use raft_store::pb::etcdserverpb::Member;
use raft_store::remote::{Login, RemoteConfig, RemoteStore};
use raft_store::rpc::tls::{ClientFiles, ClientTls};
use seams::{Backoff, Seams, Tasks};
use tokio::time::{Instant, sleep};
use tokio_util::sync::DropGuard;
use tonic::Code;

use crate::base::output::{chain, complain};
use crate::base::run;
use crate::base::this_master::ThisMaster;
use crate::cli::Connection;

/// Where a member listens by default.
const DEFAULT_ENDPOINT: &str = "https://127.0.0.1:2379";

/// Whose variables count, the first most.
const PREFIXES: [&str; 2] = ["TRIREME_", "ETCDCTL_"];

/// How long a member that is asked how it is may take.
const IMPATIENT: Duration = Duration::from_secs(2);

/// Between the reads of a command that follows a rollout.
const POLL: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
/// A restart takes less, so only a longer outage or pause is mentioned.
pub(crate) const NOTICE_AFTER: Duration = Duration::from_secs(10);
/// For a command without a deadline. A cluster of one master has no store until that has rolled back.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// A connection to a cluster. Its tasks end with the process.
pub(crate) struct Client {
    pub(crate) store: RemoteStore,
    pub(crate) seams: Seams,
    config: RemoteConfig,
    login: Option<Login>,
    tasks: Tasks,
}

impl Client {
    pub(crate) fn new(connection: &Connection) -> Result<Client> {
        let environment = match &connection.data {
            Some(dir) => env_file(dir)?,
            None => run::environment(),
        };
        let mut connection = connection.clone();
        let has = |name| variable(&environment, name).is_some();
        let mut endpoints = connection.endpoints.clone();
        endpoints.extend(variable(&environment, "ENDPOINTS"));
        let files = [
            &connection.cacert,
            &connection.cert,
            &connection.key,
            &connection.data,
        ];
        let is_named = files.iter().any(|file| file.is_some())
            || ["CACERT", "CERT", "KEY"].into_iter().any(has)
            || endpoints.iter().any(|url| !url.starts_with("https://"));
        // With endpoints alone, the master's credentials are used for those.
        if !is_named && let Some(master) = ThisMaster::find()? {
            let mut own = master.connection();
            if !endpoints.is_empty() {
                own.endpoints = connection.endpoints;
            }
            connection = own;
        }
        let target = resolve(&connection, &environment)?;
        let has_certificate = target
            .tls
            .as_ref()
            .is_some_and(|tls| tls.identity.is_some());
        // A token would replace the certificate's identity, and the variables may be those of an application's user.
        let login = login(&run::environment()).filter(|_| !has_certificate);
        Client::with(target, login)
    }

    fn with(target: Target, login: Option<Login>) -> Result<Client> {
        let seams = Seams::real();
        let tasks = seams.tasks();
        let mut config = RemoteConfig::new(target.endpoints);
        config.tls = match target.tls {
            Some(files) => Some(ClientTls::load(files, &*seams.disk)?),
            None => None,
        };
        Client::from_parts(config, login, seams, tasks)
    }

    fn from_parts(
        config: RemoteConfig,
        login: Option<Login>,
        seams: Seams,
        tasks: Tasks,
    ) -> Result<Client> {
        let mut store = RemoteStore::new(config.clone(), &seams, &tasks)?;
        if let Some(login) = &login {
            store = store.with_login(login.clone());
        }
        Ok(Client {
            store,
            seams,
            config,
            login,
            tasks,
        })
    }

    /// The members, as the cluster knows them now.
    pub(crate) async fn members(&self) -> Result<Vec<Member>> {
        let list = self
            .store
            .members(true)
            .await
            .context("cannot list the members")?;
        Ok(list.members)
    }

    /// The IDs of the learners that lost their vote in a takeover. The record takes them for spares.
    pub(crate) async fn displaced(&self, members: &[Member]) -> Result<Vec<u64>> {
        if members.iter().all(|one| !one.is_learner) {
            return Ok(Vec::new());
        }
        let status = self.store.takeover_status().await?.unwrap_or_default();
        Ok(status.displaced_ids(members))
    }

    /// A connection that knows all voters, whichever were named at first. Learners reject most requests.
    pub(crate) fn of_all(&self, members: &[Member]) -> Result<Client> {
        let mut config = self.config.clone();
        let voters = members.iter().filter(|member| !member.is_learner);
        for url in voters.flat_map(|member| &member.client_ur_ls) {
            if !config.endpoints.contains(url) {
                config.endpoints.push(url.clone());
            }
        }
        Client::from_parts(
            config,
            self.login.clone(),
            self.seams.clone(),
            self.tasks.clone(),
        )
    }

    /// A connection that outlasts the restart of any master.
    pub(crate) async fn of_cluster(&self) -> Result<Client> {
        self.of_all(&self.members().await?)
    }

    /// A client whose connections, and those of the clients made from it, end with the guard.
    pub(crate) fn scoped(&self) -> Result<(Client, DropGuard)> {
        let tasks = self.tasks.child();
        let guard = tasks.token().drop_guard();
        let client = Client::from_parts(
            self.config.clone(),
            self.login.clone(),
            self.seams.clone(),
            tasks,
        )?;
        Ok((client, guard))
    }

    /// A connection that does not wait long for what is dead.
    pub(crate) fn impatient(&self) -> Result<Client> {
        let config = RemoteConfig {
            connect_rounds: 1,
            request_timeout: IMPATIENT,
            ..self.config.clone()
        };
        Client::from_parts(
            config,
            self.login.clone(),
            self.seams.clone(),
            self.tasks.clone(),
        )
    }

    /// A connection to one endpoint only.
    pub(crate) fn of_one(&self, endpoint: &str) -> Result<Client> {
        let config = RemoteConfig {
            endpoints: vec![endpoint.to_string()],
            ..self.config.clone()
        };
        Client::from_parts(
            config,
            self.login.clone(),
            self.seams.clone(),
            self.tasks.clone(),
        )
    }

    pub(crate) fn endpoints(&self) -> &[String] {
        &self.config.endpoints
    }
}

/// What was found to connect to.
#[derive(Debug, PartialEq, Eq)]
struct Target {
    endpoints: Vec<String>,
    tls: Option<ClientFiles>,
}

/// Whether the environment says anything of a connection.
pub(crate) fn is_in_environment() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let names = ["ENDPOINTS", "CACERT", "CERT", "KEY"];
    let prefixes = |name| {
        PREFIXES
            .iter()
            .any(|prefix| is_set(&format!("{prefix}{name}")))
    };
    names.iter().any(prefixes)
}

fn variable(environment: &[(String, String)], name: &str) -> Option<String> {
    PREFIXES.iter().find_map(|prefix| {
        let found = environment
            .iter()
            .find(|(n, _)| *n == format!("{prefix}{name}"));
        found
            .map(|(_, value)| value.clone())
            .filter(|value| !value.is_empty())
    })
}

/// `USER` is `NAME:PASSWORD`, or only the name if `PASSWORD` is set, as for etcdctl.
fn login(environment: &[(String, String)]) -> Option<Login> {
    let user = variable(environment, "USER")?;
    let password = variable(environment, "PASSWORD");
    let (name, password) = match &password {
        Some(password) => (user.as_str(), password.as_str()),
        None => user.split_once(':')?,
    };
    Some(Login::new(name, password))
}

fn resolve(connection: &Connection, environment: &[(String, String)]) -> Result<Target> {
    let variable = |name: &str| variable(environment, name);
    let file =
        |flag: &Option<PathBuf>, name| flag.clone().or_else(|| variable(name).map(PathBuf::from));
    let mut endpoints = connection.endpoints.clone();
    if endpoints.is_empty() {
        let listed = variable("ENDPOINTS").unwrap_or_else(|| DEFAULT_ENDPOINT.into());
        endpoints = listed
            .split(',')
            .map(|url| url.trim().to_string())
            .collect();
    }
    endpoints.retain(|url| !url.is_empty());
    let ca = file(&connection.cacert, "CACERT");
    let identity = match (file(&connection.cert, "CERT"), file(&connection.key, "KEY")) {
        (Some(cert), Some(key)) => Some((cert, key)),
        (None, None) => None,
        _ => bail!("a certificate needs its key: pass both --cert and --key, or neither"),
    };
    let tls = match ca {
        Some(ca) => Some(ClientFiles {
            ca,
            identity,
            server_name: None,
        }),
        None if identity.is_some() || endpoints.iter().any(|url| url.starts_with("https://")) => {
            bail!(
                "{} is served over TLS: pass its CA with --cacert (and --cert, --key), or a local \
             cluster with --data",
                endpoints.join(",")
            )
        }
        None => None,
    };
    Ok(Target { endpoints, tls })
}

/// What `trireme dev` wrote for etcdctl.
fn env_file(dir: &Path) -> Result<Vec<(String, String)>> {
    let path = dir.join("etcdctl.env");
    let text = seams::read_text(&path).with_context(|| {
        format!(
            "{} holds no local cluster: cannot read {}",
            dir.display(),
            path.display()
        )
    })?;
    Ok(text.lines().filter_map(assignment).collect())
}

/// `NAME=VALUE`, the value perhaps in single quotes.
fn assignment(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    let quoted = value
        .strip_prefix('\'')
        .and_then(|value| value.strip_suffix('\''));
    let value = quoted.map_or(value.to_string(), |value| value.replace(r"'\''", "'"));
    Some((name.to_string(), value))
}

/// A member by its name or hexadecimal ID.
pub(crate) fn find<'a>(members: &'a [Member], wanted: &str) -> Result<&'a Member> {
    let id = u64::from_str_radix(wanted.trim_start_matches("0x"), 16).ok();
    let named: Vec<&Member> = members
        .iter()
        .filter(|member| member.name == wanted)
        .collect();
    match named.as_slice() {
        [one] => Ok(one),
        [] => members
            .iter()
            .find(|member| Some(member.id) == id)
            .with_context(|| {
                let known: Vec<String> = members.iter().map(describe).collect();
                format!(
                    "no member has the name or ID `{wanted}`; the members are {}",
                    known.join(", ")
                )
            }),
        _ => bail!("several members are named `{wanted}`: use the ID"),
    }
}

/// `NAME (ID)`.
pub(crate) fn describe(member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("{:016x}", member.id),
        name => format!("{name} ({:016x})", member.id),
    }
}

/// Polls the board of a rollout, across the restarts of masters.
pub(crate) struct Follower {
    deadline: Option<Instant>,
    pub(crate) backoff: Backoff,
}

impl Follower {
    pub(crate) fn new(timeout: Option<Duration>) -> Follower {
        Follower {
            deadline: timeout.map(|timeout| Instant::now() + timeout),
            backoff: POLL,
        }
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.deadline.is_some_and(|at| Instant::now() >= at)
    }

    /// Pauses, and then reads.
    pub(crate) async fn poll<T>(&mut self, read: impl AsyncFn() -> Result<T>) -> Result<T> {
        sleep(self.backoff.next_exact()).await;
        self.read(read).await
    }

    /// Repeats a read while the store is unavailable, until the deadline.
    pub(crate) async fn read<T>(&self, read: impl AsyncFn() -> Result<T>) -> Result<T> {
        let deadline = self.deadline.unwrap_or(Instant::now() + OUTAGE_TIMEOUT);
        let (mut warn_at, mut backoff) = (Some(Instant::now() + NOTICE_AFTER), POLL);
        loop {
            match read().await {
                Err(error) if is_outage(&error) && Instant::now() < deadline => {
                    if warn_at.take_if(|at| Instant::now() > *at).is_some() {
                        complain(&format!("waiting for the store: {}", chain(&error)));
                    }
                    sleep(backoff.next_exact()).await;
                }
                result => return result,
            }
        }
    }
}

/// Whether the store has failed in a way that may pass, unlike a rejection of the caller or of the request.
fn is_outage(error: &anyhow::Error) -> bool {
    const REJECTIONS: [Code; 3] = [
        Code::InvalidArgument,
        Code::PermissionDenied,
        Code::Unauthenticated,
    ];
    match error.downcast_ref() {
        None | Some(raft_store::Error::NotSupportedForLearner) => false,
        Some(error) => !REJECTIONS.contains(&raft_store::rpc::status::code(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_caller_is_no_outage() {
        for (code, message, expected) in [
            (14, "connection refused", true),
            (14, "etcdserver: no leader", true),
            (7, "etcdserver: permission denied", false),
            (3, "etcdserver: user name is empty", false),
            (16, "etcdserver: invalid auth token", false),
        ] {
            let error = raft_store::rpc::status::parse(code.into(), message);
            let error = anyhow::Error::new(error).context("cannot read");
            assert_eq!(is_outage(&error), expected, "{message}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_retried_until_the_deadline() {
        let mut follower = Follower::new(Some(Duration::from_secs(5)));
        let outage = || raft_store::rpc::status::parse(Code::Unavailable, "connection refused");
        let end = Instant::now() + Duration::from_secs(2);
        let read = async || Ok((Instant::now() > end).then_some(()).ok_or_else(outage)?);
        assert!(follower.poll(read).await.is_ok() && !follower.is_overdue());
        let failed = follower.poll::<()>(async || Err(outage().into())).await;
        assert!(failed.is_err() && follower.is_overdue());
    }

    fn environment(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs
            .iter()
            .map(|(a, b)| (a.to_string(), b.to_string()))
            .collect()
    }

    #[test]
    fn flags_win_over_our_variables_and_these_over_etcdctl_s() {
        let variables = environment(&[
            ("ETCDCTL_ENDPOINTS", "https://a:1,https://b:2"),
            ("ETCDCTL_CACERT", "/etcd/ca"),
            ("TRIREME_CACERT", "/trireme/ca"),
            ("ETCDCTL_CERT", "/etcd/cert"),
            ("ETCDCTL_KEY", "/etcd/key"),
        ]);
        let flags = Connection {
            cert: Some("/flag/cert".into()),
            ..Connection::default()
        };
        let target = resolve(&flags, &variables).unwrap();
        assert_eq!(target.endpoints, ["https://a:1", "https://b:2"]);
        let tls = target.tls.unwrap();
        assert_eq!(tls.ca, Path::new("/trireme/ca"));
        assert_eq!(
            tls.identity,
            Some(("/flag/cert".into(), "/etcd/key".into()))
        );
    }

    #[test]
    fn what_is_missing_is_said() {
        let error = resolve(&Connection::default(), &[])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(DEFAULT_ENDPOINT) && error.contains("--cacert"),
            "{error}"
        );
        let lonely = Connection {
            cert: Some("/c".into()),
            cacert: Some("/ca".into()),
            ..Connection::default()
        };
        assert!(
            resolve(&lonely, &[])
                .unwrap_err()
                .to_string()
                .contains("--key")
        );
        let plain = Connection {
            endpoints: vec!["http://a:1".into()],
            ..Connection::default()
        };
        assert_eq!(resolve(&plain, &[]).unwrap().tls, None);
    }

    #[test]
    fn the_file_of_a_local_cluster_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let lines =
            "ETCDCTL_ENDPOINTS=https://127.0.0.1:1\nETCDCTL_CACERT='/it'\\''s/ca'\nETCDCTL_CERT=\n";
        std::fs::write(dir.path().join("etcdctl.env"), lines).unwrap();
        let variables = env_file(dir.path()).unwrap();
        let target = resolve(&Connection::default(), &variables).unwrap();
        assert_eq!(target.tls.unwrap().ca, Path::new("/it's/ca"));
        assert!(
            env_file(Path::new("/nonexistent"))
                .unwrap_err()
                .to_string()
                .contains("no local cluster")
        );
    }

    #[test]
    fn members_are_found_by_name_and_id() {
        let member = |id, name: &str| Member {
            id,
            name: name.into(),
            ..Member::default()
        };
        let all = [
            member(0x1a, "a"),
            member(0xb, "b"),
            member(0xc, "twin"),
            member(0xd, "twin"),
        ];
        assert_eq!(find(&all, "a").unwrap().id, 0x1a);
        assert_eq!(find(&all, "1A").unwrap().id, 0x1a);
        // A name wins over an ID that reads alike.
        assert_eq!(find(&all, "b").unwrap().name, "b");
        assert!(
            find(&all, "twin")
                .unwrap_err()
                .to_string()
                .contains("use the ID")
        );
        let error = find(&all, "zz").unwrap_err().to_string();
        assert!(error.contains("a (000000000000001a)"), "{error}");
    }
}
