//! The images that every node has without a registry, written as OCI archives.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

use crate::programs::{find_program, run};

/// The sandbox image.
pub const PAUSE: &str = "trireme.local/pause:1";

/// A shell and a web server. The tag is not `latest`, which would default to the pull policy `Always`.
const DEMO: &str = "trireme.local/demo:1";

const PAUSE_PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/pause"));

/// `httpd` is not PID 1, which would ignore SIGTERM.
const DEMO_COMMAND: &str = r#"echo "Hello from $(hostname)" > /www/index.html
trap 'exit 0' TERM INT
echo "Serving /www on port 8080"
httpd -f -p 8080 -h /www &
wait $!"#;

/// Writes `pause.tar` into a directory.
///
/// # Errors
/// If it cannot be written.
pub fn write_pause(dir: &Path) -> io::Result<PathBuf> {
    let mut layer = Archive::new();
    layer.file("pause", 0o755, PAUSE_PROGRAM)?;
    let config = json!({ "Entrypoint": ["/pause"], "User": "65535:65535" });
    write(&dir.join("pause.tar"), PAUSE, &layer.finish()?, &config)
}

/// Writes `demo.tar` into a directory; `None` if the host has no statically linked busybox.
///
/// # Errors
/// If busybox cannot be read or run, or the archive cannot be written.
pub fn write_demo(dir: &Path) -> io::Result<Option<PathBuf>> {
    let config = json!({
        "Cmd": ["/bin/sh", "-c", DEMO_COMMAND],
        "Env": ["PATH=/bin"],
        "ExposedPorts": { "8080/tcp": {} },
    });
    write_busybox(&dir.join("demo.tar"), DEMO, &config)
}

/// As [`write_demo`], with any path, image name and OCI `config`.
pub fn write_busybox(path: &Path, name: &str, config: &Value) -> io::Result<Option<PathBuf>> {
    let program = find_program("busybox").map(fs::read);
    let Some(program) = program.transpose()?.filter(|elf| is_static(elf)) else {
        return Ok(None);
    };
    let mut layer = Archive::new();
    for (dir, mode) in [("bin", 0o755), ("etc", 0o755), ("root", 0o700)] {
        layer.directory(dir, mode)?;
    }
    for dir in ["tmp", "www"] {
        layer.directory(dir, 0o1777)?;
    }
    layer.file("bin/busybox", 0o755, &program)?;
    let applets = run("busybox", &["--list"], "")?;
    for applet in applets.lines().filter(|applet| *applet != "busybox") {
        layer.symlink(&format!("bin/{applet}"), "busybox")?;
    }
    let users = "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n";
    layer.file("etc/passwd", 0o644, users.as_bytes())?;
    layer.file("etc/group", 0o644, b"root:x:0:\nnogroup:x:65534:\n")?;
    write(path, name, &layer.finish()?, config).map(Some)
}

/// Writes an image that runs one of the host's programs. The program may need glibc's loader, but no library.
///
/// # Errors
/// If the program cannot be read, or the archive cannot be written.
pub fn write_program(path: &Path, name: &str, program: &Path) -> io::Result<PathBuf> {
    let mut layer = Archive::new();
    layer.file("program", 0o755, &fs::read(program)?)?;
    for loader in ["lib64/ld-linux-x86-64.so.2", "lib/ld-linux-aarch64.so.1"] {
        let source = Path::new("/").join(loader);
        if source.exists() {
            layer.file(loader, 0o755, &fs::read(source)?)?;
        }
    }
    let config = json!({ "Entrypoint": ["/program"] });
    write(path, name, &layer.finish()?, &config)
}

/// Whether an executable names no dynamic loader. The loader's path follows the program headers.
fn is_static(elf: &[u8]) -> bool {
    let start = &elf[..elf.len().min(4096)];
    !start.windows(4).any(|bytes| bytes == b"/ld-")
}

/// Writes an image of one uncompressed layer. The same input gives the same bytes.
fn write(path: &Path, name: &str, layer: &[u8], config: &Value) -> io::Result<PathBuf> {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let mut archive = Archive::new();
    let layer = archive.blob("layer.v1.tar", layer)?;
    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": config,
        "rootfs": { "type": "layers", "diff_ids": [layer["digest"]] },
    });
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": archive.blob("config.v1+json", config.to_string().as_bytes())?,
        "layers": [layer],
    });
    let mut manifest = archive.blob("manifest.v1+json", manifest.to_string().as_bytes())?;
    manifest["annotations"] = json!({ "io.containerd.image.name": name });
    let index = json!({ "schemaVersion": 2, "manifests": [manifest] });
    archive.file("index.json", 0o644, index.to_string().as_bytes())?;
    archive.file("oci-layout", 0o644, br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    fs::write(path, archive.finish()?)?;
    Ok(path.into())
}

/// A tar archive in memory whose entries belong to root.
struct Archive(Builder<Vec<u8>>);

impl Archive {
    fn new() -> Self {
        Self(Builder::new(Vec::new()))
    }

    fn header(kind: EntryType, mode: u32, size: usize) -> Header {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(size as u64);
        header.set_uid(0);
        header.set_gid(0);
        header
    }

    fn file(&mut self, path: &str, mode: u32, contents: &[u8]) -> io::Result<()> {
        let mut header = Self::header(EntryType::Regular, mode, contents.len());
        self.0.append_data(&mut header, path, contents)
    }

    fn directory(&mut self, path: &str, mode: u32) -> io::Result<()> {
        let mut header = Self::header(EntryType::Directory, mode, 0);
        self.0.append_data(&mut header, path, io::empty())
    }

    fn symlink(&mut self, path: &str, target: &str) -> io::Result<()> {
        let mut header = Self::header(EntryType::Symlink, 0o777, 0);
        self.0.append_link(&mut header, path, target)
    }

    /// Adds a blob of the OCI layout and returns its descriptor.
    fn blob(&mut self, kind: &str, contents: &[u8]) -> io::Result<Value> {
        let hash = hex::encode(digest(&SHA256, contents));
        self.file(&format!("blobs/sha256/{hash}"), 0o644, contents)?;
        Ok(json!({
            "mediaType": format!("application/vnd.oci.image.{kind}"),
            "digest": format!("sha256:{hash}"),
            "size": contents.len(),
        }))
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        self.0.into_inner()
    }
}
