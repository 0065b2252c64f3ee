//! Suggestions for misspelt names.

use super::{setting::Setting, settings::SETTINGS};

/// How much nearer a name in the same section is.
const OTHER_SECTION_DISTANCE: usize = 3;

/// The shortest name that is taken for a part of another.
const PART_LEN_MIN: usize = 3;

/// `: did you mean …?` with the most similar name, or what to do if none is similar. `spell` is what the name could stand for.
pub(super) fn suggestion(name: &str, spell: impl Fn(&Setting) -> String, show: impl Fn(&str) -> String) -> String {
    match nearest(name, spell) {
        Some(near) => format!(": did you mean {}?", show(&near)),
        None => ": remove it. `holdfast config check` without a file prints the default settings".to_owned(),
    }
}

fn nearest(name: &str, spell: impl Fn(&Setting) -> String) -> Option<String> {
    let distance = |candidate: &String| {
        let whole = strsim::osa_distance(name, candidate);
        whole.min(strsim::osa_distance(last(name), last(candidate)) + OTHER_SECTION_DISTANCE)
    };
    let is_candidate = |candidate: &String| match (name.split_once('.'), candidate.split_once('.')) {
        // A similar name in another section is a coincidence; the same name isn't.
        (Some((section, name)), Some((other, candidate))) if section != other => name == candidate,
        _ => is_similar(last(name), last(candidate)),
    };
    SETTINGS.iter().map(spell).filter(is_candidate).min_by_key(distance)
}

/// A key without its section.
fn last(key: &str) -> &str {
    key.rsplit('.').next().unwrap_or_default()
}

/// Whether one is part of the other, or at most every third letter differs.
fn is_similar(one: &str, other: &str) -> bool {
    let (short, long) = if one.len() < other.len() {
        (one, other)
    } else {
        (other, one)
    };
    let is_part = short.len() >= PART_LEN_MIN && long.contains(short);
    is_part || strsim::osa_distance(one, other) * 3 <= long.len()
}
