//! Every path in `ci/` that a file mentions exists. Many are only used by the steps of `--full`, or by readers.

use std::fs;

use super::{assert_none, repository_files, root};

/// Its paths are examples.
const UNCHECKED: &str = "ci/xtask/tests/integration/tidy/paths.rs";

/// The words that the shell makes of a word with braces.
fn expand(word: &str) -> Vec<String> {
    let Some((before, rest)) = word.split_once('{') else {
        // What follows a stray comma or brace is not part of the path.
        return word.split([',', '}']).take(1).map(str::to_owned).collect();
    };
    let (choices, after) = rest.split_once('}').unwrap_or((rest, ""));
    let words = choices.split(',').map(|choice| format!("{before}{choice}{after}"));
    words.flat_map(|word| expand(&word)).collect()
}

/// The paths that a line mentions. Of a pattern, or a path with a variable, only the directory is known.
fn mentioned(line: &str) -> Vec<String> {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let mut paths = Vec::new();
    for (start, _) in line.match_indices("ci/") {
        let (before, rest) = line.split_at(start);
        if before.ends_with(is_in_name) {
            continue;
        }
        let end = rest.find(|letter| !is_in_name(letter) && !"/{},*$".contains(letter));
        for word in expand(&rest[..end.unwrap_or(rest.len())]) {
            let path = match word.split_once(['*', '$']) {
                Some((known, _)) => known.rsplit_once('/').expect("it begins with a directory").0,
                None => word.trim_end_matches(['.', '/']),
            };
            paths.push(path.to_owned());
        }
    }
    paths
}

#[test]
fn paths_are_found_in_prose_and_in_scripts() {
    for (line, expected) in [
        ("See `ci/a`, ci/b, and ci/c/.", &["ci/a", "ci/b", "ci/c"][..]),
        ("[link](../../ci/a/README.md#usage)", &["ci/a/README.md"]),
        (
            r#"cp "$root"/ci/a/{b,c}.txt ci/d/*.mjs ci/e/x-$1"#,
            &["ci/a/b.txt", "ci/a/c.txt", "ci/d", "ci/e"],
        ),
        ("cp ci/b .; .ci/run; oci/d", &["ci/b"]),
    ] {
        assert_eq!(mentioned(line), expected, "{line}");
    }
}

#[test]
fn every_mentioned_path_in_ci_exists() {
    let files = repository_files();
    // Not the file system, in which ignored files keep the directories of earlier commits alive.
    let exists = |path: &str| {
        let mut remainders = files.iter().filter_map(|file| file.strip_prefix(path));
        remainders.any(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let (mut broken, mut count) = (Vec::new(), 0);
    for file in &files {
        if file == UNCHECKED {
            continue;
        }
        let bytes = fs::read(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
        let Ok(text) = String::from_utf8(bytes) else { continue };
        for (number, line) in (1..).zip(text.lines()) {
            for path in mentioned(line) {
                count += 1;
                if !exists(&path) {
                    broken.push(format!("{file}:{number}: {path} does not exist"));
                }
            }
        }
    }
    assert!(count > 100, "only {count} paths were found");
    assert_none(broken, "correct the path; ci/README.md describes the layout");
}
