//! Sources of the configuration: flags, the file, and the environment, which only this module reads.

use std::{
    env,
    ffi::{OsStr, OsString},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use clap::Args;
use node::config::{
    AccessMode, Checked, Config, ConfigProblem, HOW_TO_OPEN, Location, LogOutput, Overrides, SECRET_FILE_PREFIX,
    URSULA_PREFIXES,
};
use tracing_subscriber::filter::{EnvFilter, LevelFilter};

use crate::{Failure, log, paths, text_file};

/// The configuration of a node, as flags.
#[derive(Args, Clone)]
pub(crate) struct ConfigArgs {
    /// Configuration file (TOML). Default: ./holdfast.toml, if it exists.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Node number, unique in the cluster (server.node_id).
    #[arg(long, value_name = "N")]
    node_id: Option<String>,
    /// Address and port to listen on (server.listen).
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<String>,
    /// Address advertised to peers (server.advertise).
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Data directory (server.data_dir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Nodes of the cluster, separated by commas or repeated; they may include this one (cluster.routes).
    #[arg(long, value_name = "HOST:PORT,…")]
    join: Vec<String>,
    /// Name of the cluster (cluster.name). Default with --join and no file: holdfast.
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
    /// The node that creates the cluster (cluster.bootstrap_node_id). Default with --join and no file: 1.
    #[arg(long, value_name = "N")]
    bootstrap_node_id: Option<String>,
    /// Number of Raft groups of a new cluster (cluster.groups).
    #[arg(long, value_name = "N")]
    groups: Option<String>,
    /// Replication factor of a new cluster (cluster.voters).
    #[arg(long, value_name = "N")]
    voters: Option<String>,
    /// Failure domain of this node, such as an availability zone (server.zone).
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    /// storage, edge or learner (server.role).
    #[arg(long, value_name = "ROLE")]
    role: Option<String>,
    #[arg(skip)]
    ignores_default_file: bool,
}

/// The configuration file if `--config` names none.
const DEFAULT_FILE: &str = "holdfast.toml";

/// The flags that `--join` implies, unless there is a file or their variable is set.
const JOIN_DEFAULTS: [(&str, &str); 2] = [("--cluster-name", "holdfast"), ("--bootstrap-node-id", "1")];

/// The variables by which `durable-streams-server` chooses where data is stored, with their replacements.
const FOREIGN_VARIABLES: [(&str, &str); 2] = [
    ("DS_STORAGE__MODE", "data is kept on disk, unless you pass --temporary"),
    (
        "DS_STORAGE__DATA_DIR",
        "set HOLDFAST_SERVER_DATA_DIR, or pass --data-dir",
    ),
];

/// The log event of a warning about the configuration.
pub(crate) const WARNING: &str = "config_warning";

impl ConfigArgs {
    /// The effective configuration. From now on, messages have its log format.
    pub(crate) fn read(&self) -> Result<Checked, Failure> {
        read(self.file(), &self.overrides(), log::set_format)
    }

    /// The configuration that the next start would have. Changes nothing in this process.
    pub(crate) fn reread(&self) -> Result<Config, Failure> {
        read(self.file(), &self.overrides(), drop).map(|checked| checked.config)
    }

    /// The file that is read.
    pub(crate) fn file(&self) -> Option<&Path> {
        let default = || default_file().filter(|_| !self.ignores_default_file);
        self.named_file().or_else(default)
    }

    /// The file of `--config`.
    pub(crate) fn named_file(&self) -> Option<&Path> {
        self.config.as_deref()
    }

    /// Reads a file only if `--config` names it.
    pub(crate) fn without_default_file(mut self) -> Self {
        self.ignores_default_file = true;
        self
    }

    /// With this file, unless `--config` names one.
    pub(crate) fn or_file(mut self, file: Option<PathBuf>) -> Self {
        self.config = self.config.or(file);
        self
    }

    /// As with `--data-dir`.
    pub(crate) fn with_data_dir(mut self, directory: &str) -> Self {
        self.data_dir = Some(directory.to_owned());
        self
    }

    /// The variables that have the same effect as the flags.
    pub(crate) fn flags_as_variables(&self) -> impl Iterator<Item = (String, String)> {
        let flags = self.overrides().0.into_iter();
        flags.map(|(flag, value)| (variable_of(flag), value))
    }

    fn overrides(&self) -> Overrides {
        let flags = [
            ("--node-id", &self.node_id),
            ("--listen", &self.listen),
            ("--advertise", &self.advertise),
            ("--data-dir", &self.data_dir),
            ("--join", &(!self.join.is_empty()).then(|| self.join.join(","))),
            ("--cluster-name", &self.cluster_name),
            ("--bootstrap-node-id", &self.bootstrap_node_id),
            ("--groups", &self.groups),
            ("--voters", &self.voters),
            ("--zone", &self.zone),
            ("--role", &self.role),
        ];
        let default = |flag: &str| {
            let (_, value) = JOIN_DEFAULTS.into_iter().find(|(implied, _)| *implied == flag)?;
            let applies = !self.join.is_empty() && self.file().is_none() && variable(&variable_of(flag)).is_none();
            applies.then(|| value.to_owned())
        };
        let given = flags
            .into_iter()
            .filter_map(|(flag, value)| Some((flag, value.clone().or_else(|| default(flag))?)));
        Overrides(given.collect())
    }
}

/// The configuration file in the working directory. A broken link counts, so that reading it fails.
#[expect(
    clippy::disallowed_methods,
    reason = "the only module that reads the configuration file"
)]
pub(crate) fn default_file() -> Option<&'static Path> {
    Some(Path::new(DEFAULT_FILE)).filter(|file| file.symlink_metadata().is_ok())
}

