//! `holdfast cluster init`: writes the files of a secured cluster, or of further nodes. It checks everything before it writes.
//!
//! | file | holds |
//! |---|---|
//! | `host` | the addresses on the command line |
//! | `options` | the flags that become settings |
//! | `authority`, `renew` | certificates; `holdfast cluster renew` |
//! | `rotate` | `holdfast cluster rotate-secret` |
//! | `directory` | reading and creating files |
//! | `instructions` | the commands that it prints |

mod authority;
mod directory;
mod host;
mod instructions;
mod options;
pub(super) mod renew;
pub(super) mod rotate;

use std::{
    fmt::Write as _,
    io::{self, Write},
    path::{self, Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use clap::Args;
use net::rt::TcpListener;
use node::{
    access::{NewToken, Right, token_of},
    config::{Config, Overrides},
};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::json;

use crate::cli::failure::Failure;
use authority::{Authority, Issued};
use directory::{Planned, node_directory};
use host::Host;
use options::{Options, set};

const CONFIG: &str = "holdfast.toml";
const RULES: &str = "access.toml";
const SECRET: &str = "cluster.secret";
const CA_CERTIFICATE: &str = "ca.pem";
const CA_KEY: &str = "ca.key";

/// Arguments of `holdfast cluster init`.
#[derive(Args, Debug)]
pub(super) struct InitArgs {
    /// The name or IP address of each node, at which its peers and clients reach it. The default port is 4437.
    #[arg(required = true, value_name = "HOST[:PORT]")]
    hosts: Vec<Host>,
    /// The directory for the files. It must not exist, except with --add.
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    dir: PathBuf,
    /// Name of the cluster.
    #[arg(long, default_value = "holdfast", conflicts_with = "add")]
    name: String,
    /// Add the hosts to the cluster in the directory. They get the settings and access rules of its first node.
    #[arg(long)]
    add: bool,
    #[command(flatten)]
    options: Options,
}

/// What all nodes of a cluster have in common.
struct Cluster {
    root: Issued,
    secret: String,
    rules: String,
    /// The configuration of any node.
    template: String,
    /// The nodes that have a directory already.
    nodes: Vec<(u64, Host)>,
}

pub(super) async fn run(args: &InitArgs, json: bool, out: &mut impl Write) -> Result<(), Failure> {
    let dir = &args.dir;
    let (cluster, mut planned) = match args.add {
        true => (Cluster::read(dir)?, Vec::new()),
        false => Cluster::generate(args)?,
    };
    let first = cluster.nodes.last().map_or(1, |(node, _)| node + 1);
    let new: Vec<(u64, Host)> = (first..).zip(args.hosts.iter().cloned()).collect();
    let all: Vec<&Host> = cluster.nodes.iter().chain(&new).map(|(_, host)| host).collect();
    check_hosts(&all)?;
    check_ports(&args.hosts).await?;
    let authority = Authority::open(&cluster.root).ok_or_else(|| {
        Failure::misused(format!(
            "{CA_KEY} in {} is not the key of {CA_CERTIFICATE}",
            dir.display()
        ))
    })?;
    let mut configs = Vec::new();
    let added_names = renew::added_names(dir, &cluster.nodes);
    for (node, host) in &new {
        let names = [&host.name].into_iter().chain(&added_names);
        let text = configuration(args, &cluster.template, *node, host, &all)?;
        configs.push(parse(&text).map_err(Failure::misused)?);
        let Issued { certificate, key } = authority.issue(names).map_err(|error| not_generated(&error))?;
        let files = vec![
            (CONFIG, text),
            ("node.pem", certificate),
            ("node.key", key),
            (CA_CERTIFICATE, cluster.root.certificate.clone()),
            (SECRET, cluster.secret.clone()),
            (RULES, cluster.rules.clone()),
        ];
        planned.push((node_directory(dir, *node), files));
    }
    directory::create(&planned)?;
    let text = if json {
        let node = |(node, host): &(u64, Host)| {
            let directory = node_directory(dir, *node).display().to_string();
            json!({ "node": node, "address": host.to_string(), "directory": directory })
        };
        let (groups, nodes_max) = instructions::size_limit(&configs[0]);
        let nodes: Vec<_> = new.iter().map(node).collect();
        format!(
            "{}\n",
            json!({ "nodes": nodes, "groups": groups, "max_storage_nodes": nodes_max })
        )
    } else {
        report(args, &cluster, &new, &all, &configs)
    };
    out.write_all(text.as_bytes()).map_err(Failure::local)
}

fn report(args: &InitArgs, cluster: &Cluster, new: &[(u64, Host)], all: &[&Host], configs: &[Config]) -> String {
    let (dir, count) = (args.dir.display(), new.len());
    let nodes = if count == 1 { "node" } else { "nodes" };
    let mut text = format!("Wrote the files of {count} {nodes} to {dir}.\n");
    text += &instructions::growth(&configs[0], all.len());
    let has_zones = parse(&cluster.template).is_ok_and(|first| first.server.zone.is_some());
    if has_zones && configs[0].server.zone.is_none() {
        text += "The cluster has zones, but --zones was not given: set server.zone before you start a new node.\n";
    }
    if all.len() < 3 {
        text += "A cluster of fewer than three nodes tolerates no failure.\n";
    }
    if let [(only, _)] = cluster.nodes[..] {
        let _infallible = writeln!(
            text,
            "First add the new nodes to cluster.routes on node {only}, and restart it."
        );
    }
    let next = match cluster.nodes.first() {
        Some((first, _)) => format!(
            "A new node joins by itself. It has a copy of node{first}/{RULES}: replace that if the cluster's rules have changed.\n"
        ),
        None => instructions::connect(&args.dir),
    };
    format!("{text}\n{}\n{next}", instructions::start(&args.dir, new, all, configs))
}

impl Cluster {
    /// A new cluster, and the plan of its directory.
    fn generate(args: &InitArgs) -> Result<(Self, Vec<Planned>), Failure> {
        let dir = &args.dir;
        if directory::exists(dir) {
            return Err(Failure::misused(format!(
                "{} exists already; choose another directory with --dir, or add nodes to its cluster with --add",
                dir.display()
            )));
        }
        let (root, token) = (
            Authority::generate().map_err(|error| not_generated(&error))?,
            token_of(random()?),
        );
        let admin = NewToken {
            name: "admin",
            token: &token,
            rights: &Right::ALL.map(|(right, _)| right),
            on: &[],
            expires_ms: None,
        };
        let urls: Vec<String> = args.hosts.iter().map(|host| format!("https://{host}")).collect();
        let ca = path::absolute(dir.join(CA_CERTIFICATE)).map_err(Failure::local)?;
        let variables = format!(
            "export HOLDFAST_URL='{}'\nexport HOLDFAST_CA={}\nexport HOLDFAST_TOKEN={token}\n",
            urls.join(","),
            instructions::quoted(&ca)
        );
        let files = vec![
            (CA_CERTIFICATE, root.certificate.clone()),
            (CA_KEY, root.key.clone()),
            ("admin.env", variables),
        ];
        let cluster = Self {
            root,
            secret: new_secret()? + "\n",
            rules: admin.to_toml(),
            template: include_str!("template.toml").replace("\"NAME\"", &json!(args.name).to_string()),
            nodes: Vec::new(),
        };
        Ok((cluster, vec![(dir.clone(), files)]))
    }

    fn read(dir: &Path) -> Result<Self, Failure> {
        let mut nodes = Vec::new();
        for node in directory::nodes(dir)? {
            let file = node_directory(dir, node).join(CONFIG);
            let invalid = |reason: &str| Failure::misused(format!("{}: {reason}", file.display()));
            let config = parse(&directory::read(&file)?).map_err(|reason| invalid(&reason))?;
            nodes.push((node, config.advertised().parse().map_err(invalid)?));
        }
        let first = node_directory(dir, nodes[0].0);
        Ok(Self {
            root: Issued {
                certificate: directory::read(&dir.join(CA_CERTIFICATE))?,
                key: directory::read(&dir.join(CA_KEY))?,
            },
            secret: directory::read(&first.join(SECRET))?,
            rules: directory::read(&first.join(RULES))?,
            template: directory::read(&first.join(CONFIG))?,
            nodes,
        })
    }
}

fn check_hosts(hosts: &[&Host]) -> Result<(), Failure> {
    for (index, host) in hosts.iter().enumerate() {
        if hosts[..index].iter().any(|earlier| earlier.is_same(host)) {
            return Err(Failure::misused(format!(
                "{host} would be two nodes; give each node its own host or port"
            )));
        }
        if host.is_loopback() != hosts[0].is_loopback() {
            return Err(Failure::misused(format!(
                "{} and {host} cannot reach each other; use loopback addresses for all nodes or for none",
                hosts[0]
            )));
        }
    }
    Ok(())
}

/// Rejects an address of this machine that is in use.
async fn check_ports(hosts: &[Host]) -> Result<(), Failure> {
    for socket in hosts.iter().filter_map(Host::socket) {
        let bound = TcpListener::bind(&socket.to_string()).await;
        if bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
            return Err(Failure::misused(format!(
                "{socket} is in use; stop what listens there, or choose another port"
            )));
        }
    }
    Ok(())
}

/// The configuration of a node: the template with its own `[server]` section and the routes to all nodes.
fn configuration(args: &InitArgs, template: &str, node: u64, host: &Host, all: &[&Host]) -> Result<String, Failure> {
    let invalid =
        |error: toml::de::Error| Failure::misused(format!("the configuration is invalid: {}", error.message()));
    let mut document: toml::Table = template.parse().map_err(invalid)?;
    if !args.add {
        args.options.set_shared(&mut document, all.len())?;
    }
    let first = parse(template).ok().filter(|_| args.add);
    let data_dir = args.options.data_dir(node, host, all, first.as_ref())?;
    let (node_id, listen, advertise) = (
        i64::try_from(node).unwrap_or(i64::MAX),
        host.listen().to_string(),
        host.to_string(),
    );
    let server = toml::toml! {
        node_id = node_id
        listen = listen
        advertise = advertise
        data_dir = data_dir
    };
    document.insert("server".to_owned(), server.into());
    if let Some(zone) = args.options.zone(host, &args.hosts)? {
        set(&mut document, "server", "zone", zone);
    }
    let routes: Vec<String> = all.iter().map(ToString::to_string).collect();
    set(&mut document, "cluster", "routes", routes);
    Ok(document.to_string())
}

fn parse(text: &str) -> Result<Config, String> {
    Config::check(text, [], &Overrides::default()).map_err(|problems| {
        let lines = problems
            .iter()
            .map(|problem| format!("{}: {}", problem.key, problem.message));
        lines.collect::<Vec<_>>().join("; ")
    })
}

fn new_secret() -> Result<String, Failure> {
    Ok(BASE64.encode(random::<32>()?))
}

fn random<const N: usize>() -> Result<[u8; N], Failure> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Failure::refused("input_output", "the system's random number generator failed"))?;
    Ok(bytes)
}

fn not_generated(error: &rcgen::Error) -> Failure {
    Failure::refused("input_output", format!("cannot generate a certificate: {error}"))
}
