//! Reads the providers' configuration from a file or a directory, and checks their executables.

use std::path::{Path, PathBuf};
use std::{fs, io};

use api::config::ConfigError;
use node_base::config::Config;
use node_base::files::at;
use ring::digest::{Context, SHA256};
use rustix::fs::{Access, access};

use super::config::{self, Spec};

/// The validated configuration of a node's image credential providers.
#[derive(Default)]
pub struct CredentialProviders {
    pub(super) specs: Vec<Spec>,
    pub(super) bin_dir: PathBuf,
    /// Identifies the files' content, as the kubelet computes it.
    pub(super) hash: Option<String>,
    /// The programs, and the files that describe them.
    pub files: Vec<PathBuf>,
}

/// Why the credential providers cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialProvidersError {
    /// A file or the directory cannot be read.
    #[error("image-credential-provider-config: {0}")]
    Read(io::Error),
    /// A file is not a valid `CredentialProviderConfig`.
    #[error("image-credential-provider-config: {0}: {1}")]
    Invalid(PathBuf, ConfigError),
    /// No file names a provider.
    #[error(
        "image-credential-provider-config: {0} lists no provider (in a directory, *.json, *.yaml and *.yml are read)"
    )]
    Empty(PathBuf),
    /// A provider cannot be run.
    #[error("image-credential-provider-bin-dir: cannot execute {0}")]
    Executable(io::Error),
}

impl CredentialProviders {
    /// Reads what the settings name. Blocks, and runs no provider.
    ///
    /// # Errors
    /// If the configuration is invalid, or a provider is not an executable file.
    pub fn load(settings: &Config) -> Result<Self, CredentialProvidersError> {
        use CredentialProvidersError::{Empty, Executable, Invalid, Read};
        let Some(paths) = &settings.credential_providers else {
            return Ok(Self::default());
        };
        let (mut specs, mut hash) = (Vec::new(), Context::new(&SHA256));
        let mut files = config_files(&paths.config)
            .map_err(at(&paths.config))
            .map_err(Read)?;
        for file in &files {
            let text = fs::read(file).map_err(at(file)).map_err(Read)?;
            hash.update(&(text.len() as u64).to_be_bytes());
            hash.update(&text);
            let more =
                config::parse(&text, &specs).map_err(|error| Invalid(file.clone(), error))?;
            specs.extend(more);
        }
        if specs.is_empty() {
            return Err(Empty(paths.config.clone()));
        }
        for spec in &specs {
            let path = paths.bin_dir.join(&spec.name);
            check_executable(&path)
                .map_err(at(&path))
                .map_err(Executable)?;
            files.push(path);
        }
        Ok(Self {
            specs,
            files,
            bin_dir: paths.bin_dir.clone(),
            hash: Some(format!("sha256:{}", hex::encode(hash.finish()))),
        })
    }
}

fn config_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(vec![path.into()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        let extension = file.extension().and_then(|one| one.to_str());
        if matches!(extension, Some("json" | "yaml" | "yml")) && !file.is_dir() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

fn check_executable(path: &Path) -> io::Result<()> {
    match fs::metadata(path)?.is_dir() {
        true => Err(io::ErrorKind::IsADirectory.into()),
        false => Ok(access(path, Access::EXEC_OK)?),
    }
}

#[cfg(test)]
mod tests {
    use node_base::config::CredentialProviderPaths;

    use super::*;

    #[test]
    fn a_directory_is_merged_by_file_name() {
        let (root, mut settings) = (tempfile::tempdir().unwrap(), Config::new("n"));
        settings.credential_providers = Some(CredentialProviderPaths {
            config: root.path().into(),
            bin_dir: "/bin".into(),
        });
        let add = |file: &str, name: &str| {
            let provider = serde_json::json!({
                "name": name, "matchImages": ["a.example"], "defaultCacheDuration": "0s",
                "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            });
            let header = "apiVersion: kubelet.config.k8s.io/v1\nkind: CredentialProviderConfig";
            fs::write(
                root.path().join(file),
                format!("{header}\nproviders: [{provider}]"),
            )
            .unwrap();
            match CredentialProviders::load(&settings) {
                Ok(loaded) => {
                    Vec::from_iter(loaded.specs.into_iter().map(|one| one.name)).join(" ")
                }
                Err(error) => error.to_string(),
            }
        };
        assert!(add("b.yaml.bak", "sh").contains("lists no provider"));
        assert_eq!(add("b.yaml", "cat"), "cat");
        assert_eq!(add("a.yml", "sh"), "sh cat");
        assert!(add("c.json", "sh").contains("c.json: providers[0].name: Duplicate"));
        assert!(add("c.json", "absent").contains("cannot execute /bin/absent"));
    }
}
