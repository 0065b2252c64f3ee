//! Clients of one kind in their written form, as in corpus files: `2 appenders every 20..400ms, 1 in 40 long`.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use jepsen::workload::{Workload, WorkloadKind};
use serde::{Deserialize, Serialize};

/// A number of clients of one kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ClientGroup(pub Workload);

/// Text that is not a [`ClientGroup`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseClientsError {
    /// It does not have the expected form.
    #[error("invalid clients `{0}`: expected a form such as `2 appenders every 20..400ms, 1 in 40 long`")]
    Malformed(String),
    /// No kind of client has this name.
    #[error("unknown client kind `{0}`; see `cargo sim list`")]
    UnknownKind(String),
}

impl fmt::Display for ClientGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Workload {
            kind,
            clients,
            think,
            len,
            long_one_in,
        } = &self.0;
        write!(f, "{clients} {kind}")?;
        let (start, end) = (think.start.as_micros(), think.end.as_micros());
        if start.is_multiple_of(1000) && end.is_multiple_of(1000) {
            write!(f, " every {}..{}ms", start / 1000, end / 1000)?;
        } else {
            write!(f, " every {start}..{end}us")?;
        }
        if *len != Workload::new(*kind, 1).len {
            write!(f, ", of {}..{} bytes", len.start, len.end)?;
        }
        match long_one_in {
            0 => Ok(()),
            _ => write!(f, ", 1 in {long_one_in} long"),
        }
    }
}

impl FromStr for ClientGroup {
    type Err = ParseClientsError;

    fn from_str(text: &str) -> Result<Self, ParseClientsError> {
        let wrong = || ParseClientsError::Malformed(text.into());
        let mut parts = text.split(", ");
        let words: Vec<&str> = parts.next().unwrap_or_default().split(' ').collect();
        let [clients, kind, "every", think] = words[..] else {
            return Err(wrong());
        };
        let kind: WorkloadKind = kind.parse().map_err(|_| ParseClientsError::UnknownKind(kind.into()))?;
        let mut workload = Workload::new(kind, clients.parse().map_err(|_| wrong())?);
        let (range, unit): (_, fn(u64) -> Duration) = match think.strip_suffix("ms") {
            Some(range) => (range, Duration::from_millis),
            None => (think.strip_suffix("us").ok_or_else(wrong)?, Duration::from_micros),
        };
        let range: Range<u64> = parse_range(range).ok_or_else(wrong)?;
        workload.think = unit(range.start)..unit(range.end);
        workload.long_one_in = 0;
        for part in parts {
            match part.split(' ').collect::<Vec<_>>()[..] {
                ["of", len, "bytes"] => workload.len = parse_range(len).ok_or_else(wrong)?,
                ["1", "in", count, "long"] => workload.long_one_in = count.parse().map_err(|_| wrong())?,
                _ => return Err(wrong()),
            }
        }
        Ok(Self(workload))
    }
}

/// `A..B`.
pub fn parse_range<T: FromStr>(text: &str) -> Option<Range<T>> {
    let (start, end) = text.split_once("..")?;
    Some(start.parse().ok()?..end.parse().ok()?)
}

impl From<ClientGroup> for String {
    fn from(group: ClientGroup) -> Self {
        group.to_string()
    }
}

impl TryFrom<String> for ClientGroup {
    type Error = ParseClientsError;

    fn try_from(text: String) -> Result<Self, ParseClientsError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jepsen::workload::{appenders, retention};

    #[test]
    fn the_written_form_is_read_back() {
        let us = Duration::from_micros;
        let mut unusual = retention(3).thinking(us(1)..us(2500));
        unusual.len = 30..31;
        for workload in [appenders(2), unusual] {
            let group = ClientGroup(workload);
            assert_eq!(group.to_string().parse(), Ok(group));
        }
        assert_eq!(
            ClientGroup(appenders(2)).to_string(),
            "2 appenders every 20..400ms, 1 in 40 long"
        );
    }

    #[test]
    fn malformed_text_is_refused() {
        for text in [
            "",
            "2 appenders",
            "two appenders every 1..2ms",
            "2 bakers every 1..2ms",
            "2 head-readers every 1..2ms, loud",
        ] {
            assert!(text.parse::<ClientGroup>().is_err(), "{text}");
        }
    }
}
