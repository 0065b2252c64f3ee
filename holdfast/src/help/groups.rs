//! The list of commands in `holdfast --help`, by purpose. clap has only one heading for all subcommands.

use clap::Command;

/// Each heading with its commands, the most common first.
pub(super) const GROUPS: [(&str, &[&str]); 3] = [
    (
        "Use",
        &[
            "serve",
            "demo",
            "stream",
            "bucket",
            "subscription",
            "token",
            "completions",
            "man",
            "version",
        ],
    ),
    (
        "Operate",
        &["cluster", "health", "config", "backup", "export", "import", "bench"],
    ),
    ("Repair", &["restore", "recover", "salvage", "journal"]),
];

const FOOTER: &str = "`holdfast help COMMAND` describes a command. To begin, run `holdfast demo` or `holdfast serve`.";

/// Replaces the list of subcommands in the help of the root command.
pub(super) fn list_by_purpose(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let names = GROUPS.iter().flat_map(|(_, names)| names.iter());
    let width = names.map(|name| name.len()).max().unwrap_or_default();
    let mut lines = Vec::new();
    for (heading, names) in GROUPS {
        lines.push(format!("{header}{heading}:{header:#}"));
        for &name in names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            lines.push(format!("  {literal}{name:<width$}{literal:#}  {about}"));
        }
        lines.push(String::new());
    }
    let list = lines.join("\n");
    root.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}\n\
         {header}Options:{header:#}\n{{options}}\n\n{FOOTER}"
    ))
}
