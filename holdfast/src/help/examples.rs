//! An example at the end of the help of the most common commands. `tests/binary/examples.rs` runs each.

use clap::Command;

/// Each command with its example. All use the same stream, so that they work when they are pasted in turn.
const EXAMPLES: [(&str, &str); 10] = [
    ("serve", "holdfast serve --data-dir ./data"),
    ("stream create", "holdfast stream create chat/1 -t json"),
    (
        "stream append",
        r#"echo '{"text":"hello"}' | holdfast stream append chat/1"#,
    ),
    ("stream read", "holdfast stream read chat/1"),
    ("stream tail", "holdfast stream tail chat/1 -n 10"),
    ("stream ls", "holdfast stream ls chat"),
    ("stream rm", "holdfast stream rm chat/1"),
    (
        "subscription create",
        "holdfast stream create wake/jobs -t json --retention-age 1h\n  \
         holdfast subscription create jobs --pattern 'chat/*' --wake-stream wake/jobs --start earliest",
    ),
    (
        "token create",
        "holdfast token create backend --rights read,create,append --on chat --file access.toml",
    ),
    ("cluster status", "holdfast cluster status"),
];

/// Adds the example of the command with this path, if it has one.
pub(super) fn with_example(command: Command, path: &str) -> Command {
    let Some((_, example)) = EXAMPLES.into_iter().find(|(name, _)| *name == path) else {
        return command;
    };
    let header = *command.get_styles().get_header();
    command.after_help(format!("{header}Example:{header:#}\n  {example}"))
}
