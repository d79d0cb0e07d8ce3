//! Encryption at rest: what stands in the store is encrypted, what stands in memory is not.
//!
//! A configuration names providers for resources: the first encrypts what is written, all may decrypt
//! what is read. Values are those of kube-apiserver, so that data can move between the two.
//!
//! - [`config`]: the file; [`ciphers`]: providers with keys in it; [`kms`]: plugins that guard keys
//! - [`store`]: a store whose values pass through; `key_check`: detection of a wrong key

pub mod ciphers;
mod config;
mod key_check;
mod kms;
/// The protocol of plugins.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from proto/kms.proto"
)]
mod pb {
    tonic::include_proto!("v2");
}
pub mod store;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use seams::{Seams, Tasks, lock};
use tokio::time::sleep;

use ciphers::Cipher;
use config::Provider;
use key_check::KeyCheck;
use kms::{Plugin, Wait};

use crate::unreadable::ENCRYPTED;

pub use store::Encrypted;

/// How long the last generation's plugins are kept for reads that are under way.
const LAST_READS: Duration = Duration::from_secs(30);
/// The failure for a value whose prefix no provider of its resource has.
const MISSING_KEY: &str = "the encryption configuration does not have it for this resource";

/// Why a value could not be encrypted or decrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// Somebody else is not well: it may succeed another time.
    Unwell(String),
    /// It will not.
    Broken(String),
}

/// One way to encrypt.
enum Transformer {
    /// Not at all.
    Identity,
    Local(String, Cipher, KeyCheck),
    Plugin(String, Arc<Plugin>),
}

impl Transformer {
    /// The rest of a value that is of this transformer.
    fn strip<'v>(&self, value: &'v [u8]) -> Option<&'v [u8]> {
        match self {
            Self::Identity => (!value.starts_with(ENCRYPTED)).then_some(value),
            Self::Local(prefix, ..) | Self::Plugin(prefix, _) => {
                value.strip_prefix(prefix.as_bytes())
            }
        }
    }
}

/// What is encrypted, and how.
struct Rules {
    /// The first pattern that matches applies.
    rules: Vec<(config::Pattern, Vec<Arc<Transformer>>)>,
}

/// What is encrypted, and how; changes with its file.
pub struct Encryption {
    path: PathBuf,
    seams: Seams,
    rules: ArcSwap<Rules>,
    /// The text seen last, and the owner of the plugins of the rules in force.
    loaded: Mutex<(Vec<u8>, Tasks)>,
    tasks: Tasks,
}

impl Encryption {
    /// Reads a configuration, and follows the file until the tasks end.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or makes no sense.
    pub fn load(path: PathBuf, seams: &Seams, tasks: &Tasks) -> Result<Arc<Self>, String> {
        let text = seams.disk.read(&path);
        let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
        let of_rules = tasks.child();
        let rules = Rules::build(&text, seams, &of_rules);
        let rules = rules.map_err(|why| format!("{}: {why}", path.display()))?;
        let encryption = Arc::new(Self {
            path,
            seams: seams.clone(),
            rules: ArcSwap::from_pointee(rules),
            loaded: Mutex::new((text, of_rules)),
            tasks: tasks.clone(),
        });
        let (followed, paths) = (encryption.clone(), vec![encryption.path.clone()]);
        seams::follow_files(paths, seams.disk.clone(), tasks, move |_| followed.reload());
        Ok(encryption)
    }

    /// Encrypts nothing until [`Self::reload`] finds the file, so that encryption can be enabled online.
    pub fn pending(path: PathBuf, seams: &Seams, tasks: &Tasks) -> Arc<Self> {
        Arc::new(Self {
            path,
            seams: seams.clone(),
            rules: ArcSwap::from_pointee(Rules { rules: Vec::new() }),
            loaded: Mutex::new((Vec::new(), tasks.child())),
            tasks: tasks.clone(),
        })
    }

    /// A configuration that has no file, such as one from a backup.
    ///
    /// # Errors
    ///
    /// If it is invalid.
    pub fn from_text(text: &[u8], seams: &Seams, tasks: &Tasks) -> Result<Arc<Self>, String> {
        let encryption = Self::pending(PathBuf::new(), seams, tasks);
        let rules = Rules::build(text, seams, tasks)?;
        encryption.rules.store(Arc::new(rules));
        Ok(encryption)
    }

    /// Decrypts a value that was stored under `key`, for a group and resource.
    ///
    /// # Errors
    ///
    /// If no provider can decrypt it, or a plugin fails.
    pub async fn decrypt(
        &self,
        resource: (&str, &str),
        key: &[u8],
        value: Bytes,
    ) -> Result<Bytes, Failure> {
        self.open(resource, key, value, Wait::Fully).await
    }

    /// Loads the file now if it differs from the one in use.
    ///
    /// # Errors
    ///
    /// If it cannot be read or used. Nothing changes then.
    pub fn reload(&self) -> Result<(), String> {
        let (mut loaded, owner) = (lock(&self.loaded), &self.tasks);
        let text = self.seams.disk.read(&self.path);
        let text = text.map_err(|error| error.to_string())?;
        if text == loaded.0 {
            return Ok(());
        }
        let next = owner.child();
        let rules = Rules::build(&text, &self.seams, &next)?;
        self.rules.store(Arc::new(rules));
        let (_, last) = std::mem::replace(&mut *loaded, (text, next));
        owner.spawn("encryption-end", async move {
            tokio::select! {
                () = sleep(LAST_READS) => last.shutdown().await,
                () = last.cancelled() => {}
            }
        });
        Ok(())
    }

