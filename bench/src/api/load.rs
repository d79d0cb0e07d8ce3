//! Closed loops of connections, and watchers that count.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures::future::try_join_all;
use http_body_util::BodyExt;

use crate::http::{Request, SerialConnection};
use crate::masters::Target;

/// A closed loop.
pub(crate) struct Loop<'a> {
    pub(crate) targets: &'a [Target],
    pub(crate) connections: usize,
    /// Measured time, after a fifth of it that is not.
    pub(crate) window: Duration,
    /// The request of a worker's turn.
    pub(crate) request: &'a dyn Fn(usize, usize) -> Request,
    /// What the masters have used so far.
    pub(crate) cpu: &'a dyn Fn() -> Duration,
}

/// What a loop measured.
#[derive(Default)]
pub(crate) struct Measured {
    pub(crate) operations: u64,
    pub(crate) refused: u64,
    pub(crate) complaint: String,
    pub(crate) took: Duration,
    pub(crate) cpu: Duration,
}

/// Runs a loop.
pub(crate) async fn run(work: &Loop<'_>) -> Result<Measured> {
    let begin = Instant::now() + work.window / 5;
    let end = begin + work.window;
    let measured = RefCell::new(Measured::default());
    let workers = (0..work.connections).map(|worker| {
        let measured = &measured;
        async move {
            let target = &work.targets[worker % work.targets.len()];
            let mut connection = SerialConnection::open(target).await?;
            for at in 0.. {
                if Instant::now() >= end {
                    break;
                }
                let answer = connection.call(&(work.request)(worker, at)).await?;
                let mut measured = measured.borrow_mut();
                if let Err(error) = answer.success() {
                    measured.refused += 1;
                    measured.complaint = error.to_string();
                } else if Instant::now() >= begin {
                    measured.operations += 1;
                }
            }
            anyhow::Ok(())
        }
    });
    let clock = async {
        tokio::time::sleep_until(begin.into()).await;
        let before = (work.cpu)();
        tokio::time::sleep_until(end.into()).await;
        Ok((work.cpu)() - before)
    };
    let (_, cpu) = tokio::try_join!(try_join_all(workers), clock)?;
    let mut measured = measured.into_inner();
    measured.took = work.window;
    measured.cpu = cpu;
    Ok(measured)
}

/// Every worker sends so many requests, all of which must succeed.
pub(crate) async fn each(
    targets: &[Target],
    workers: usize,
    per_worker: usize,
    request: &dyn Fn(usize, usize) -> Request,
) -> Result<()> {
    let workers = (0..workers).map(|worker| async move {
        let mut connection = SerialConnection::open(&targets[worker % targets.len()]).await?;
        for at in 0..per_worker {
            connection.call(&request(worker, at)).await?.success()?;
        }
        anyhow::Ok(())
    });
    try_join_all(workers).await.map(drop)
}

/// Workers send requests until a moment.
pub(crate) async fn until(
    targets: &[Target],
    workers: usize,
    end: Instant,
    request: &dyn Fn(usize, usize) -> Request,
) -> Result<()> {
    let workers = (0..workers).map(|worker| async move {
        let mut connection = SerialConnection::open(&targets[worker % targets.len()]).await?;
        for at in 0.. {
            if Instant::now() >= end {
                break;
            }
            connection.call(&request(worker, at)).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(workers).await.map(drop)
}

/// What watchers have met.
#[derive(Default)]
pub(crate) struct Watched {
    pub(crate) events: Cell<u64>,
    /// Watches that the server ended, as upstream does with those that it cannot keep up with.
    pub(crate) ended: Cell<u64>,
}

/// Opens watches on a resource that count its changes for as long as the servers live. One that is ended begins
/// anew: a server would be measured with fewer watchers otherwise.
pub(crate) async fn watchers(targets: &[Target], count: usize, path: &str) -> Result<Rc<Watched>> {
    const FROM_NOW: &str =
        "watch=1&resourceVersion=0&resourceVersionMatch=NotOlderThan&sendInitialEvents=false";
    let watched = Rc::new(Watched::default());
    for at in 0..count {
        let mut connection = SerialConnection::open(&targets[at % targets.len()]).await?;
        let request = Request::get(&format!("{path}?{FROM_NOW}"));
        let mut response = connection.send(&request).await?;
        if !response.status().is_success() {
            bail!("a watch was refused: {}", response.status());
        }
        let watched = watched.clone();
        tokio::task::spawn_local(async move {
            while response.status().is_success() {
                while let Some(Ok(frame)) = response.frame().await {
                    let data = frame.into_data().unwrap_or_default();
                    let lines = memchr::memchr_iter(b'\n', &data).count();
                    watched.events.update(|events| events + lines as u64);
                }
                watched.ended.update(|ended| ended + 1);
                response = connection.send(&request).await?;
            }
            anyhow::Ok(())
        });
    }
    Ok(watched)
}
