//! Where the webhook signing keys are stored: in the [`Register`] `__ds/keys`, which is created on first use.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use net::{
    clock::Clock,
    entropy::Entropy,
    rt::{self, Instant},
};
use node_dataplane::expect_outcome;
use node_dataplane::service::{
    WriteError,
    buckets::{Buckets, Missing},
    reader::Reader,
    register::{Register, Update},
    write::Writer,
};
use node_model::stream::{Outcome, StreamName};
use node_policy::config::WriteRouting;
use node_policy::webhook::{Jwks, KeyRing, Rotation};
use tokio::sync::Mutex;

/// How long a node uses the keys without reading them again.
const CACHE_LIFETIME: Duration = Duration::from_secs(60);

/// How long a caller waits for newer keys if the node has older ones.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the older keys are then used.
const REFRESH_BACKOFF: Duration = Duration::from_secs(10);

/// Why the keys cannot be read or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeysError {
    #[error("webhook signing keys are unavailable: {0}")]
    Unavailable(String),
    /// Only of a rotation, which is safe to repeat.
    #[error("outcome of the key rotation is unknown: {0}")]
    OutcomeUnknown(String),
    #[error("stored webhook signing keys are corrupt")]
    Corrupt,
}

fn unavailable(cause: impl ToString) -> KeysError {
    KeysError::Unavailable(cause.to_string())
}

/// The signing keys of the cluster, cached.
pub struct Keys {
    reader: Arc<Reader>,
    writer: Arc<Writer>,
    register: Register,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// Locked during a refresh, so that concurrent callers share it.
    cached: Mutex<Option<Cached>>,
}

struct Cached {
    ring: Arc<KeyRing>,
    refresh_at: Instant,
}

impl Keys {
    pub(crate) fn new(
        reader: Arc<Reader>,
        writer: Arc<Writer>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        Self {
            reader,
            writer,
            register: Register(StreamName::webhook_keys()),
            clock,
            entropy,
            cached: Mutex::default(),
        }
    }

    /// The `Webhook-Signature` of a body that is sent now.
    pub(crate) async fn sign(&self, body: &[u8], deadline: Instant) -> Result<String, KeysError> {
        Ok(self.ring(deadline).await?.sign(body, self.clock.now_ms()))
    }

    /// The id of the key that signs now.
    pub(crate) async fn kid(&self, deadline: Instant) -> Result<String, KeysError> {
        Ok(self.ring(deadline).await?.kid(self.clock.now_ms()).to_owned())
    }

    /// The published keys.
    pub async fn jwks(&self, deadline: Instant) -> Result<Jwks, KeysError> {
        Ok(self.ring(deadline).await?.jwks(self.clock.now_ms()))
    }

    /// Publishes a new key. If one is published and does not sign yet, returns that rotation instead, so a retry is harmless.
    pub async fn rotate(&self, deadline: Instant) -> Result<Rotation, KeysError> {
        let mut ring = self.read_or_create(deadline).await?;
        loop {
            let now_ms = self.clock.now_ms();
            if let Some(rotation) = ring.pending_rotation(now_ms) {
                self.cache(ring).await;
                return Ok(rotation);
            }
            let next = ring.rotated(self.entropy.bytes(), now_ms);
            ring = match self.store(&next, deadline).await {
                Ok(true) => next,
                Ok(false) => self.read_or_create(deadline).await?,
                Err(WriteError::Unknown { because }) => return Err(KeysError::OutcomeUnknown(because)),
                Err(error) => return Err(unavailable(error)),
            };
        }
    }

    /// The cached keys. They are used beyond their lifetime while their group is unavailable.
    async fn ring(&self, deadline: Instant) -> Result<Arc<KeyRing>, KeysError> {
        let locked = rt::timeout_at(deadline, self.cached.lock()).await;
        let mut cached = locked.map_err(|_| unavailable("timed out"))?;
        let now = Instant::now();
        let (ring, lifetime) = match &*cached {
            Some(fresh) if now < fresh.refresh_at => return Ok(fresh.ring.clone()),
            Some(stale) => match rt::timeout(REFRESH_TIMEOUT, Box::pin(self.read(deadline))).await {
                Ok(Ok(Some(ring))) => (Arc::new(ring), CACHE_LIFETIME),
                _ => (stale.ring.clone(), REFRESH_BACKOFF),
            },
            None => (Arc::new(Box::pin(self.read_or_create(deadline)).await?), CACHE_LIFETIME),
        };
        *cached = Some(Cached {
            ring: ring.clone(),
            refresh_at: now + lifetime,
        });
        Ok(ring)
    }

    async fn cache(&self, ring: KeyRing) {
        let mut cached = self.cached.lock().await;
        if cached.as_ref().is_none_or(|old| old.ring.version() < ring.version()) {
            *cached = Some(Cached {
                ring: Arc::new(ring),
                refresh_at: Instant::now() + CACHE_LIFETIME,
            });
        }
    }

    async fn read_or_create(&self, deadline: Instant) -> Result<KeyRing, KeysError> {
        loop {
            if let Some(ring) = self.read(deadline).await? {
                return Ok(ring);
            }
            self.create_stream(deadline).await.map_err(unavailable)?;
            let first = KeyRing::first(self.entropy.bytes());
            if self.store(&first, deadline).await.map_err(unavailable)? {
                return Ok(first);
            }
        }
    }

    async fn read(&self, deadline: Instant) -> Result<Option<KeyRing>, KeysError> {
        let line = self.reader.last_line(&self.register.0, false, deadline).await;
        let parse = |line: Vec<u8>| KeyRing::from_line(&line).ok_or(KeysError::Corrupt);
        line.map_err(unavailable)?.map(parse).transpose()
    }

    /// Stores the next version. `false`: another change came first.
    async fn store(&self, ring: &KeyRing, deadline: Instant) -> Result<bool, WriteError> {
        let line = Bytes::from(ring.to_line());
        let append = self.register.append(ring.version(), line.clone());
        let outcome = self.writer.write(append, deadline).await?;
        match self.register.interpret(&outcome, &line) {
            Update::Stored(trim) => {
                if ring.version() > 1 {
                    let _trimmed = self.writer.write(*trim, deadline).await;
                }
                Ok(true)
            }
            Update::Conflict => Ok(false),
            Update::NoStream | Update::Unexpected => Err(WriteError::NoLeader {
                because: format!("unexpected outcome: {outcome:?}"),
            }),
        }
    }

    async fn create_stream(&self, deadline: Instant) -> Result<(), WriteError> {
        let buckets = Buckets::new(
            self.reader.leaders.clone(),
            self.reader.views.clone(),
            self.writer.clone(),
        );
        let creating = buckets.create(self.register.create(), Missing::Made, WriteRouting::Forward, deadline);
        expect_outcome!(creating.await?, Outcome::Created { .. } | Outcome::Exists { .. } => ())
    }
}
