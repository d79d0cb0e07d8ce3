//! The world outside a test's cluster: a name server, a private image registry, and a machine that
//! has no route to the cluster. The servers run until the test's process exits.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::support::machine::Machine;
use crate::support::sandbox::{bridge, system};

/// The host of the registry, and the only name that the name server knows.
pub(super) const REGISTRY: &str = "images.test";
pub(super) const USER: &str = "alice";
pub(super) const PASSWORD: &str = "wonderland";
/// The address of both servers.
pub(super) const SERVERS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
pub(super) const REMOTE_MACHINE: &str = "192.0.2.2";

/// Creates the outside network, makes its name server this host's, and returns the remote machine.
pub(super) fn connect(dir: &Path) -> Machine {
    let bridge = bridge("outside", &[&format!("{SERVERS}/24")]);
    let socket = UdpSocket::bind((SERVERS, 53)).unwrap();
    thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, peer)) = socket.recv_from(&mut buffer) {
            socket.send_to(&respond(&buffer[..length]), peer).unwrap();
        }
    });
    let file = dir.join("resolv.conf");
    fs::write(&file, format!("nameserver {SERVERS}\n")).unwrap();
    let file = file.to_str().unwrap();
    system("mount", &["--bind", file, "/etc/resolv.conf"]);
    Machine::apart(dir, "remote", REMOTE_MACHINE, &bridge)
}

/// An A record for [`REGISTRY`]; NXDOMAIN for other names.
fn respond(query: &[u8]) -> Vec<u8> {
    let name_length = query[12..].iter().position(|byte| *byte == 0).unwrap();
    let question = &query[12..12 + name_length + 5];
    let is_known = question.starts_with(b"\x06images\x04test\0");
    let has_answer = is_known && question.ends_with(&[0, 1, 0, 1]);
    let flags = [0x81, if is_known { 0x80 } else { 0x83 }];
    let counts = [0, 1, 0, u8::from(has_answer), 0, 0, 0, 0];
    let mut response = [&query[..2], &flags, &counts, question].concat();
    if has_answer {
        // The question's name, type A, class IN, a TTL of 5 s and four bytes of data.
        response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4]);
        response.extend(SERVERS.octets());
    }
    response
}

/// Serves a variant of a cluster's demo image under every name, over TLS and with basic
/// authentication, and makes the cluster's nodes trust the certificate.
pub(super) fn serve_registry(cluster: &Path) {
    let image = cluster.join("served-image");
    fs::create_dir(&image).unwrap();
    let archive = cluster.join("images/demo.tar");
    let [from, to] = [&archive, &image].map(|path| path.to_str().unwrap());
    system("tar", &["-xf", from, "-C", to]);
    let manifest = derive_image(&image);

    let issued = rcgen::generate_simple_self_signed([REGISTRY.into()]).unwrap();
    let hosts = cluster.join("registries").join(REGISTRY);
    fs::create_dir(&hosts).unwrap();
    fs::write(hosts.join("ca.crt"), issued.cert.pem()).unwrap();
    let config = format!("[host.\"https://{REGISTRY}\"]\nca = \"ca.crt\"\n");
    fs::write(hosts.join("hosts.toml"), config).unwrap();
    let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
    let tls = ServerConfig::builder_with_provider(x509::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let tls = tls.with_single_cert(vec![issued.cert.der().clone()], key.into());
    let registry = Arc::new(Registry {
        tls: Arc::new(tls.unwrap()),
        image,
        manifest,
    });
    let listener = TcpListener::bind((SERVERS, 443)).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let registry = registry.clone();
            thread::spawn(move || registry.serve(stream));
        }
    });
}

/// Adds a copy of the image in an OCI layout, with another ID, and returns its manifest's descriptor.
/// Once a node has pulled an ID with credentials, it requires them for that ID under every name.
fn derive_image(layout: &Path) -> Value {
    let read = |path| serde_json::from_slice::<Value>(&fs::read(path).unwrap()).unwrap();
    let path = |descriptor: &Value| blob(layout, descriptor["digest"].as_str().unwrap());
    let store = |descriptor: &mut Value, contents: &Value| {
        let (file, text) = (layout.join("new"), contents.to_string());
        fs::write(&file, &text).unwrap();
        let hash = system("sha256sum", &[file.to_str().unwrap()]);
        descriptor["digest"] = format!("sha256:{}", &hash[..64]).into();
        descriptor["size"] = text.len().into();
        fs::rename(file, path(descriptor)).unwrap();
    };
    let mut descriptor = read(layout.join("index.json"))["manifests"][0].take();
    let mut manifest = read(path(&descriptor));
    let mut config = read(path(&manifest["config"]));
    config["author"] = USER.into();
    store(&mut manifest["config"], &config);
    store(&mut descriptor, &manifest);
    descriptor
}

fn blob(layout: &Path, digest: &str) -> PathBuf {
    layout.join("blobs").join(digest.replace(':', "/"))
}

struct Registry {
    tls: Arc<ServerConfig>,
    /// An OCI layout.
    image: PathBuf,
    /// The descriptor of the served manifest.
    manifest: Value,
}

impl Registry {
    /// Serves one request. Nodes connect from their own addresses unless they use the host's proxy.
    fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let is_proxied = stream.peer_addr()?.ip() == SERVERS;
        let connection = ServerConnection::new(self.tls.clone()).unwrap();
        let mut stream = StreamOwned::new(connection, stream);
        let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let request = head.first().ok_or(io::ErrorKind::UnexpectedEof)?;
        let credentials = STANDARD.encode(format!("{USER}:{PASSWORD}"));
        let (status, body) = if !is_proxied {
            ("403 Forbidden".into(), Vec::new())
        } else if head.contains(&format!("Authorization: Basic {credentials}")) {
            self.content(request.split(' ').nth(1).unwrap())?
        } else {
            let challenge = "401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"test\"";
            (challenge.into(), Vec::new())
        };
        let headers = format!("Content-Length: {}\r\nConnection: close", body.len());
        write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\n\r\n")?;
        if request.starts_with("GET") {
            stream.write_all(&body)?;
        }
        stream.flush()
    }

    /// The status with its headers, and the manifest or blob that a path names.
    fn content(&self, path: &str) -> io::Result<(String, Vec<u8>)> {
        let manifest = |field: &str| self.manifest[field].as_str().unwrap();
        let (kind, digest) = match path.split_once("/blobs/") {
            Some((_, rest)) => ("application/octet-stream", rest.split('?').next().unwrap()),
            None => (manifest("mediaType"), manifest("digest")),
        };
        let body = fs::read(blob(&self.image, digest))?;
        let status = format!("200 OK\r\nContent-Type: {kind}\r\nDocker-Content-Digest: {digest}");
        Ok((status, body))
    }
}