    /// The prefixes of the values that can be read for a resource, that of new values first. Plain text has the
    /// empty prefix.
    pub fn prefixes(&self, group: &str, resource: &str) -> Vec<String> {
        let prefix = |transformer: &Arc<Transformer>| match &**transformer {
            Transformer::Identity => String::new(),
            Transformer::Local(prefix, ..) | Transformer::Plugin(prefix, _) => prefix.clone(),
        };
        self.rules
            .load()
            .of(group, resource)
            .iter()
            .map(prefix)
            .collect()
    }

    /// What is wrong with a plugin, if anything is.
    pub fn complaint(&self) -> Option<String> {
        let rules = self.rules.load();
        let mut all = rules
            .rules
            .iter()
            .flat_map(|(_, transformers)| transformers);
        all.find_map(|transformer| match &**transformer {
            Transformer::Plugin(_, plugin) => plugin.complaint(),
            _ => None,
        })
    }

    /// A value as it is stored.
    ///
    /// # Errors
    ///
    /// If a plugin is not well, or the key is evidently wrong.
    pub fn seal(
        &self,
        (group, resource): (&str, &str),
        key: &[u8],
        value: &Bytes,
    ) -> Result<Bytes, Failure> {
        let rules = self.rules.load();
        let (prefix, sealed) = match rules.writer(group, resource) {
            None | Some(Transformer::Identity) => return Ok(value.clone()),
            Some(Transformer::Local(prefix, _, check)) if check.is_wrong() => {
                return Err(Failure::Unwell(format!(
                    "the key {prefix} decrypts none of the stored values that name it: correct its secret, or put a \
                     key with another name first"
                )));
            }
            Some(Transformer::Local(prefix, cipher, _)) => {
                let sealed = cipher.seal(value, key, &*self.seams.rng);
                (prefix, sealed.map_err(Failure::Broken)?)
            }
            Some(Transformer::Plugin(prefix, plugin)) => (prefix, plugin.seal(value, key)?),
        };
        Ok([prefix.as_bytes(), &sealed].concat().into())
    }

    /// A value from what is stored.
    ///
    /// # Errors
    ///
    /// If no provider can decrypt it, or a plugin is not well.
    async fn open(
        &self,
        (group, resource): (&str, &str),
        key: &[u8],
        value: Bytes,
        wait: Wait,
    ) -> Result<Bytes, Failure> {
        if !value.starts_with(ENCRYPTED) {
            // Whatever is not encrypted can be read, so that encryption can be turned on.
            return Ok(value);
        }
        let rules = self.rules.load_full();
        let mut failure = Failure::Broken(MISSING_KEY.to_string());
        // A later key with the same name may decrypt it.
        let mut failed = Vec::new();
        for transformer in rules.of(group, resource) {
            let Some(rest) = transformer.strip(&value) else {
                continue;
            };
            let opened = match &**transformer {
                Transformer::Identity => return Ok(value),
                Transformer::Local(_, cipher, check) => {
                    let opened = cipher.open(rest, key);
                    match opened {
                        Ok(_) => check.record(true),
                        Err(_) => failed.push(check),
                    }
                    opened.map_err(Failure::Broken)
                }
                Transformer::Plugin(_, plugin) => plugin.open(rest, key, wait).await,
            };
            match opened {
                Ok(opened) => return Ok(opened.into()),
                Err(error) => failure = error,
            }
        }
        for check in failed {
            check.record(false);
        }
        Err(failure)
    }

    /// Whether what is stored would be stored otherwise now.
    fn is_stale(&self, (group, resource): (&str, &str), value: &[u8]) -> bool {
        let rules = self.rules.load();
        match rules.writer(group, resource) {
            None => false,
            Some(first) => match (first.strip(value), first) {
                (None, _) => true,
                (Some(rest), Transformer::Plugin(_, plugin)) => plugin.is_stale(rest),
                (Some(_), _) => false,
            },
        }
    }
}

impl Rules {
    fn build(text: &[u8], seams: &Seams, tasks: &Tasks) -> Result<Self, String> {
        let mut rules: Vec<(config::Pattern, Vec<Arc<Transformer>>)> = Vec::new();
        for rule in config::parse(text)? {
            let transformers = rule.providers.into_iter().map(|provider| match provider {
                Provider::Identity => Transformer::Identity,
                Provider::Local(prefix, cipher) => {
                    Transformer::Local(prefix, cipher, KeyCheck::default())
                }
                Provider::Kms(kms) => {
                    let plugin = Plugin::start(kms, seams, tasks);
                    Transformer::Plugin(plugin.prefix(), plugin)
                }
            });
            let transformers: Vec<_> = transformers.map(Arc::new).collect();
            for pattern in rule.resources {
                // As upstream, a resource that several rules name has the providers of all.
                match rules.iter_mut().find(|(known, _)| *known == pattern) {
                    Some((_, known)) => known.extend(transformers.iter().cloned()),
                    None => rules.push((pattern, transformers.clone())),
                }
            }
        }
        Ok(Self { rules })
    }

    /// The transformers that read a resource.
    fn of(&self, group: &str, resource: &str) -> &[Arc<Transformer>] {
        let mut rules = self.rules.iter();
        let found = rules.find(|(pattern, _)| pattern.matches(group, resource));
        found.map_or(&[], |(_, transformers)| transformers)
    }

    /// The one that writes it.
    fn writer(&self, group: &str, resource: &str) -> Option<&Transformer> {
        self.of(group, resource).first().map(|first| &**first)
    }
}

#[cfg(test)]
mod tests;
