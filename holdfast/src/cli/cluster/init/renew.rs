//! `holdfast cluster renew`: replaces the certificates and keys in a directory that `init` has written.

use std::{
    io::Write,
    path::{Path, PathBuf},
};

use clap::Args;
use serde_json::json;

use super::{
    CA_CERTIFICATE, CA_KEY,
    authority::{self, Authority, Issued},
    directory::{self, node_directory},
    host::Host,
    not_generated,
};
use crate::cli::failure::Failure;

const CERTIFICATE: &str = "node.pem";
const KEY: &str = "node.key";

/// Arguments of `holdfast cluster renew`.
#[derive(Args, Debug)]
pub(in crate::cli::cluster) struct RenewArgs {
    /// The directory that init wrote.
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    dir: PathBuf,
    /// Add a host name or IP address to every certificate, such as that of a TCP load balancer. Can be repeated.
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    add_name: Vec<Host>,
    /// Also renew ca.pem, with the same key. This is implied if it would expire before the new certificates.
    #[arg(long)]
    authority: bool,
}

pub(in crate::cli::cluster) fn run(args: &RenewArgs, json: bool, out: &mut impl Write) -> Result<(), Failure> {
    let (dir, shown) = (&args.dir, args.dir.display());
    let nodes = directory::nodes(dir)?;
    let _lock = directory::lock(dir)?;
    let root = Issued {
        certificate: directory::read(&dir.join(CA_CERTIFICATE))?,
        key: directory::read(&dir.join(CA_KEY))?,
    };
    let mut authority = Authority::open(&root)
        .ok_or_else(|| Failure::misused(format!("{CA_KEY} in {shown} is not the key of {CA_CERTIFICATE}")))?;
    let renews_root = args.authority || authority.is_expiring();
    let mut shared = Vec::new();
    if renews_root {
        shared.push((
            CA_CERTIFICATE,
            authority.renew().map_err(|error| not_generated(&error))?,
        ));
    }
    let mut planned = vec![(PathBuf::new(), shared.clone())];
    for node in &nodes {
        let mut names = names(dir, *node)?;
        names.extend(args.add_name.iter().map(|host| host.name.clone()));
        let Issued { certificate, key } = authority.issue(&names).map_err(|error| not_generated(&error))?;
        let files = [vec![(KEY, key), (CERTIFICATE, certificate)], shared.clone()].concat();
        planned.push((node_directory(Path::new(""), *node), files));
    }
    let previous = directory::replace(dir, &planned)?.display().to_string();
    if json {
        let report = json!({ "nodes": nodes, "previous": previous, "authority_renewed": renews_root });
        return writeln!(out, "{report}").map_err(Failure::local);
    }
    let mut text = format!(
        "Renewed the certificates in {shown}. The previous files are in {previous}.\n\n\
         Nodes load them without a restart. Copy {CERTIFICATE} and {KEY} of each remote node to its host, \
         and run:\n\n  \
         sudo install --backup=numbered -o holdfast -m 600 {CERTIFICATE} {KEY} /etc/holdfast/\n"
    );
    if renews_root {
        text += "\nGive the new ca.pem to all clients. Their previous copy works until it expires.\n";
    }
    out.write_all(text.as_bytes()).map_err(Failure::local)
}

fn names(dir: &Path, node: u64) -> Result<Vec<String>, Failure> {
    let file = node_directory(dir, node).join(CERTIFICATE);
    authority::names(&directory::read(&file)?).ok_or_else(|| {
        Failure::misused(format!(
            "{} is not a certificate of this cluster's CA; nothing was changed",
            file.display()
        ))
    })
}

/// The names that were added to the certificates of all these nodes. A new node needs them too.
pub(super) fn added_names(dir: &Path, nodes: &[(u64, Host)]) -> Vec<String> {
    let mut each = nodes.iter().filter_map(|(node, _)| names(dir, *node).ok());
    let mut common = each.next().unwrap_or_default();
    for names in each {
        common.retain(|name| names.contains(name));
    }
    common.retain(|name| nodes.iter().all(|(_, host)| host.name != *name));
    common
}
