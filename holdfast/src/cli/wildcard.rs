//! `*` in names. The server takes it literally, but people type `rooms/*` for the prefix `rooms/`.

pub(super) use node_transfer::selection::is_everything;

use super::IoStreams;

/// Removes trailing wildcards from a prefix, and warns of any other.
pub(super) fn prefix<'a>(text: &'a str, io: &mut IoStreams) -> &'a str {
    let prefix = text.trim_end_matches('*');
    if prefix.contains('*') {
        io.warn(format_args!(
            "* is a wildcard only at the end of a prefix, so {prefix} is matched literally"
        ));
    }
    prefix
}

/// Says that a name with `*` is one stream; `None` for other names.
pub(super) fn literal_name(name: &str) -> Option<String> {
    name.contains('*')
        .then(|| format!("* is not a wildcard here, so {name} names one stream"))
}
