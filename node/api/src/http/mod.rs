//! The HTTP API: the only part of a node that knows methods, headers and status codes.
//!
//! The modules form layers. A module imports from its own layer and from lower ones, and never in a cycle.
//!
//! | layer | module | contents |
//! |---|---|---|
//! | 6: pipeline | `server` | [`Http`], which takes a request through the layers below |
//! | 5: handlers | `handlers` | executes a request against the service |
//! | | `live` | cursors and server-sent events |
//! | | `follow` | several streams in one response |
//! | | `starting` | responses before the node has started |
//! | 4: access | `authorization`, `usage` | tokens and permissions; rate limits |
//! | | `audit` | the log of destructive and admin requests |
//! | | `admission` | requests that the listener does not admit |
//! | 3: responses | `response`, `response_body` | status, headers and body for each outcome |
//! | | `written` | the result of a write, for a response or an item |
//! | | `charged_body` | counts unsent responses against their budget |
//! | | `refusal` | maps rejections and service errors to error responses |
//! | | `rewrite` | messages in envelopes, and State Protocol events with offsets |
//! | | `gzip`, `date`, `counts` | compression; the `Date` header; metrics |
//! | 2: requests | `routes`, `request` | parse the path, and the rest of the request head |
//! | | `body`, `json` | read request bodies within their limits; JSON mode |
//! | | `framing`, `cors`, `local` | checks of every request head |
//! | 1: protocol | `errors` | error codes, and the format of errors |
//! | | `headers`, `query`, `offsets`, `lifetime`, `restored_tags` | header names and values; query parameters; qualified offsets; expiry and retention; entity tags |
//! | | `connection`, `console` | properties of the connection; the files of the console |

mod admission;
mod audit;
mod authorization;
mod body;
mod charged_body;
mod connection;
mod console;
mod cors;
mod counts;
mod date;
mod errors;
mod follow;
mod framing;
mod gzip;
mod handlers;
mod headers;
mod json;
mod lifetime;
mod live;
mod local;
mod offsets;
mod query;
mod refusal;
mod request;
mod response;
mod response_body;
mod restored_tags;
mod rewrite;
mod routes;
mod server;
mod starting;
mod usage;
mod written;

pub(crate) use admission::{NotAdmitted, RequestClass};
pub(crate) use connection::{ConnectionInfo, Origin};
pub use response_body::ResponseBody;
pub use server::Http;
pub(crate) use starting::StartingResponses;
