//! Tests of a node's HTTP interface, with nodes in this process. Most run in virtual time, with sockets and storage in memory.
//!
//! | file | tests |
//! |---|---|
//! | `methods` | every method, as the protocol specifies |
//! | `catch_up`, `live` | reads of existing data, and of new data |
//! | `shared_events` | live readers at the tail share the bytes of an event |
//! | `pages`, `envelope` | the last records, earlier pages and `since`; messages with offsets and commit times |
//! | `follow` | several streams on one connection |
//! | `state_offsets`, `roots` | State Protocol events with offsets; further prefixes of stream URLs |
//! | `ursula` | cursors, fields and headers that Ursula's clients expect |
//! | `identity` | readers of a stream that is recreated |
//! | `write_options` | incarnations as preconditions, JSON mode, creation on append, idle timeouts, changes of retention |
//! | `batch` | writes to many streams in one request |
//! | `stalled_readers` | readers that stop reading |
//! | `framing`, `content_encoding` | how request bodies are sent |
//! | `connections` | slow, half-closed and disconnected clients |
//! | `compression` | gzip, CORS and dates of responses |
//! | `invalid_requests`, `unusual_data` | malformed requests; data that looks like events |
//! | `buckets`, `forks`, `snapshots` | these resources |
//! | `subscriptions`, `webhook_keys` | pull-wake and webhook subscriptions; the keys that sign webhooks |
//! | `copy` | reads for a copy, and imports |
//! | `expiry` | expiry and retention |
//! | `erasure` | what sources keep for their forks; what an erasure reports |
//! | `cold_data`, `tiering` | data in an object store; single rounds of tiering and garbage collection |
//! | `cold_traffic` | requests and bytes of the object store; compression |
//! | `backup` | the audit of the object store, empty nodes on a used store, and restored copies |
//! | `duties` | background work that stalls, and the handover that follows; why a member is unreachable |
//! | `access`, `quotas` | rights and limits |
//! | `exposure` | whom a local and an open node serve; a cluster that gets its rules |
//! | `authorization` | private responses, missing permissions, and the end of a live read's authorization |
//! | `slow_uploads` | authorization at the end of a request body |
//! | `permissions`, `own_permissions` | exact names and templates; the permissions of a request's token |
//! | `cluster` | three nodes that answer alike |
//! | `placement`, `placement_live` | clusters with more nodes than replicas; live reads on a node without the replica |
//! | `clocks` | clusters in which some clocks are wrong |
//! | `full_disk` | a cluster in which some disks are full |
//! | `races` | streams that are trimmed, deleted or recreated during a request |
//! | `scrub` | scrubs, and damaged data in the status |
//! | `storage_faults`, `doubles` | requests and starts while the disk or the index fails; that storage |
//! | `peer_requests`, `encryption` | invalid requests of peers; connections without TLS or a certificate |
//! | `operations`, `recovery` | rejected operations; rejected recoveries and restores |
//! | `damage` | a flipped bit, a cut and a read error in each kind of file of an aged single node |
//! | `admin` | health, metrics, shutdown |

mod access;
mod admin;
mod authorization;
mod backup;
mod batch;
mod buckets;
mod budgets;
mod catch_up;
mod clocks;
mod cluster;
mod cold_data;
mod cold_traffic;
mod compression;
mod connections;
mod content_encoding;
mod copy;
mod damage;
mod doubles;
mod duties;
mod encryption;
mod envelope;
mod erasure;
mod expiry;
mod exposure;
mod follow;
mod forks;
mod framing;
mod full_disk;
mod identity;
mod invalid_requests;
mod joining;
mod live;
mod methods;
mod operations;
mod own_permissions;
mod pages;
mod peer_requests;
mod permissions;
mod placement;
mod placement_live;
mod quotas;
mod races;
mod recovery;
mod revocations;
mod roots;
mod scrub;
mod shared_events;
mod slow_uploads;
mod snapshots;
mod stalled_readers;
mod state_offsets;
mod storage_faults;
mod subscriptions;
mod tiering;
mod unusual_data;
mod ursula;
mod webhook_keys;
mod write_options;

use node_testkit::{ports, server, three_nodes};
