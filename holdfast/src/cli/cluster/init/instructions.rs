//! What `init` tells the operator to do next.

use std::{fmt::Write as _, path::Path};

use super::{directory::node_directory, host::Host};

/// A word for a POSIX shell.
pub(super) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.bytes().all(|b| b.is_ascii_alphanumeric() || b"/._-".contains(&b));
    match (is_plain, text.starts_with('-')) {
        (true, false) => text,
        (_, true) => quoted(&Path::new(".").join(path)),
        (false, false) => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// How to start these nodes.
pub(super) fn start(directory: &Path, nodes: &[(u64, Host)]) -> String {
    let is_local = nodes.iter().all(|(_, host)| host.is_loopback());
    let mut text = match is_local {
        true => "Start the nodes:\n\n".to_owned(),
        false => "Copy the directory of each node to its host:\n\n".to_owned(),
    };
    for (node, host) in nodes {
        let own = node_directory(directory, *node);
        let name = host.to_string();
        let name = name.rsplit_once(':').map_or("", |(name, _)| name);
        let _infallible = match is_local {
            true => writeln!(
                text,
                "  holdfast serve --config {} 2>node{node}.log &",
                quoted(&own.join("holdfast.toml"))
            ),
            false => writeln!(text, "  scp -rp {} {name}:holdfast-node", quoted(&own)),
        };
    }
    if !is_local {
        text += "\nOn each host, install the package. Before its first start, run:\n\n  \
                 sudo install -o holdfast -m 600 holdfast-node/* /etc/holdfast/ && rm -r holdfast-node\n  \
                 sudo systemctl enable --now holdfast\n";
    }
    text
}

/// How to use a new cluster.
pub(super) fn connect(directory: &Path) -> String {
    let variables = quoted(&Path::new(".").join(directory).join("admin.env"));
    format!(
        "Then connect with the admin token:\n\n  . {variables}\n  holdfast cluster status\n\n\
         Keep {} private: it holds the admin token and the key of the CA, which --add needs. Give clients ca.pem.\n",
        quoted(directory)
    )
}
