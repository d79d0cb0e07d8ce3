//! Keys that a plugin guards: it encrypts a seed for the server, which derives the keys of objects
//! from that and stores the encrypted seed with each of them.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use prost::Message;
use seams::{Duty, Evidence, Seams, Tasks, lock};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint, Uri};

use super::ciphers::{Cipher, SEED};
use super::config::Kms;
use super::{Failure, pb};
use pb::key_management_service_client::KeyManagementServiceClient;

/// Between two questions whether the plugin is well and which key it uses. With jitter, at most a minute.
const WELL_INTERVAL: Duration = Duration::from_secs(40);
const UNWELL_INTERVAL: Duration = Duration::from_secs(10);
/// Before the first answer, requests may be waiting.
const FIRST_INTERVAL: Duration = Duration::from_millis(500);
/// A seed is used no longer than this after the plugin last said that its key is the current one.
const SEED_TIME: Duration = Duration::from_secs(180);
/// Seeds that are remembered; there are as many as there were keys and servers.
const SEEDS_MAX: usize = 1000;

/// The longest that a read from the store waits for the plugin: the watch cache of all resources waits with it.
const BRIEF_WAIT: Duration = Duration::from_millis(500);
/// After such a read has failed, the following ones do not call the plugin for this long.
const SUSPENSION: Duration = Duration::from_secs(30);
/// A seed that could not be decrypted is not sent again for this long: many objects share one.
const FAILURE_TTL: Duration = Duration::from_secs(1);

/// How long a read may wait for a plugin to decrypt a seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Up to [`BRIEF_WAIT`], and not at all after a recent failure.
    Briefly,
    /// Up to the configured timeout.
    Fully,
}

/// A plugin, as a cipher.
pub(super) struct Plugin {
    config: Kms,
    client: KeyManagementServiceClient<Channel>,
    seams: Seams,
    writing: Mutex<Option<Writing>>,
    /// What was wrong when it was last asked.
    unwell: Mutex<Option<String>>,
    /// Ciphers by what they were made from.
    reading: Mutex<HashMap<Vec<u8>, Arc<Cipher>>>,
    /// Recent failures to decrypt a seed, with the time at which they expire.
    failures: Mutex<HashMap<Vec<u8>, (Instant, Failure)>>,
    /// Until then, reads that wait briefly fail at once for unknown seeds.
    suspended_until: Mutex<Option<Instant>>,
}

/// What objects are encrypted with now.
#[derive(Clone)]
struct Writing {
    cipher: Arc<Cipher>,
    /// As it is stored, without data.
    envelope: pb::EncryptedObject,
    until: Instant,
}

impl Plugin {
    /// Reaches a plugin, and asks it from time to time which key it uses, until the tasks end.
    pub(super) fn start(config: Kms, seams: &Seams, tasks: &Tasks) -> Arc<Self> {
        let socket = PathBuf::from(&config.socket);
        let connect = tower::service_fn(move |_: Uri| {
            let socket = socket.clone();
            async move { Ok::<_, std::io::Error>(TokioIo::new(UnixStream::connect(socket).await?)) }
        });
        // The address goes nowhere: the connector knows where.
        let endpoint = Endpoint::from_static("http://localhost");
        let channel = endpoint.connect_with_connector_lazy(connect);
        let plugin = Arc::new(Self {
            config,
            client: KeyManagementServiceClient::new(channel),
            seams: seams.clone(),
            writing: Mutex::default(),
            unwell: Mutex::new(Some("no answer yet".to_string())),
            reading: Mutex::default(),
            failures: Mutex::default(),
            suspended_until: Mutex::default(),
        });
        let kept = plugin.clone();
        let duty = Duty::new("kms", "use the KMS plugin").of(&plugin.config.name);
        tasks.keep(duty, move |_, evidence| kept.clone().poll(evidence));
        plugin
    }

    async fn poll(self: Arc<Self>, evidence: Evidence) {
        let mut is_new = true;
        loop {
            let refreshed = evidence.attempt(self.refresh()).await;
            *lock(&self.unwell) = refreshed.as_ref().err().cloned();
            let pause = match refreshed {
                Ok(()) => WELL_INTERVAL,
                Err(_) if is_new => FIRST_INTERVAL,
                Err(_) => UNWELL_INTERVAL,
            };
            is_new &= pause == FIRST_INTERVAL;
            sleep(self.seams.rng.jitter(pause)).await;
        }
    }

