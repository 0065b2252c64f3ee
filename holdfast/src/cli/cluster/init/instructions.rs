//! What `init` tells the operator to do next.

use std::path::Path;

use node::config::{Config, GROUPS_DEFAULT};

use super::{directory::node_directory, host::Host, options::PACKAGED_DATA_DIR};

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

/// The number of groups, and of the storage nodes that their replicas can fill.
pub(super) fn size_limit(config: &Config) -> (usize, usize) {
    let groups = config.cluster.as_ref().and_then(|cluster| cluster.groups);
    let groups = groups.unwrap_or(GROUPS_DEFAULT) as usize;
    (groups, groups * config.voters())
}

/// How far a cluster of this many nodes can grow.
pub(super) fn growth(config: &Config, nodes: usize) -> String {
    let (groups, nodes_max) = size_limit(config);
    let mut text = format!(
        "With --groups {groups}, the cluster can grow to {nodes_max} storage nodes. The number of groups cannot be \
         changed after the first start.\n"
    );
    if nodes > nodes_max {
        text += &format!(
            "Warning: {} of the {nodes} nodes will store nothing.\n",
            nodes - nodes_max
        );
    }
    text
}

/// How to start these nodes, which have these configurations. `all` includes the earlier nodes.
pub(super) fn start(directory: &Path, nodes: &[(u64, Host)], all: &[&Host], configs: &[Config]) -> String {
    let (mut copies, mut starts, mut packaged) = (String::new(), String::new(), Vec::new());
    for ((node, host), config) in nodes.iter().zip(configs) {
        let own = node_directory(directory, *node);
        let address = host.to_string();
        let name = address.rsplit_once(':').map_or("", |(name, _)| name);
        let serve = |file: &str| format!("  holdfast serve --config {file} 2>node{node}.log &");
        if host.is_loopback() {
            starts += &format!("{}\n", serve(&quoted(&own.join("holdfast.toml"))));
        } else if host.shares_machine(all) {
            copies += &format!("  scp -rp {} {name}:holdfast-node{node}\n", quoted(&own));
            starts += &format!(
                "{}  # on {name}\n",
                serve(&format!("holdfast-node{node}/holdfast.toml"))
            );
        } else {
            copies += &format!("  scp -rp {} {name}:holdfast-node\n", quoted(&own));
            packaged.push((host, config));
        }
    }
    let mut steps = Vec::new();
    if configs
        .iter()
        .any(|it| it.s3.bucket.is_some() && it.s3.access_key_id.is_none())
    {
        steps.push(
            "Unless the hosts have an IAM role, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for each node (with \
             the package, in /etc/holdfast/environment).\n"
                .to_owned(),
        );
    }
    if !copies.is_empty() {
        steps.push(format!("Copy the directory of each node to its host:\n\n{copies}"));
    }
    if !starts.is_empty() {
        steps.push(format!("Start the nodes:\n\n{starts}"));
    }
    if let Some((_, config)) = packaged.first() {
        let hosts = if starts.is_empty() {
            "each host"
        } else {
            "each other host"
        };
        let has_low_port = packaged.iter().any(|(host, _)| host.listen().port() < 1024);
        steps.push(format!(
            "On {hosts}, install the package. Before its first start, run:\n\n  \
             sudo install -o holdfast -m 600 holdfast-node/* /etc/holdfast/ && rm -r holdfast-node\n{}  \
             sudo systemctl enable --now holdfast\n",
            unit_override(&config.server.data_dir, has_low_port)
        ));
    }
    steps.join("\n")
}

/// The commands that let the sandboxed systemd unit use another data directory, or a privileged port.
fn unit_override(data_dir: &str, has_low_port: bool) -> String {
    let (mut commands, mut lines) = (String::new(), Vec::new());
    if Path::new(data_dir) != Path::new(PACKAGED_DATA_DIR) {
        commands += &format!(
            "  sudo install -d -o holdfast -g holdfast -m 700 {}\n",
            quoted(data_dir.as_ref())
        );
        lines.push(format!("ReadWritePaths={:?}", data_dir.replace('%', "%%")));
        if Path::new(data_dir).starts_with("/home") {
            lines.push("ProtectHome=read-only".to_owned());
        }
    }
    if has_low_port {
        lines.extend(["AmbientCapabilities", "CapabilityBoundingSet"].map(|key| format!("{key}=CAP_NET_BIND_SERVICE")));
    }
    if !lines.is_empty() {
        let words: Vec<String> = lines.iter().map(|line| quoted(line.as_ref())).collect();
        commands += &format!(
            "  printf '%s\\n' '[Service]' {} |\n    \
             sudo install -D -m 644 /dev/stdin /etc/systemd/system/holdfast.service.d/cluster.conf\n  \
             sudo systemctl daemon-reload\n",
            words.join(" ")
        );
    }
    commands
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
