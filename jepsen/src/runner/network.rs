//! Network of the nodes: each in a network namespace of its own, joined by a bridge; or all on loopback, without faults.

use std::ffi::OsString;
use std::io;
use std::net::Ipv4Addr;
use std::process::Stdio;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use super::command::succeeded;

/// A link address that no node has. What is sent there gets lost silently, as behind a cut cable. Unlike a packet filter, this needs
/// nothing but `ip`.
const NO_NODE: &str = "02:00:00:00:00:00";

/// What makes a link slow and lossy, as arguments of `tc qdisc`, best first. Few kernels lack the second.
const BAD_LINKS: [(&str, &str); 2] = [
    ("100 ms latency, 10% packet loss", "netem delay 100ms 50ms loss 10%"),
    (
        "limited to 256 kbit/s, excess packets dropped",
        "tbf rate 256kbit burst 8kb limit 32kb",
    ),
];

/// The address of the bridge, where the clients are.
const HUB: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);

/// The port of each node in its namespace.
const PORT: u16 = 4437;

/// The port of its second listener.
const ADMIN_PORT: u16 = 4438;

/// See the [module](self).
pub(super) enum Network {
    Namespaces {
        /// One process for each namespace, which exists as long as that.
        keepers: Vec<Child>,
        /// The first of [`BAD_LINKS`] that works here.
        bad_link: Option<(&'static str, &'static str)>,
    },
    Loopback {
        ports: Vec<u16>,
    },
}

impl Network {
    /// Connects this many nodes.
    ///
    /// # Errors
    /// If a command fails, with its error output.
    pub(super) async fn new(nodes: usize, loopback: bool) -> io::Result<Self> {
        if loopback {
            let ports = (0..nodes).map(|_| harness::ports::free_port()).collect();
            return Ok(Self::Loopback { ports });
        }
        let hub = format!("link set lo up\nlink add hub0 type bridge\nlink set hub0 up\naddr add {HUB}/24 dev hub0\n");
        ip(None, &hub).await?;
        let mut keepers = Vec::new();
        for node in 0..nodes {
            let keeper = new_namespace().await?;
            let pid = id(&keeper);
            let number = node + 1;
            let cable =
                format!("link add n{number} type veth peer name eth0 netns {pid}\nlink set n{number} master hub0 up\n");
            ip(None, &cable).await?;
            let end = format!("link set lo up\naddr add 10.77.0.{number}/24 dev eth0\nlink set eth0 up\n");
            ip(Some(pid), &end).await?;
            keepers.push(keeper);
        }
        let mut bad_link = None;
        for (what, qdisc) in BAD_LINKS {
            if tc(id(&keepers[0]), "add", qdisc).await.is_ok() {
                tc(id(&keepers[0]), "del", "").await?;
                bad_link = Some((what, qdisc));
                break;
            }
        }
        Ok(Self::Namespaces { keepers, bad_link })
    }

    /// Host and port of a node.
    pub(super) fn address(&self, node: usize) -> String {
        match self {
            Self::Namespaces { .. } => format!("10.77.0.{}:{PORT}", node + 1),
            Self::Loopback { ports } => format!("127.0.0.1:{}", ports[node]),
        }
    }

    /// Host and port of a node's second listener. It needs one to accept admin requests from another namespace.
    pub(super) fn admin_address(&self, node: usize) -> Option<String> {
        match self {
            Self::Namespaces { .. } => Some(format!("10.77.0.{}:{ADMIN_PORT}", node + 1)),
            Self::Loopback { .. } => None,
        }
    }

    /// The address at which nodes reach the clients.
    pub(super) fn client_address(&self) -> Ipv4Addr {
        match self {
            Self::Namespaces { .. } => HUB,
            Self::Loopback { .. } => Ipv4Addr::LOCALHOST,
        }
    }

    /// The command that executes a program in the network of a node.
    pub(super) fn wrapper(&self, node: usize) -> Vec<OsString> {
        match self {
            Self::Namespaces { keepers, .. } => nsenter(id(&keepers[node])).into(),
            Self::Loopback { .. } => Vec::new(),
        }
    }

    /// Whether links can be cut.
    pub(super) fn has_faults(&self) -> bool {
        matches!(self, Self::Namespaces { .. })
    }

    /// What a bad link is like, if there can be one.
    pub(super) fn bad_link(&self) -> Option<&'static str> {
        match self {
            Self::Namespaces { bad_link, .. } => bad_link.map(|(what, _)| what),
            Self::Loopback { .. } => None,
        }
    }

    /// Loses everything that one node sends to another.
    ///
    /// # Errors
    /// If the command fails.
    pub(super) async fn cut(&self, from: usize, to: usize) -> io::Result<()> {
        let Self::Namespaces { keepers, .. } = self else {
            return Ok(());
        };
        let route = format!(
            "neigh replace 10.77.0.{} lladdr {NO_NODE} dev eth0 nud permanent\n",
            to + 1
        );
        ip(Some(id(&keepers[from])), &route).await
    }

    /// Makes everything that a node sends slow and lossy, also to clients.
    ///
    /// # Errors
    /// If the command fails.
    pub(super) async fn spoil(&self, node: usize) -> io::Result<()> {
        match self {
            Self::Namespaces {
                keepers,
                bad_link: Some((_, qdisc)),
            } => tc(id(&keepers[node]), "replace", qdisc).await,
            _ => Ok(()),
        }
    }

    /// Repairs all links.
    ///
    /// # Errors
    /// If a command fails.
    pub(super) async fn heal(&self) -> io::Result<()> {
        let Self::Namespaces { keepers, .. } = self else {
            return Ok(());
        };
        for keeper in keepers {
            ip(Some(id(keeper)), "neigh flush dev eth0 nud permanent\n").await?;
            // It fails if the link is good.
            let _ = tc(id(keeper), "del", "").await;
        }
        Ok(())
    }
}

/// The id of a process that has not been waited for.
fn id(child: &Child) -> u32 {
    child.id().unwrap_or_default()
}

/// Starts a process in a network namespace of its own.
async fn new_namespace() -> io::Result<Child> {
    let mut keeper = Command::new("unshare")
        .args(["--net", "cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    // An answer of `cat` shows that the namespace exists.
    if let (Some(input), Some(output)) = (&mut keeper.stdin, &mut keeper.stdout) {
        input.write_all(b"\n").await?;
        output.read_exact(&mut [0]).await?;
    }
    Ok(keeper)
}

/// A command in the network namespace of a process, without the program.
fn within(pid: u32) -> Command {
    let [program, option] = nsenter(pid);
    let mut command = Command::new(program);
    command.arg(option);
    command
}

fn nsenter(pid: u32) -> [OsString; 2] {
    ["nsenter".into(), format!("--net=/proc/{pid}/ns/net").into()]
}

/// Runs lines of `ip`, in the network namespace of a process if one is named.
async fn ip(pid: Option<u32>, lines: &str) -> io::Result<()> {
    let mut command = match pid {
        Some(pid) => {
            let mut command = within(pid);
            command.arg("ip");
            command
        }
        None => Command::new("ip"),
    };
    let mut child = command
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(lines.as_bytes()).await?;
    }
    succeeded("ip", &child.wait_with_output().await?)
}

/// Changes how a node's link sends.
async fn tc(pid: u32, change: &str, qdisc: &str) -> io::Result<()> {
    let output = within(pid)
        .args(["tc", "qdisc", change, "dev", "eth0", "root"])
        .args(qdisc.split_whitespace())
        .output()
        .await?;
    succeeded("tc", &output)
}
