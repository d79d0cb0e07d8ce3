//! Verifies, unpacks and installs the files of `deploy/package.sh`, with the machine's own dpkg, rpm and tar.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio::fs::{self, File};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::error::failed;
use crate::host::{self, OWN_PROGRAM, run};
use crate::{Error, FORMAT, Result, Workspace, checksums};

/// The bytes of an ELF header up to the end of `e_machine`, which takes the last two.
const HEADER_BYTES: usize = 20;
const RPM_MAGIC: [u8; 4] = [0xed, 0xab, 0xee, 0xdb];
/// Takes the package and the directory.
const UNPACK_RPM: &str =
    r#"rpm2archive - <"$0" | tar --extract --gzip --no-same-owner --directory "$1""#;

/// A verified package.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Package {
    /// Its file format.
    pub kind: Kind,
    /// Its size.
    pub bytes: u64,
    /// Its checksum.
    pub sha256: String,
    /// The checksum of its `trireme`.
    pub program_sha256: String,
    /// As Rust names it.
    pub architecture: String,
    /// From its `trireme`.
    pub description: Description,
}

/// The file format of a package.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// For dpkg.
    Deb,
    /// For rpm.
    Rpm,
    /// For a prefix such as /usr/local.
    Tarball,
}

/// The output of `trireme upgrade describe`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    /// The version, with its commit.
    pub release: String,
    /// The highest format level that it reads.
    pub format_level: u32,
    /// The oldest Kubernetes minor that it serves, such as `1.36`. Releases that serve only 1.36 name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_kubernetes: Option<String>,
    /// The values of [`FORMAT`] that it supports. It has to complete the rollout that installs it.
    pub rollout_formats: Vec<u32>,
}

impl Package {
    /// The checksum of a file, if it equals `expected` or else the one in the `SHA256SUMS` beside it.
    pub async fn checksum(file: &Path, expected: Option<&str>) -> Result<String> {
        if !fs::metadata(file)
            .await
            .map_err(failed("read", file))?
            .is_file()
        {
            return Err(Error::NotAPackage);
        }
        let expected = match expected {
            Some(sum) => sum.to_lowercase(),
            None => checksums::of(file)?,
        };
        require_checksum(file, &expected).await.map(|()| expected)
    }

    /// Copies a file into a workspace, and verifies the copy.
    pub async fn import(file: &Path, sha256: &str, workspace: &Workspace) -> Result<Package> {
        let metadata = fs::metadata(file).await.map_err(failed("read", file))?;
        workspace.create(metadata.len()).await?;
        fs::copy(file, workspace.download())
            .await
            .map_err(failed("copy", file))?;
        workspace.finish_download(sha256).await?;
        Package::unpack(sha256, workspace).await
    }

    /// Unpacks the package of a workspace if it has this checksum, and runs its program once.
    pub(crate) async fn unpack(sha256: &str, workspace: &Workspace) -> Result<Package> {
        let (file, tree) = (workspace.package(), workspace.tree());
        require_checksum(&file, sha256).await?;
        let kind = Kind::of(&file).await?;
        fs::create_dir_all(&tree)
            .await
            .map_err(failed("create", &tree))?;
        match kind {
            Kind::Deb => {
                run(Command::new("dpkg-deb")
                    .arg("--extract")
                    .arg(&file)
                    .arg(&tree))
                .await?
            }
            Kind::Rpm => {
                run(Command::new("bash")
                    .args(["-o", "pipefail", "-c", UNPACK_RPM])
                    .arg(&file)
                    .arg(&tree))
                .await?
            }
            Kind::Tarball => run(&mut untar(&file, &tree)).await?,
        };
        let program = kind.program(workspace);
        Ok(Package {
            kind,
            description: describe(&program).await?,
            bytes: fs::metadata(&file)
                .await
                .map_err(failed("read", &file))?
                .len(),
            sha256: sha256.into(),
            program_sha256: host::sha256(&program).await?,
            architecture: std::env::consts::ARCH.into(),
        })
    }
}

impl Kind {
    async fn of(file: &Path) -> Result<Kind> {
        let header = header(file).await?;
        if header.starts_with(&[0x1f, 0x8b]) {
            return Ok(Kind::Tarball);
        }
        if header.starts_with(&RPM_MAGIC) {
            let query = ["--query", "--queryformat=%{NAME} %{ARCH}", "--package"];
            let fields = run(Command::new("rpm").args(query).arg(file)).await?;
            return check_identity(&fields, std::env::consts::ARCH).map(|()| Kind::Rpm);
        }
        if !header.starts_with(b"!<arch>\n") {
            return Err(Error::NotAPackage);
        }
        let show = ["--show", "--showformat=${Package} ${Architecture}"];
        let fields = run(Command::new("dpkg-deb").args(show).arg(file)).await?;
        let own = run(Command::new("dpkg").arg("--print-architecture")).await?;
        check_identity(&fields, own.trim()).map(|()| Kind::Deb)
    }

    /// The kind of package that has installed `program`.
    pub(crate) async fn of_installed(program: &Path) -> Result<Kind> {
        for (kind, tool, query) in [
            (Kind::Deb, "/usr/bin/dpkg-query", &["--search"][..]),
            (
                Kind::Rpm,
                "/usr/bin/rpm",
                &["--query", "--queryformat=%{NAME}:", "--file"],
            ),
        ] {
            if Path::new(tool).exists()
                && host::output(Command::new(tool).args(query).arg(program))
                    .await?
                    .stdout
                    .starts_with(b"trireme:")
            {
                return Ok(kind);
            }
        }
        Ok(Kind::Tarball)
    }

