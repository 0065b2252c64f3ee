//! `holdfast cluster rotate-secret`: replaces the cluster secret in a directory that `init` has written.
//!
//! Two nodes connect if they have a secret in common. So all nodes first get the new secret beside the old one, and
//! lose the old one only when they all run with both. Either step can be repeated, also after an interruption.

use std::path::{Path, PathBuf};

use clap::Args;
use node::{admin_api::ClusterReport, config::SECRET_FILE_PREFIX};
use serde::Deserialize;
use serde_json::json;

use super::{
    CONFIG, SECRET,
    directory::{self, Planned, node_directory},
    instructions::quoted,
    new_secret,
};
use crate::{
    cli::{
        IoStreams,
        client::{Server, parse},
        cluster::get,
        failure::Failure,
        target,
    },
    tls::{
        secret_fingerprint,
        secret_text::{self, ACCEPTS_PREVIOUS},
    },
};

/// Arguments of `holdfast cluster rotate-secret`.
#[derive(Args, Debug)]
pub(in crate::cli::cluster) struct RotateArgs {
    /// The directory that init wrote.
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    dir: PathBuf,
    /// Remove the old secret, after checking that every node runs with both.
    #[arg(long)]
    finish: bool,
    /// Finish without that check. A node that lacks the new secret is cut off until it restarts with it.
    #[arg(long, requires = "finish")]
    force: bool,
}

/// Only the check of `--finish` needs the server.
pub(in crate::cli::cluster) async fn run(
    args: &RotateArgs,
    server: Result<Server, Failure>,
    json: bool,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let (dir, shown) = (&args.dir, quoted(&args.dir));
    let nodes = directory::nodes(dir)?;
    let _lock = directory::lock(dir)?;
    let texts = nodes.iter().map(|node| read_secret(&node_directory(dir, *node)));
    let texts = texts.collect::<Result<Vec<_>, _>>()?;
    let next = next_text(&texts, args.finish, &new_secret()?).ok_or_else(|| {
        Failure::misused(format!(
            "the nodes in {shown} have different secrets; copy the {SECRET} that the cluster uses to all of them"
        ))
    })?;
    let changes = texts.iter().any(|text| *text != next);
    if changes {
        if args.finish && !args.force {
            check_restarted(&server?, &next).await?;
        }
        let mut planned: Vec<Planned> = vec![(PathBuf::new(), Vec::new())];
        for node in &nodes {
            planned.push((
                node_directory(Path::new(""), *node),
                vec![(SECRET, format!("{next}\n"))],
            ));
        }
        directory::replace(dir, &planned)?;
    }
    if json {
        return io.print(json!({ "nodes": nodes, "changed": changes, "finished": args.finish }));
    }
    let done = match (args.finish, changes) {
        (false, true) => "Added a new secret",
        (false, false) => "Nothing changed: there is a new secret already",
        (true, true) => "Removed the old secret",
        (true, false) => "Nothing changed: there is no old secret",
    };
    let then = match args.finish {
        true => String::new(),
        false => format!("\n  holdfast cluster rotate-secret --finish --dir {shown}"),
    };
    io.print(format_args!(
        "{done} in {shown}.\n\nCopy {SECRET} of each remote node to its host, and run:\n\n  \
         holdfast cluster restart --wait{then}"
    ))
}

/// The text of a node's secret, as the node reads it.
fn read_secret(node: &Path) -> Result<String, Failure> {
    let file = node.join(CONFIG);
    let invalid = |reason: &str| Failure::misused(format!("{}: {reason}", file.display()));
    let config = super::parse(&directory::read(&file)?).map_err(|reason| invalid(&reason))?;
    let cluster = config.cluster.unwrap_or_default();
    // With other settings the rotation would seem to succeed, and the old secret would stay in use.
    let expected = format!("{SECRET_FILE_PREFIX}{{config_dir}}/{SECRET}");
    if cluster.secret.as_ref() != Some(&expected) || cluster.previous_secret.is_some() {
        return Err(invalid(&format!(
            "this command requires cluster.secret = {expected:?}, and no cluster.previous_secret"
        )));
    }
    let text = directory::read(&node.join(SECRET))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// The text that all nodes get in a step. `None` if theirs differ by more than an interrupted step.
fn next_text(texts: &[String], finish: bool, fresh: &str) -> Option<String> {
    let rotating = texts.iter().find(|text| secret_text::split(text).1.is_some());
    let latest = rotating.or(texts.first())?;
    let (current, previous) = secret_text::split(latest);
    let is_known = |text: &String| text == latest || text == current || Some(text.as_str()) == previous;
    texts.iter().all(is_known).then(|| match (finish, previous) {
        (true, _) => current.to_owned(),
        // A third secret would displace one that a running node may depend on.
        (false, Some(_)) => latest.clone(),
        (false, None) => secret_text::join(fresh, current),
    })
}

/// The part of `/cluster/status` that shows a rotation.
#[derive(Deserialize)]
struct Status {
    #[serde(default)]
    warnings: Vec<String>,
}

/// Fails unless every node runs with `new` and a previous secret. One that lacks it would lose its restarted peers.
async fn check_restarted(server: &Server, new: &str) -> Result<(), Failure> {
    // A node may still run with the two secrets of an earlier rotation.
    let fingerprint =
        secret_fingerprint(new).ok_or_else(|| Failure::misused(format!("the new secret in {SECRET} is too short")))?;
    let has_new = |warning: &String| warning.starts_with(ACCEPTS_PREVIOUS) && warning.contains(&fingerprint);
    let unchecked = |failure: Failure| failure.with_hint("nothing changed; --force skips the check of the nodes");
    let report: ClusterReport = parse(&get(server, "nodes").await.map_err(unchecked)?)?;
    for node in &report.nodes {
        let url = target::at_node(&server.url, &node.address, "/cluster/status")?;
        let response = server.get_from_member(&url).await.map_err(unchecked)?;
        let Status { warnings } = parse(response.body())?;
        if !warnings.iter().any(has_new) {
            let message = format!(
                "node {} does not run with the new secret; give it the new {SECRET}, and run `holdfast cluster \
                 restart --wait` first",
                node.node
            );
            return Err(Failure::refused("operation_not_done", message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_and_interrupted_steps_keep_a_common_secret() {
        let [both, begun] = ["new", "fresh"].map(|secret| secret_text::join(secret, "old"));
        let (both, begun) = (both.as_str(), begun.as_str());
        for (texts, finish, expected) in [
            (["old", "old"], false, Some(begun)),
            ([both, "old"], false, Some(both)),
            ([both, both], false, Some(both)),
            ([both, both], true, Some("new")),
            (["new", both], true, Some("new")),
            (["new", "new"], true, Some("new")),
            (["old", "other"], false, None),
            ([both, begun], true, None),
        ] {
            let next = next_text(&texts.map(str::to_owned), finish, "fresh");
            assert_eq!(next.as_deref(), expected, "{texts:?}, finish: {finish}");
        }
    }
}