    /// What is wrong with it, if anything is.
    pub(super) fn complaint(&self) -> Option<String> {
        let why = lock(&self.unwell).clone()?;
        Some(format!("KMS plugin {}: {why}", self.config.name))
    }

    /// What values start with.
    pub(super) fn prefix(&self) -> String {
        format!("k8s:enc:kms:v2:{}:", self.config.name)
    }

    /// Asks which key is used, and takes a new seed if it is another.
    async fn refresh(&self) -> Result<(), String> {
        let mut client = self.client.clone();
        let status = self.call(client.status(pb::StatusRequest {})).await?;
        if status.healthz != "ok" {
            return Err(format!("got unexpected healthz status: {}", status.healthz));
        }
        if !matches!(&*status.version, "v2" | "v2beta1") {
            return Err(format!(
                "expected KMS plugin version to be v2, got {}",
                status.version
            ));
        }
        if status.key_id.is_empty() {
            return Err("expected KMS plugin to return a key ID".to_string());
        }
        let until = self.seams.clock.now() + SEED_TIME;
        if let Some(writing) = &mut *self.writing()
            && writing.envelope.key_id == status.key_id
        {
            writing.until = until;
            return Ok(());
        }
        let mut seed = vec![0; SEED];
        self.seams.rng.fill(&mut seed);
        let request = pb::EncryptRequest {
            plaintext: seed.clone().into(),
            uid: self.uid(),
        };
        let answer = self.call(client.encrypt(request)).await?;
        if answer.ciphertext.is_empty() || answer.key_id.is_empty() {
            return Err("the plugin encrypts without a key".to_string());
        }
        let envelope = pb::EncryptedObject {
            encrypted_data: Bytes::new(),
            key_id: answer.key_id,
            encrypted_dek_source: answer.ciphertext,
            annotations: answer.annotations,
            encrypted_dek_source_type: pb::SourceType::HkdfSha256XnonceAesGcmSeed.into(),
        };
        let cipher = Arc::new(Cipher::seeded(&seed)?);
        self.remember(&envelope, cipher.clone());
        *self.writing() = Some(Writing {
            cipher,
            envelope,
            until,
        });
        Ok(())
    }

    /// Encrypts what belongs to a key of the store.
    pub(super) fn seal(&self, data: &[u8], key: &[u8]) -> Result<Vec<u8>, Failure> {
        let name = &self.config.name;
        let Some(writing) = self.writing().clone() else {
            return Err(Failure::Unwell(format!(
                "KMS plugin {name} has not answered yet"
            )));
        };
        if self.seams.clock.now() > writing.until {
            let why = format!("KMS plugin {name} does not answer, and its key may be another");
            return Err(Failure::Unwell(why));
        }
        let sealed = writing.cipher.seal(data, key, &*self.seams.rng);
        let mut envelope = writing.envelope;
        envelope.encrypted_data = sealed.map_err(Failure::Broken)?.into();
        Ok(envelope.encode_to_vec())
    }

    /// Decrypts what belongs to a key of the store.
    pub(super) async fn open(
        &self,
        data: &[u8],
        key: &[u8],
        wait: Wait,
    ) -> Result<Vec<u8>, Failure> {
        let envelope = pb::EncryptedObject::decode(data);
        let envelope = envelope.map_err(|error| Failure::Broken(error.to_string()))?;
        let cipher = match self.remembered(&envelope) {
            Some(cipher) => cipher,
            None if wait == Wait::Briefly => self.ask_briefly(&envelope).await?,
            None => self.ask_unless_failed(&envelope).await?,
        };
        cipher
            .open(&envelope.encrypted_data, key)
            .map_err(Failure::Broken)
    }

    /// Whether what is stored should be written anew.
    pub(super) fn is_stale(&self, data: &[u8]) -> bool {
        let Ok(envelope) = pb::EncryptedObject::decode(data) else {
            return false;
        };
        let writing = self.writing();
        // While the current key is unknown, a migration's write must fail and be retried, not be skipped.
        writing.as_ref().is_none_or(|writing| {
            let now = &writing.envelope;
            now.key_id != envelope.key_id
                || now.encrypted_dek_source_type != envelope.encrypted_dek_source_type
        })
    }

