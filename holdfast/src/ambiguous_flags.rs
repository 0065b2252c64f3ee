//! States how a valid value was read, where the user may have meant something else: `6m` for six months.
//!
//! Scripts rely on these forms, so they cannot be rejected. A flag's kind is its value name, which covers new flags.

use std::time::Duration;

use clap::{ArgMatches, Command};
use node::config::has_unit;
use tracing::Level;

use crate::{
    log::Notice,
    units::{self, counted},
};

/// The log event of a message about a value.
pub(crate) const WARNING: &str = "value_warning";

/// The flags with which too small a value deletes data or closes a stream.
const DESTRUCTIVE: [&str; 3] = ["retention-age", "ttl", "idle-timeout"];

/// Prints the readings of a command line, before the command acts on them.
pub(crate) fn print(command: &Command, matches: &ArgMatches) {
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        return print(command, matches);
    }
    // A program may parse standard error.
    if matches!(matches.try_get_one::<bool>("json"), Ok(Some(true))) {
        return;
    }
    for arg in command.get_arguments() {
        let (Some(flag), Some([kind])) = (arg.get_long(), arg.get_value_names()) else {
            continue;
        };
        let values = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
        for text in values.filter_map(|value| value.to_str()) {
            if let Some(reading) = reading(flag, kind, text) {
                Notice::new(Level::WARN, WARNING, format!("--{flag} {text} is read as {reading}")).print();
            }
        }
    }
}

fn reading(flag: &str, kind: &str, text: &str) -> Option<String> {
    let is_destructive = DESTRUCTIVE.contains(&flag);
    let is_unix_time = units::unix_time_ms(text).is_some();
    let period = |seconds| {
        format!(
            "a duration of {}",
            humantime::format_duration(Duration::from_secs(seconds))
        )
    };
    match (kind, units::number::<u64>(text).ok()) {
        ("TIME", Some(seconds)) if !is_unix_time => Some(format!("{} ago", counted(seconds, "second"))),
        ("DURATION", Some(seconds)) if is_unix_time => Some(format!("{}, not as a Unix time", period(seconds))),
        ("DURATION|TIME", Some(seconds)) if is_unix_time => {
            Some(format!("{}; for a Unix time, write @{seconds}", period(seconds)))
        }
        ("TIME" | "DURATION" | "DURATION|TIME", None) if has_unit(text, "M") => {
            Some("months; for minutes, write min".to_owned())
        }
        ("DURATION", None) if is_destructive => {
            let minutes = units::number(text.trim().strip_suffix('m')?).ok()?;
            Some(counted(minutes, "minute"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_is_easy_to_misread_is_explained() {
        for (flag, kind, text, expected) in [
            ("retention-age", "DURATION", "6m", Some("6 minutes")),
            ("since", "TIME", "2026", Some("2026 seconds ago")),
            ("since", "TIME", "5M ago", Some("write min")),
            ("lease", "DURATION", "1798761600", Some("not as a Unix time")),
            ("expires", "DURATION|TIME", "1798761600", Some("write @1798761600")),
            ("expires", "DURATION|TIME", "5M", Some("write min")),
            ("expires", "DURATION|TIME", "@1798761600", None),
            ("retention-age", "DURATION", "6min", None),
            ("retention-age", "DURATION", "1h30m", None),
            ("retention-age", "DURATION", "none", None),
            ("lease", "DURATION", "30", None),
            ("since", "TIME", "1798761600", None),
            ("since", "TIME", "2026-07-01 12:00 GMT", None),
        ] {
            match (reading(flag, kind, text), expected) {
                (Some(found), Some(end)) => assert!(found.ends_with(end), "{found}"),
                (found, _) => assert_eq!(found.as_deref(), expected, "{text}"),
            }
        }
    }
}
