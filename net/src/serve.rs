//! HTTP server connections and HTTP client. Every wait has a timeout.
//!
//! One port serves clients, peers and operators: [`sniff()`] detects the protocol by the first bytes, [`serve_connection`] serves
//! HTTP/1.1 and cleartext HTTP/2. [`Client`] sends requests.

mod abort;
mod chunked;
mod client;
mod connection;
mod error;
mod hand_off;
mod http1;
mod input_end;
mod limits;
mod request_body;
mod shutdown;
mod sniff;
mod stalled;
mod unread;

pub use abort::{Abort, AbortSignal};
pub use client::{CallError, CallErrorKind, Client, ClientOptions, Pieces};
pub use connection::{Protocol, serve_connection};
pub use error::ServeError;
pub use input_end::InputEnd;
pub use limits::Limits;
pub use request_body::RequestBody;
pub use shutdown::Shutdown;
pub use sniff::{PEER_MAGIC, Sniffed, sniff};
pub use unread::{BudgetedBody, UnreadBudget};