    /// The unpacked `trireme`.
    pub(crate) fn program(self, workspace: &Workspace) -> PathBuf {
        workspace.tree().join(match self {
            Kind::Deb | Kind::Rpm => "usr/bin/trireme",
            Kind::Tarball => "bin/trireme",
        })
    }

    /// Installs the rest of the package, once `program` is the new one. It can be repeated after an interruption.
    pub(crate) async fn install(self, workspace: &Workspace, program: &Path) -> Result<()> {
        let file = workspace.package();
        let prefix = program
            .ancestors()
            .nth(2)
            .filter(|_| program.ends_with("bin/trireme"));
        match (self, prefix) {
            (Kind::Deb, _) => run(Command::new("dpkg").arg("--install").arg(&file))
                .await
                .map(drop),
            // The options are for a rollback and for a repetition.
            (Kind::Rpm, _) => run(Command::new("rpm")
                .args(["--upgrade", "--oldpackage", "--replacepkgs"])
                .arg(&file))
            .await
            .map(drop),
            (Kind::Tarball, Some(prefix)) if prefix.join("share/trireme").is_dir() => {
                run(untar(&file, prefix).arg("--exclude=*/bin/trireme")).await?;
                host::systemctl(&["daemon-reload"]).await?;
                run(Command::new("sync").arg("--file-system").arg(prefix))
                    .await
                    .map(drop)
            }
            // Only the executable was copied to this machine.
            (Kind::Tarball, _) => Ok(()),
        }
    }
}

/// `fields` has a package's name and architecture.
fn check_identity(fields: &str, architecture: &str) -> Result<()> {
    match fields.strip_prefix("trireme ") {
        Some(found) if found == architecture => Ok(()),
        Some(_) => Err(Error::Architecture),
        None => Err(Error::NotAPackage),
    }
}

fn untar(file: &Path, dir: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--strip-components=1"]);
    tar.args([
        "--no-same-owner",
        "--no-overwrite-dir",
        "--keep-directory-symlink",
    ]);
    tar.arg("--file").arg(file).arg("--directory").arg(dir);
    tar
}

pub(crate) async fn require_checksum(file: &Path, expected: &str) -> Result<()> {
    let (found, expected) = (host::sha256(file).await?, expected.to_string());
    match found == expected {
        true => Ok(()),
        false => Err(Error::Checksum { found, expected }),
    }
}

async fn describe(program: &Path) -> Result<Description> {
    if !fs::symlink_metadata(program)
        .await
        .is_ok_and(|found| found.is_file())
    {
        return Err(Error::NotAPackage);
    }
    // With binfmt_misc, a foreign program would run under emulation.
    let (new, own) = (
        header(program).await?,
        header(Path::new(OWN_PROGRAM)).await?,
    );
    if new.starts_with(b"\x7fELF") && new.last_chunk::<2>() != own.last_chunk::<2>() {
        return Err(Error::Architecture);
    }
    let output = run(Command::new(program).args(["upgrade", "describe"])).await;
    let output = output.map_err(|error| Error::DoesNotRun(Box::new(error)))?;
    let description = serde_json::from_str::<Description>(&output).ok();
    let usable = description.filter(|one| one.rollout_formats.contains(&FORMAT));
    usable.ok_or(Error::Format("the package's description"))
}

async fn header(path: &Path) -> Result<Vec<u8>> {
    let file = File::open(path).await.map_err(failed("read", path))?;
    let mut header = Vec::new();
    let read = file
        .take(HEADER_BYTES as u64)
        .read_to_end(&mut header)
        .await;
    read.map(|_| header).map_err(failed("read", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Imports a tarball with one executable.
    async fn import(name: &str, contents: &[u8]) -> Result<Package> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("contents"), contents).unwrap();
        let script = "install -D contents top/bin/$0 && tar -czf t.tar.gz top && sha256sum t.tar.gz >SHA256SUMS";
        run(Command::new("sh")
            .args(["-c", script, name])
            .current_dir(&dir))
        .await
        .unwrap();
        let file = dir.path().join("t.tar.gz");
        let wrong = Package::checksum(&file, Some(&"0".repeat(64))).await;
        assert!(matches!(wrong, Err(Error::Checksum { .. })));
        let sum = Package::checksum(&file, None).await?;
        Package::import(&file, &sum, &Workspace::below(dir.path(), 1)).await
    }

    #[tokio::test]
    async fn an_oversized_list_of_checksums_is_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.deb");
        std::fs::write(&file, "").unwrap();
        let sums = std::fs::File::create(dir.path().join("SHA256SUMS")).unwrap();
        sums.set_len(17 << 20).unwrap();
        let result = Package::checksum(&file, None).await;
        assert!(matches!(result, Err(Error::NoChecksums(..))), "{result:?}");
    }

    #[tokio::test]
    async fn only_a_package_whose_program_runs_is_accepted() {
        let good =
            "#!/bin/sh\necho '{\"release\":\"9\",\"formatLevel\":4,\"rolloutFormats\":[1,2]}'";
        let package = import("trireme", good.as_bytes()).await.unwrap();
        assert_eq!(
            (package.kind, package.description.format_level),
            (Kind::Tarball, 4)
        );
        let later = good.replace("1,2", "2");
        assert!(matches!(
            import("trireme", later.as_bytes()).await,
            Err(Error::Format(_))
        ));
        assert!(matches!(
            import("other", good.as_bytes()).await,
            Err(Error::NotAPackage)
        ));
        assert!(matches!(
            import("trireme", b"#!/bin/sh\nexit 2").await,
            Err(Error::DoesNotRun(_))
        ));
        assert!(matches!(
            import("trireme", b"\x7fELF of no known machine").await,
            Err(Error::Architecture)
        ));
    }
}
