//! Settings, access control and the webhook client.
//!
//! | module | contents |
//! |---|---|
//! | [`access`] | authentication, permissions and limits |
//! | [`budget`] | resources of a node that clients share fairly |
//! | [`config`] | all settings |
//! | [`decision_row`] | names for the rows of decision tables |
//! | [`webhook`] | outgoing webhooks: address policy, signatures, delivery |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod access;
pub mod budget;
pub mod config;
pub mod decision_row;
pub mod webhook;