fn variable_of(flag: &str) -> String {
    format!(
        "HOLDFAST_{}",
        Overrides::key(flag).replace('.', "_").to_ascii_uppercase()
    )
}

/// Starts the log, and logs the warnings about the configuration.
pub(crate) fn start_log(checked: &Checked) -> Result<(), Failure> {
    log::start(&checked.config.log).map_err(Failure::refused)?;
    for warning in &checked.warnings {
        tracing::warn!(event = WARNING, "{warning}");
    }
    Ok(())
}

/// The configuration in effect: defaults, then the file, then the environment, then flags.
fn read(file: Option<&Path>, overrides: &Overrides, set_log_output: fn(LogOutput)) -> Result<Checked, Failure> {
    let read = |file: &Path| {
        text_file::read(file).map_err(|error| Failure::refused(format!("{} cannot be read: {error}", file.display())))
    };
    let text = file.map(read).transpose()?;
    let mut checked = Config::read(text.as_deref(), variables()?, overrides).map_err(|refused| {
        set_log_output(refused.log_output);
        let problems = refused.problems.iter().map(ConfigProblem::to_string);
        let lines: Vec<String> = problems.map(|line| format!("  {line}")).collect();
        let name = file.map_or_else(|| "the configuration".to_owned(), |file| file.display().to_string());
        Failure::refused(format!("{name} is invalid:\n{}", lines.join("\n")))
    })?;
    set_log_output(checked.config.log.format);
    paths::resolve(&mut checked, file)?;
    for (name, replacement) in FOREIGN_VARIABLES {
        checked.warnings.extend(variable(name).map(|_| ConfigProblem {
            location: Location::Variable(name.to_owned()),
            key: String::new(),
            message: format!("this variable of durable-streams-server is ignored: {replacement}"),
        }));
    }
    if let Some(name) = foreign_variable().filter(|_| checked.config.access.mode() == AccessMode::Local) {
        checked.warnings.push(ConfigProblem {
            location: Location::Variable(name),
            key: String::new(),
            message: format!(
                "unlike durable-streams-server, a node without access rules serves only its own machine: to serve every \
                 client, set {HOW_TO_OPEN}"
            ),
        });
    }
    Ok(checked)
}

