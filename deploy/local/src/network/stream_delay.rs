//! Delays the bytes of a connection. Unlike delayed packets, they show no slow start or congestion control.

use std::time::Duration;

use seams::{BoxedStream, Tasks};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

/// One read takes at most so much, and so many reads are in flight in each direction.
const CHUNK_BYTES: usize = 16 << 10;
const CHUNKS_MAX: usize = 1024;
/// After one direction has ended, the other one gets this long, beyond the delay, to deliver its bytes.
const LINGER: Duration = Duration::from_secs(5);

/// Wraps a stream so that each direction takes half of the round trip.
pub(super) fn delay(stream: BoxedStream, round_trip: Duration, tasks: &Tasks) -> BoxedStream {
    let (outer, inner) = duplex(CHUNK_BYTES);
    let relay = async move {
        let ((from_near, to_near), (from_far, to_far)) = (split(inner), split(stream));
        let outbound = pump(from_near, to_far, round_trip / 2);
        let inbound = pump(from_far, to_near, round_trip / 2);
        tokio::pin!(outbound, inbound);
        let either = futures::future::select(outbound, inbound).await;
        let rest = async {
            match either {
                futures::future::Either::Left(((), rest)) => rest.await,
                futures::future::Either::Right(((), rest)) => rest.await,
            }
        };
        tokio::select! {
            () = rest => {}
            () = sleep(round_trip + LINGER) => {}
        }
    };
    tasks.spawn("delay", tasks.token().run_until_cancelled_owned(relay));
    Box::new(outer)
}

/// Copies until either side ends, and passes the end on.
async fn pump(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, delay: Duration) {
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            // An empty chunk is the end.
            let count = from.read(&mut buffer).await.unwrap_or(0);
            let chunk = (Instant::now() + delay, buffer[..count].to_vec());
            if queue.send(chunk).await.is_err() || count == 0 {
                std::future::pending::<()>().await;
            }
        }
    };
    let write = async move {
        while let Some((due, chunk)) = queued.recv().await {
            sleep_until(due).await;
            if chunk.is_empty() || to.write_all(&chunk).await.is_err() {
                break;
            }
        }
        // The other side may be gone.
        let _ = to.shutdown().await;
    };
    tokio::select! {
        () = read => {}
        () = write => {}
    }
}

#[cfg(test)]
mod tests {
    use seams::Seams;

    use super::*;

    /// The clock is simulated, so the times are exact.
    #[tokio::test(start_paused = true)]
    async fn bytes_and_the_end_take_half_a_round_trip_however_many_there_are() {
        let (near, mut far) = duplex(64);
        let half = Duration::from_millis(50);
        let mut near = delay(Box::new(near), half * 2, &Seams::real().tasks());
        let start = Instant::now();
        let sent = vec![7; CHUNK_BYTES * 10];
        near.write_all(&sent).await.unwrap();
        let mut received = vec![0; sent.len()];
        far.read_exact(&mut received).await.unwrap();
        assert_eq!((received, start.elapsed()), (sent, half));
        far.write_all(b"reply").await.unwrap();
        drop(far);
        let mut reply = String::new();
        near.read_to_string(&mut reply).await.unwrap();
        assert_eq!((reply.as_str(), start.elapsed()), ("reply", half * 2));
    }
}
