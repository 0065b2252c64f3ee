//! Settings, access control and the webhook client.
//!
//! | module | contents |
//! |---|---|
//! | [`access`] | authentication, permissions and limits |
//! | [`config`] | all settings |
//! | [`webhook`] | outgoing webhooks: address policy, signatures, delivery |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod access;
pub mod config;
pub mod webhook;

use node_model::{ids, stream, timestamp};
