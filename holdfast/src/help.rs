//! What the help of a command shows. Commands share whole groups of flags, so that a script can pass the same ones to
//! all of them. Those that do not concern a command are accepted, but hidden.

mod examples;
mod groups;

use clap::{Arg, ArgGroup, Args as _, Command, CommandFactory as _};

use crate::{Cli, settings::ConfigArgs};

/// The commands that show all flags of a node.
const RUN_A_NODE: [&str; 2] = ["serve", "config check"];

/// The commands that work on a node's data directory, and show its [`IDENTITY`]. All others show only `--config`.
const PREPARE_A_NODE: [&str; 3] = ["restore", "recover", "salvage"];
const IDENTITY: [&str; 5] = ["data_dir", "node_id", "advertise", "join", "cluster_name"];

/// The commands that send no request, but inherit the flags of a connection.
const OFFLINE: [&str; 2] = ["cluster init", "cluster renew"];

/// The definition of the command line.
pub(crate) fn command() -> Command {
    groups::list_by_purpose(Cli::command().mut_subcommands(|command| adapt(command, "", &[])))
}

/// Adapts the help of a command and of its subcommands.
fn adapt(command: Command, parent: &str, inherited: &[Arg]) -> Command {
    let path = format!("{parent}{}", command.get_name());
    let command = hide_unrelated(examples::with_example(command, &path), &path, inherited);
    let global = global_flags(&command);
    command.mut_subcommands(|command| adapt(command, &format!("{path} "), &global))
}

fn hide_unrelated(mut command: Command, path: &str, inherited: &[Arg]) -> Command {
    if let Some(flags) = node_flags(&command).filter(|_| !RUN_A_NODE.contains(&path)) {
        let prepares = PREPARE_A_NODE.contains(&path);
        let is_shown = |id: &str| id == "config" || (prepares && IDENTITY.contains(&id));
        command = command.mut_args(|arg| {
            let is_hidden = arg.is_hide_set() || (flags.contains(arg.get_id()) && !is_shown(arg.get_id().as_str()));
            arg.hide(is_hidden)
        });
        if prepares {
            command = command.after_help("For a node that is configured by flags, pass all its flags of `serve`.");
        }
    }
    if OFFLINE.contains(&path) {
        // A command's own definition of a flag takes the place of the inherited one.
        let connection = inherited.iter().filter(|arg| arg.get_id() != "json");
        command = command.args(connection.map(|arg| arg.clone().hide(true)));
    }
    command
}

/// The flags of [`ConfigArgs`], if the command has them.
fn node_flags(command: &Command) -> Option<Vec<clap::Id>> {
    let id = ConfigArgs::group_id()?;
    let group = command.get_groups().find(|group| *group.get_id() == id)?;
    Some(group.get_args().cloned().collect())
}

fn global_flags(command: &Command) -> Vec<Arg> {
    command
        .get_arguments()
        .filter(|arg| arg.is_global_set())
        .cloned()
        .collect()
}

/// A copy without hidden flags and subcommands, which the generators of completions would offer.
pub(crate) fn visible(command: &'static Command, inherited: &[Arg]) -> Command {
    let is_own = |arg: &Arg| command.get_arguments().any(|own| own.get_id() == arg.get_id());
    let all = command
        .get_arguments()
        .chain(inherited.iter().filter(|arg| !is_own(arg)));
    let shown: Vec<&Arg> = all.filter(|arg| !arg.is_hide_set()).collect();
    // Flags refer to groups, and a group may name only flags that exist.
    let groups = command.get_groups().map(|group| {
        let members = group
            .get_args()
            .filter(|id| shown.iter().any(|arg| arg.get_id() == *id));
        ArgGroup::new(group.get_id().clone())
            .multiple(true)
            .args(members.cloned())
    });
    let global = [inherited, &global_flags(command)].concat();
    let subcommands = command.get_subcommands().filter(|command| !command.is_hide_set());
    Command::new(command.get_name())
        .about(command.get_about().cloned().unwrap_or_default())
        .version(command.get_version())
        .visible_aliases(command.get_visible_aliases())
        .args(shown.iter().map(|arg| (*arg).clone().global(false)))
        .groups(groups)
        .subcommands(subcommands.map(|command| visible(command, &global)))
}

#[cfg(test)]
mod tests;