    async fn ask_briefly(&self, envelope: &pb::EncryptedObject) -> Result<Arc<Cipher>, Failure> {
        let unavailable = || Failure::Unwell("the plugin is slow or failing".to_string());
        let now = self.seams.clock.now();
        if lock(&self.suspended_until).is_some_and(|until| now < until) {
            return Err(unavailable());
        }
        let answer = timeout(BRIEF_WAIT, self.ask(envelope)).await;
        let answer = answer.unwrap_or_else(|_| Err(unavailable()));
        if answer.is_err() {
            *lock(&self.suspended_until) = Some(now + SUSPENSION);
        }
        answer
    }

    async fn ask_unless_failed(
        &self,
        envelope: &pb::EncryptedObject,
    ) -> Result<Arc<Cipher>, Failure> {
        let (seed, now) = (origin(envelope), self.seams.clock.now());
        {
            let mut failures = lock(&self.failures);
            failures.retain(|_, (until, _)| now < *until);
            if let Some((_, failure)) = failures.get(&seed) {
                return Err(failure.clone());
            }
        }
        self.ask(envelope).await.inspect_err(|failure| {
            let until = self.seams.clock.now() + FAILURE_TTL;
            lock(&self.failures).insert(seed, (until, failure.clone()));
        })
    }

    /// Has a seed decrypted.
    async fn ask(&self, envelope: &pb::EncryptedObject) -> Result<Arc<Cipher>, Failure> {
        let request = pb::DecryptRequest {
            ciphertext: envelope.encrypted_dek_source.clone(),
            uid: self.uid(),
            key_id: envelope.key_id.clone(),
            annotations: envelope.annotations.clone(),
        };
        let mut client = self.client.clone();
        let answer = self.call(client.decrypt(request)).await;
        let failed = |why| {
            let id = &envelope.key_id;
            Failure::Unwell(format!(
                "failed to decrypt DEK with key {id:?}, error: {why}"
            ))
        };
        let source = answer.map_err(failed)?.plaintext;
        let cipher = match pb::SourceType::try_from(envelope.encrypted_dek_source_type) {
            Ok(pb::SourceType::AesGcmKey) => Cipher::aes_gcm(&source),
            Ok(pb::SourceType::HkdfSha256XnonceAesGcmSeed) => Cipher::seeded(&source),
            Err(error) => Err(format!("unknown encryptedDEKSourceType: {}", error.0)),
        };
        let cipher = Arc::new(cipher.map_err(Failure::Broken)?);
        self.remember(envelope, cipher.clone());
        Ok(cipher)
    }

    async fn call<T>(
        &self,
        answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, String> {
        match timeout(self.config.timeout, answer).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(status.message().to_string()),
            Err(_) => Err("no answer in time".to_string()),
        }
    }

    fn writing(&self) -> std::sync::MutexGuard<'_, Option<Writing>> {
        lock(&self.writing)
    }

    fn remembered(&self, envelope: &pb::EncryptedObject) -> Option<Arc<Cipher>> {
        let reading = lock(&self.reading);
        reading.get(&origin(envelope)).cloned()
    }

    fn remember(&self, envelope: &pb::EncryptedObject, cipher: Arc<Cipher>) {
        let mut reading = lock(&self.reading);
        if reading.len() >= SEEDS_MAX {
            reading.clear();
        }
        reading.insert(origin(envelope), cipher);
    }

    fn uid(&self) -> String {
        let (high, low) = (self.seams.rng.next_u64(), self.seams.rng.next_u64());
        format!("{high:016x}{low:016x}")
    }
}

/// What a cipher was made from, as a key.
fn origin(envelope: &pb::EncryptedObject) -> Vec<u8> {
    let sorted: BTreeMap<_, _> = envelope.annotations.iter().collect();
    let mut key = envelope.encrypted_dek_source_type.to_be_bytes().to_vec();
    let mut add = |part: &[u8]| {
        key.extend((part.len() as u64).to_be_bytes());
        key.extend_from_slice(part);
    };
    add(&envelope.encrypted_dek_source);
    add(envelope.key_id.as_bytes());
    for (name, value) in sorted {
        add(name.as_bytes());
        add(value);
    }
    key
}
