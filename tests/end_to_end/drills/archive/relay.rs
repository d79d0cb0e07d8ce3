//! An HTTP proxy in front of an S3 server. It delays, rejects and drops requests by seed, and lacks DeleteObjects.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use seams::{Rng, SeededRng, lock};

/// The test's own address in a drill.
const ADDRESS: &str = "10.0.0.254:3128";
const DELAY_MAX: Duration = Duration::from_secs(1);
/// A request that the server leaves unanswered is dropped, so that it delays the test less than a stall would.
const SERVER_TIMEOUT: Duration = Duration::from_secs(15);

/// The relay's treatment of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Passed,
    Delayed,
    Rejected,
    RequestLost,
    ResponseLost,
    ResponseCut,
}

/// Its threads end with the drill's process.
pub(super) struct Relay {
    server: String,
    rng: SeededRng,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    counts: BTreeMap<Fate, u32>,
    /// The length of an outage that the next read of a segment begins.
    armed: Option<Duration>,
    outage_end: Option<Instant>,
}

impl Relay {
    /// `server` is the `HOST:PORT` that all requests go to.
    pub(super) fn start(server: String, seed: u64) -> Arc<Relay> {
        let listener = TcpListener::bind(ADDRESS).unwrap();
        let relay = Arc::new(Relay {
            server,
            rng: SeededRng::new(seed),
            state: Mutex::default(),
        });
        let shared = relay.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let relay = shared.clone();
                // A connection that fails is one more fault.
                thread::spawn(move || relay.serve(client));
            }
        });
        relay
    }

    pub(super) fn url() -> String {
        format!("http://{ADDRESS}")
    }

    /// Lets no request through for so long, from the next read of a segment.
    pub(super) fn arm_outage(&self, length: Duration) {
        lock(&self.state).armed = Some(length);
    }

    pub(super) fn counts(&self) -> BTreeMap<Fate, u32> {
        lock(&self.state).counts.clone()
    }

    fn draw(&self, request_line: &str) -> Fate {
        let mut state = lock(&self.state);
        if request_line.starts_with("GET ")
            && request_line.contains(".segment")
            && let Some(length) = state.armed.take()
        {
            state.outage_end = Some(Instant::now() + length);
        }
        let is_down = state.outage_end.is_some_and(|end| Instant::now() < end);
        let fate = match self.rng.below(100) {
            0..50 if is_down => Fate::Rejected,
            _ if is_down => Fate::RequestLost,
            0..6 => Fate::Rejected,
            6..9 => Fate::RequestLost,
            9..12 => Fate::ResponseLost,
            12..15 => Fate::ResponseCut,
            15..22 => Fate::Delayed,
            _ => Fate::Passed,
        };
        *state.counts.entry(fate).or_default() += 1;
        fate
    }

    /// Serves one request, and closes the connection.
    fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        let (head, body) = read_request(&client)?;
        let (request_line, headers) = head.split_once("\r\n").unwrap_or_default();
        if request_line.contains("?delete") {
            return respond(client, "501 Not Implemented", "<Code>NotImplemented</Code>");
        }
        let fate = self.draw(request_line);
        match fate {
            Fate::Rejected => return respond(client, "503 Slow Down", "<Code>SlowDown</Code>"),
            Fate::RequestLost => return Ok(()),
            Fate::Delayed => thread::sleep(self.rng.up_to(DELAY_MAX)),
            Fate::Passed | Fate::ResponseLost | Fate::ResponseCut => {}
        }
        let mut server = TcpStream::connect(&self.server)?;
        let head = format!("{request_line}\r\nconnection: close\r\n{headers}");
        server.write_all(&[head.as_bytes(), &body].concat())?;
        let mut response = Vec::new();
        server.set_read_timeout(Some(SERVER_TIMEOUT))?;
        if let Err(error) = server.read_to_end(&mut response) {
            println!("the server failed {request_line}: {error}");
            return Err(error);
        }
        let length = match fate {
            Fate::ResponseLost => 0,
            Fate::ResponseCut => self.rng.below(response.len() as u64) as usize,
            _ => response.len(),
        };
        client.write_all(&response[..length])
    }
}

/// The head and the body of the next request.
pub(super) fn read_request(client: &TcpStream) -> io::Result<(String, Vec<u8>)> {
    let (mut reader, mut head) = (BufReader::new(client), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let mut lines = head.lines();
    let length = lines.find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok((head, body))
}

/// Sends an S3 error with these elements, and closes the connection.
pub(super) fn respond(mut client: TcpStream, status: &str, elements: &str) -> io::Result<()> {
    let body = format!("<Error>{elements}</Error>");
    let length = body.len();
    write!(
        client,
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}
