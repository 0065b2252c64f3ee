//! Outgoing webhooks: where they may go, how they are signed, and how they are sent. It knows nothing of subscriptions.
//!
//! | file | holds |
//! |---|---|
//! | `sender`, `reply`, `slots` | one delivery attempt; its response or error; the limits on attempts in flight |
//! | `transport` | name resolution and TLS, which the environment supplies |
//! | `policy`, `address`, `url` | the address policy, as pure functions |
//! | `key_ring`, `signature` | signing keys and their rotation; the signature header and the JWKS |

mod address;
mod key_ring;
mod policy;
mod reply;
mod sender;
mod signature;
mod slots;
mod transport;
mod url;

pub use address::{InvalidNetwork, Network};
pub use key_ring::{KeyRing, Rotation};
pub use policy::AddressPolicy;
pub use reply::{DeliveryError, Reply, RetryAfter};
pub use sender::Sender;
pub use signature::{InvalidSignature, Jwk, Jwks};
pub use slots::{DeliveryLimits, Slot};
pub use transport::{LoopbackWebhooks, Webhooks};
pub use url::{UrlRejected, WebhookUrl};
