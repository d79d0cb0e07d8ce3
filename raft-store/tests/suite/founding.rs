//! A founding member that lost its disk does not begin again, whoever else is there; simulated, so
//! that waiting takes no time.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use raft_store::engine::MemoryEngine;
use raft_store::member::Member;
use raft_store::member::config::{Config, Start};
use seams::Seams;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use turmoil::net::TcpStream;

/// Long enough to be tired of waiting for peers, several times over.
const LONG: Duration = Duration::from_secs(60);

/// What became of the latest start of a member.
#[derive(Debug, Clone, PartialEq)]
enum Stand {
    Waits,
    /// Whether it knows that the first one has served.
    Runs(bool),
    Refused(String),
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<[Option<Stand>; 3]>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, [Option<Stand>; 3]> {
        self.0.lock().expect("no panic before")
    }
}

/// One life of a member on its `disk`.
async fn live(stands: Shared, at: usize, disk: u64) -> turmoil::Result {
    stands.lock()[at] = Some(Stand::Waits);
    let url = |at: usize| format!("http://m{at}:2380");
    let start = Start::New {
        members: (0..3).map(|at| (format!("m{at}"), vec![url(at)])).collect(),
        token: "test".to_owned(),
    };
    let mut config = Config::new(format!("m{at}"), format!("/disk-{disk}"), start);
    config.listen_peer = vec!["0.0.0.0:2380".to_owned()];
    config.listen_client = vec!["0.0.0.0:2379".to_owned()];
    config.advertise_peer = vec![url(at)];
    config.advertise_client = vec![format!("http://m{at}:2379")];
    let seams = Seams::simulated(at as u64 * 10 + disk);
    let simulated = seams.disk.clone();
    config.engine = Some(Arc::new(move |dir: &Path| {
        Ok(Arc::new(MemoryEngine::open(simulated.clone(), dir)?))
    }));
    let member = match Member::start(config, seams).await {
        Ok(member) => member,
        Err(error) => {
            stands.lock()[at] = Some(Stand::Refused(error.to_string()));
            return Ok(());
        }
    };
    stands.lock()[at] = Some(Stand::Runs(false));
    while !knows_the_first(&member).await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    stands.lock()[at] = Some(Stand::Runs(true));
    std::future::pending().await
}

/// Whether the first one has told `member` where it serves.
async fn knows_the_first(member: &Member) -> bool {
    let members = member.members(false).await.unwrap_or_default();
    let mut first = members.iter().filter(|one| one.name == "m0");
    first.any(|one| !one.client_ur_ls.is_empty())
}

/// What a member says about its health.
async fn ask_for_health(answer: Arc<Mutex<String>>) -> turmoil::Result {
    let mut stream = TcpStream::connect("m0:2379").await?;
    let request = b"GET /health HTTP/1.1\r\nhost: m0\r\nconnection: close\r\n\r\n";
    stream.write_all(request).await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    *answer.lock().expect("no panic") = text;
    Ok(())
}

#[test]
fn simulation_a_founder_without_its_disk_does_not_begin_again() {
    let stands = Shared::default();
    let disks = Arc::new(Mutex::new([0; 3]));
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .simulation_duration(LONG * 10)
        .tcp_capacity(1 << 16)
        .build();
    for at in 0..3 {
        let (stands, disks) = (stands.clone(), disks.clone());
        sim.host(format!("m{at}"), move || {
            live(stands.clone(), at, disks.lock().expect("no panic")[at])
        });
    }
    let stand = |at: usize| stands.lock()[at].clone();
    let run = |sim: &mut turmoil::Sim<'_>, until: &dyn Fn() -> bool| {
        let end = sim.elapsed() + LONG;
        while !until() && sim.elapsed() < end {
            sim.step().expect("no panic");
        }
        sim.elapsed() < end
    };
    let serves = |at| stand(at) == Some(Stand::Runs(true));
    // Two of them found the cluster without the third, once they are tired of waiting for it.
    sim.crash("m2");
    assert!(run(&mut sim, &|| serves(0) && serves(1)), "{:?}", stand(0));
    sim.bounce("m2");
    assert!(run(&mut sim, &|| serves(2)), "{:?}", stand(2));
    // One of them loses its disk, and nobody is there to say so.
    for host in ["m0", "m1", "m2"] {
        sim.crash(host);
    }
    disks.lock().expect("no panic")[0] = 1;
    sim.bounce("m0");
    assert!(!run(&mut sim, &|| false));
    assert_eq!(stand(0), Some(Stand::Waits));
    // Whoever asks it meanwhile is told why it does not serve.
    let health = Arc::new(Mutex::new(String::new()));
    sim.client("operator", ask_for_health(health.clone()));
    let said = || health.lock().expect("no panic").clone();
    run(&mut sim, &|| !said().is_empty());
    let said = said();
    assert!(said.starts_with("HTTP/1.1 503"), "{said}");
    assert!(said.contains("RAFT NO LEADER"), "{said}");
    sim.bounce("m1");
    run(&mut sim, &|| matches!(stand(0), Some(Stand::Refused(_))));
    let Some(Stand::Refused(why)) = stand(0) else {
        panic!("{:?}", stand(0));
    };
    assert!(
        why.contains("has been part of this cluster before"),
        "{why}"
    );
    for host in ["m0", "m1", "m2"] {
        sim.crash(host);
    }
}
