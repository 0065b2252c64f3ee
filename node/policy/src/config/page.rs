//! Tests that the pages about settings follow from the tables.

use super::{
    Config,
    settings::{SECTIONS, SETTINGS},
    ursula::{Meaning, NAMES},
};

/// Joins the lines of a documentation comment.
fn joined(doc: &[&str]) -> String {
    let lines: Vec<_> = doc.iter().map(|line| line.trim()).collect();
    lines.join(" ")
}

/// The sections of `docs/reference/configuration.md`.
fn reference() -> String {
    let mut defaults = Config::default();
    defaults.cluster.get_or_insert_default();
    let mut page = String::new();
    for (section, about) in SECTIONS {
        page += &format!("\n## [{section}]\n\n{}\n\n", joined(about));
        page += "| setting | default | type | class | description |\n|---|---|---|---|---|\n";
        for setting in SETTINGS.iter().filter(|setting| setting.section().0 == *section) {
            // What is required has a default that is no valid value.
            let default = match setting.field.to_toml(&defaults).map(|value| value.to_string()) {
                Some(value) if value != "\"\"" && setting.field.violation(&defaults).is_none() => format!("`{value}`"),
                _ => String::new(),
            };
            let (key, format) = (setting.key, setting.field.describe());
            let (class, doc) = (setting.class.name(), joined(setting.doc));
            page += &format!("| `{key}` | {default} | {format} | {class} | {doc} |\n");
        }
    }
    page
}

#[test]
fn the_page_about_configuration_has_every_setting_as_in_the_table() {
    let page = include_str!("../../../../docs/reference/configuration.md");
    let found = page.find("\n## [").map_or("", |begin| &page[begin..]);
    let reference = reference();
    let differs = reference
        .lines()
        .zip(found.lines())
        .find(|(expected, found)| expected != found);
    assert!(
        found == reference,
        "the first difference: {differs:#?}\nReplace the sections of docs/reference/configuration.md by these:\n{reference}"
    );
}

#[test]
fn the_page_about_ursula_agrees_with_the_translations() {
    let page = include_str!("../../../../docs/reference/other-servers.md");
    let rows: Vec<(&str, &str)> = page
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split_once(" | "))
        .collect();
    let mut listed = 0;
    for (name, meaning) in NAMES {
        let row = rows.iter().find(|(theirs, _)| theirs.contains(&format!("`{name}`")));
        // The page omits the settings that are only renamed.
        let Some((_, own)) = row else { continue };
        listed += 1;
        match meaning {
            Meaning::Setting(key) => assert!(own.starts_with(&format!("`{key}`")), "{name}: {own}"),
            Meaning::Nothing(_) => assert!(own.starts_with("none"), "{name}: {own}"),
            Meaning::Peers => assert!(own.contains("`cluster.routes`"), "{name}: {own}"),
        }
    }
    assert!(listed > 10, "the table of settings was not found");
}