/// The variables that may be settings.
#[expect(clippy::disallowed_methods, reason = "the only module that reads the environment")]
fn variables() -> Result<Vec<(String, String)>, Failure> {
    let own = env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"HOLDFAST_"));
    let settings = own.filter_map(|(name, value)| match name.to_str() {
        // For commands that send requests.
        Some(URL | TOKEN | FROM_TOKEN | CA) => None,
        // A short name, because it is set by hand so often.
        Some("HOLDFAST_LOG") => Some((FILTER.into(), value)),
        _ => Some((name, value)),
    });
    let mut settings = settings
        .map(|(name, value)| Ok((utf8(&name, name.clone())?, utf8(&name, value)?)))
        .collect::<Result<Vec<_>, Failure>>()?;
    if settings.iter().all(|(name, _)| name != FILTER) {
        let filter = env::var("RUST_LOG")
            .ok()
            .and_then(|directives| filter_of_rust_log(&directives));
        settings.extend(filter.map(|filter| (FILTER.to_owned(), filter)));
    }
    // Only their names are needed, for a warning that they have no effect.
    let foreign = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let foreign = foreign.filter(|name| URSULA_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
    settings.extend(foreign.map(|name| (name, String::new())));
    Ok(settings)
}

/// A variable of `durable-streams-server`, all of which have the form `DS_SECTION__KEY`.
#[expect(clippy::disallowed_methods, reason = "the only module that reads the environment")]
fn foreign_variable() -> Option<String> {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names
        .filter(|name| name.starts_with("DS_") && name.contains("__"))
        .min()
}

/// The names of the variables that are meant for Holdfast.
#[expect(clippy::disallowed_methods, reason = "the only module that reads the environment")]
pub(crate) fn own_variables() -> impl Iterator<Item = OsString> {
    let names = env::vars_os().map(|(name, _)| name);
    names.filter(|name| name.as_encoded_bytes().starts_with(b"HOLDFAST_"))
}

/// The variable of `log.filter`.
const FILTER: &str = "HOLDFAST_LOG_FILTER";

/// The filter that `RUST_LOG` asks for. Directives for other programs must not silence this one.
fn filter_of_rust_log(directives: &str) -> Option<String> {
    let words = directives.split(',').map(str::trim).filter(|word| !word.is_empty());
    let (levels, modules): (Vec<&str>, Vec<&str>) = words.partition(|word| word.parse::<LevelFilter>().is_ok());
    let modules: Vec<&str> = modules.into_iter().filter(|word| word.contains(['=', '['])).collect();
    let level = levels.last().copied().unwrap_or("info");
    let filter = [&[level], modules.as_slice()].concat().join(",");
    let is_for_us = !levels.is_empty() || !modules.is_empty();
    (is_for_us && EnvFilter::try_new(&filter).is_ok()).then_some(filter)
}

/// Takes the log format from the environment, for messages before the configuration is read.
#[expect(clippy::disallowed_methods, reason = "the only module that reads the environment")]
pub(crate) fn detect_log_output() {
    if env::var("HOLDFAST_LOG_FORMAT").is_ok_and(|format| format.trim().eq_ignore_ascii_case("json")) {
        log::set_format(LogOutput::Json);
    }
}

const URL: &str = "HOLDFAST_URL";
const TOKEN: &str = "HOLDFAST_TOKEN";
const FROM_TOKEN: &str = "HOLDFAST_FROM_TOKEN";
const CA: &str = "HOLDFAST_CA";

/// Variables that every command takes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Variables {
    /// `HOLDFAST_URL`: the server.
    pub(crate) url: Option<String>,
    /// `HOLDFAST_TOKEN`: the bearer token.
    pub(crate) token: Option<String>,
    /// `HOLDFAST_FROM_TOKEN`: the bearer token for the source of a copy.
    pub(crate) source_token: Option<String>,
    /// `HOLDFAST_CA`: the default of `--ca`.
    pub(crate) ca: Option<PathBuf>,
}

/// The variables for commands that send requests.
#[expect(clippy::disallowed_methods, reason = "the only module that reads the environment")]
pub(crate) fn client_variables() -> Result<Variables, Failure> {
    let read = |name: &str| {
        let value = env::var_os(name).filter(|value| !value.is_empty());
        value.map(|value| utf8(OsStr::new(name), value)).transpose()
    };
    Ok(Variables {
        url: read(URL)?,
        token: read(TOKEN)?,
        source_token: read(FROM_TOKEN)?,
        ca: read(CA)?.map(PathBuf::from),
    })
}

