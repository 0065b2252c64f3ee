//! Every relative link of a Markdown file resolves, and so does every page of the manual that any file names.

use std::{collections::BTreeMap, fs};

use super::{assert_none, repository_files, root};

/// Files whose paths are examples.
const UNCHECKED: &[&str] = &["ci/xtask/src/selection.rs", "ci/xtask/tests/integration/tidy/links.rs"];

/// The lines of a page that are outside of code blocks.
fn prose(page: &str) -> Vec<&str> {
    let (mut lines, mut is_code) = (Vec::new(), false);
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if !is_code {
            lines.push(line);
        }
    }
    lines
}

/// The anchors of a page, as GitHub derives them from its headings.
fn anchors(page: &str) -> Vec<String> {
    let is_kept = |letter: &char| letter.is_alphanumeric() || " -_".contains(*letter);
    let mut anchors = Vec::new();
    for line in prose(page) {
        if line.starts_with('#') {
            let heading = line.trim_start_matches('#').trim().to_lowercase();
            let kept: String = heading.chars().filter(is_kept).collect();
            anchors.push(kept.replace(' ', "-"));
        }
    }
    anchors
}

/// The path from the root of the repository to the target of a relative link in `file`.
fn resolve(file: &str, target: &str) -> String {
    if target.starts_with('#') {
        return format!("{file}{target}");
    }
    let mut segments: Vec<&str> = file.split('/').collect();
    segments.pop();
    for segment in target.split('/') {
        match segment {
            "" | "." => {}
            ".." if !segments.is_empty() => {
                segments.pop();
            }
            _ => segments.push(segment),
        }
    }
    segments.join("/").replace("/#", "#")
}

/// The targets of the relative links and images of a page.
fn links(file: &str, page: &str) -> Vec<String> {
    let starts = prose(page).into_iter().flat_map(|line| line.split("](").skip(1));
    let targets = starts.filter_map(|rest| Some(rest.split_once(')')?.0));
    let relative = targets.filter(|target| !target.contains([':', ' ']));
    relative.map(|target| resolve(file, target)).collect()
}

/// The pages of the manual that a text names by their path from the root, each with its anchor if it has one.
fn mentioned(text: &str) -> Vec<String> {
    let is_in_path = |letter: char| letter.is_ascii_alphanumeric() || "./#_-".contains(letter);
    let words = text.split(|letter| !is_in_path(letter));
    let paths = words.filter_map(|word| word.find("docs/").map(|start| word[start..].trim_end_matches('.')));
    let pages = paths.filter(|path| path.contains(".md") && !path.contains("NAME"));
    pages.map(str::to_owned).collect()
}

#[test]
fn links_and_anchors_are_found() {
    let page = "# A `b_c`, d\n[x](../e.md#f) [y](#g) [z](https://h) ![i](j/)\n```sh\n# k [l](m)\n```\n";
    assert_eq!(anchors(page), ["a-b_c-d"]);
    assert_eq!(links("docs/n/o.md", page), ["docs/e.md#f", "docs/n/o.md#g", "docs/n/j"]);
    let text = "See docs/a.md#b. Or `../docs/c/d.md`, but not docs/e.";
    assert_eq!(mentioned(text), ["docs/a.md#b", "docs/c/d.md"]);
}

#[test]
fn every_link_and_every_mentioned_page_exists() {
    let files = repository_files();
    let mut texts = BTreeMap::new();
    for file in &files {
        let bytes = fs::read(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
        if let Ok(text) = String::from_utf8(bytes) {
            texts.insert(file.as_str(), text);
        }
    }
    let exists = |target: &str| match target.split_once('#') {
        None => {
            let mut remainders = files.iter().filter_map(|file| file.strip_prefix(target));
            remainders.any(|rest| rest.is_empty() || rest.starts_with('/'))
        }
        Some((path, anchor)) => {
            // A link to a directory shows its README.
            let readme = format!("{path}/README.md");
            let page = texts.get(path).or_else(|| texts.get(readme.as_str()));
            page.is_some_and(|page| anchors(page).iter().any(|known| known == anchor))
        }
    };
    let (mut broken, mut count) = (Vec::new(), 0);
    for (file, text) in &texts {
        if UNCHECKED.iter().any(|prefix| file.starts_with(prefix)) {
            continue;
        }
        let mut targets = mentioned(text);
        if file.ends_with(".md") {
            targets.extend(links(file, text));
        }
        count += targets.len();
        let missing = targets.iter().filter(|target| !exists(target.as_str()));
        broken.extend(missing.map(|target| format!("{file}: {target} does not exist")));
    }
    assert!(count > 500, "only {count} links were found");
    assert_none(broken, "correct the link, or restore the page or its heading");
}