/// The URL of the node that `HOLDFAST_SERVER_LISTEN` configures on this machine, as in a container.
pub(crate) fn local_url() -> Option<String> {
    url_of_listener(&variable("HOLDFAST_SERVER_LISTEN")?)
}

fn url_of_listener(listen: &str) -> Option<String> {
    let mut address: SocketAddr = listen.replace("localhost", "127.0.0.1").parse().ok()?;
    if address.ip().is_unspecified() {
        // `[::]` accepts IPv4 too, and a container without IPv6 has no `::1`.
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    Some(format!("http://{address}"))
}

/// The name or value of a variable as text. Anything else is an error: a node must not ignore a setting.
fn utf8(variable: &OsStr, text: OsString) -> Result<String, Failure> {
    text.into_string().map_err(|_| {
        let name = variable.display();
        Failure::refused(format!(
            "the environment variable {name} is not UTF-8: correct or unset it"
        ))
    })
}

/// A text of the configuration; if it begins with `$`, the value of that variable; with `file:`, the content of that file. A trailing newline is removed.
pub(crate) fn resolved(key: &str, text: &str) -> Result<String, Failure> {
    resolved_verbatim(key, text).map(without_newline)
}

/// Warnings about secrets that end with white space other than a newline. Removing it would change a secret in use.
pub(crate) fn secret_warnings(config: &Config) -> Vec<String> {
    let warning = |(key, text): (&str, String)| {
        resolved(key, &text).ok()?.ends_with(char::is_whitespace).then(|| {
            format!("{key} ends with white space, which is part of the secret: remove it, unless every copy has it")
        })
    };
    config.secrets().filter_map(warning).collect()
}

/// As [`resolved`], but with any trailing newline.
pub(crate) fn resolved_verbatim(key: &str, text: &str) -> Result<String, Failure> {
    if let Some(path) = text.strip_prefix(SECRET_FILE_PREFIX) {
        let unreadable = |error| Failure::refused(format!("{key}: {path} cannot be read: {error}"));
        let content = text_file::read_secret(Path::new(path)).map_err(unreadable)?;
        // Not verbatim: no earlier version has used the bytes that an editor adds.
        return Ok(without_newline(content));
    }
    let Some(name) = text.strip_prefix('$') else {
        return Ok(text.to_owned());
    };
    variable_verbatim(name).ok_or_else(|| {
        Failure::refused(format!(
            "{key} refers to the environment variable {name}, which is not set: set it in the node's environment"
        ))
    })
}

/// The value of a variable without a trailing newline, if it is a text and not empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    variable_verbatim(name).map(without_newline)
}

#[expect(clippy::disallowed_methods, reason = "the only module that reads the environment")]
fn variable_verbatim(name: &str) -> Option<String> {
    env::var(name)
        .ok()
        .filter(|value| !value.trim_end_matches(['\r', '\n']).is_empty())
}

/// Secrets that come from files, as in Kubernetes, often end with a newline.
fn without_newline(text: String) -> String {
    text.trim_end_matches(['\r', '\n']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_reached_on_its_address_or_on_loopback() {
        for (listen, url) in [
            ("0.0.0.0:8080", Some("http://127.0.0.1:8080")),
            ("[::]:4437", Some("http://127.0.0.1:4437")),
            ("10.0.0.1:4437", Some("http://10.0.0.1:4437")),
            ("nonsense", None),
        ] {
            assert_eq!(url_of_listener(listen).as_deref(), url);
        }
    }

    #[test]
    fn a_trailing_newline_is_not_part_of_a_secret() {
        for (text, secret) in [("a\n", "a"), ("a\r\n", "a"), ("a\nb ", "a\nb ")] {
            assert_eq!(resolved("key", text).ok().as_deref(), Some(secret));
        }
    }

    #[test]
    fn a_filter_for_other_programs_has_no_effect() {
        let table = [
            ("debug", Some("debug")),
            ("warn,node::replication=debug", Some("warn,node::replication=debug")),
            ("ursula=debug", Some("info,ursula=debug")),
            ("ursula", None),
            ("", None),
            ("node=loud", None),
        ];
        for (directives, filter) in table {
            assert_eq!(filter_of_rust_log(directives).as_deref(), filter, "{directives:?}");
        }
    }
}
