//! A configuration in the making: reads the file, the variables and the flags, each over the one before.
//!
//! It collects all errors instead of stopping at the first, so that a file can be corrected at once.

use std::{collections::BTreeMap, ops::Range};

use toml::de::{DeTable, DeValue};

use super::{
    Config, Overrides, addresses,
    format::Input,
    problem::{ConfigProblem, Location},
    setting::{Setting, VARIABLE_PREFIX},
    settings::SETTINGS,
    suggest::suggestion,
    ursula::{self, Peer},
    validate,
};

#[derive(Default)]
pub(super) struct Draft {
    pub(super) config: Config,
    pub(super) problems: Vec<ConfigProblem>,
    /// What works, but should be written differently.
    pub(super) warnings: Vec<ConfigProblem>,
    /// Where each setting was given; the others have their defaults.
    pub(super) locations: BTreeMap<&'static str, Location>,
    /// The name by which the file gives each setting: its own, or Ursula's.
    names: BTreeMap<&'static str, String>,
    /// Whether the file has a setting by Ursula's name.
    pub(super) is_of_ursula: bool,
    /// The nodes that a file of Ursula lists.
    pub(super) peers: Option<(Location, Vec<Peer>)>,
}

impl Draft {
    pub(super) fn read_file(&mut self, text: &str) {
        // Some editors begin a file with a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        let locate = |span: Range<usize>| Location::Line(1 + text[..span.start.min(text.len())].matches('\n').count());
        let (document, errors) = DeTable::parse_recoverable(text);
        let document = document.get_ref();
        for error in &errors {
            let location = error.span().map_or(Location::Nowhere, locate);
            let line = match location {
                Location::Line(line) => text.lines().nth(line - 1).unwrap_or_default(),
                _ => "",
            };
            // As copied from a web page.
            let hint = if line.contains('\u{a0}') {
                ". The line contains a no-break space (U+00A0): replace it with a regular space"
            } else {
                ""
            };
            self.error(location, "", format!("invalid TOML: {}{hint}", error.message()));
        }
        if !errors.is_empty() {
            // The rest of the document is a guess, which is good enough for the format of the error message only.
            let format = document.get("log").and_then(|log| log.get_ref().get("format"));
            if let (Some(format), Some(setting)) = (format, find("log.format")) {
                let _ = setting.field.set(&mut self.config, Input::Toml(format.get_ref()));
            }
            return;
        }
        if document.is_empty() {
            let message =
                "the file has no settings. Unless environment variables configure a cluster, the node runs standalone";
            self.warn(Location::Nowhere, "", message);
        } else if !document.contains_key("version") {
            let message = "not set, assuming 1: add `version = 1` at the top of the file";
            self.warn(Location::Nowhere, "version", message);
        }
        self.read_table("", document, &locate);
    }

    fn read_table(&mut self, section: &str, table: &DeTable<'_>, locate: &dyn Fn(Range<usize>) -> Location) {
        for (name, value) in table {
            let (location, name) = (locate(name.span()), name.get_ref());
            let key = if section.is_empty() {
                name.to_string()
            } else {
                format!("{section}.{name}")
            };
            let is_section = SETTINGS.iter().any(|setting| setting.section().0 == key);
            match value.get_ref() {
                DeValue::Table(table) if is_section || ursula::has_section(&key) => {
                    if key == "cluster" {
                        // An empty section is refused for what it lacks, not ignored.
                        self.config.cluster.get_or_insert_default();
                    }
                    self.read_table(&key, table, locate);
                }
                _ if is_section => self.error(
                    location,
                    &key,
                    format!("expected a section: write [{key}] on a separate line"),
                ),
                value if find(&key).is_some() => self.set(location, &key, &key, Input::Toml(value)),
                value => match ursula::find(&key) {
                    Some((name, meaning)) => self.translate(location, &key, name, meaning, value),
                    None if section.is_empty() && value.is_table() => {
                        let sections = |setting: &Setting| setting.section().0.to_owned();
                        let hint = suggestion(&key, sections, |near| format!("[{near}]"));
                        self.error(location, &key, format!("unknown section{hint}"));
                    }
                    None => self.set(location, &key, &key, Input::Toml(value)),
                },
            }
        }
    }

    pub(super) fn read_variables(&mut self, variables: impl IntoIterator<Item = (String, String)>) {
        for (name, value) in variables {
            let Some(key) = name.strip_prefix(VARIABLE_PREFIX).map(str::to_ascii_lowercase) else {
                if let Some(setting) = ursula::variable(&name) {
                    let message = format!("Ursula variable is ignored: set {}", setting.variable());
                    self.warn(Location::Variable(name), "", message);
                }
                continue;
            };
            if let Some(setting) = SETTINGS.iter().find(|setting| setting.variable() == name) {
                self.set(Location::Variable(name), setting.key, setting.key, Input::Text(&value));
            } else if !is_service_link(&name, &value) {
                let variables = |setting: &Setting| setting.key.replace('.', "_");
                let hint = suggestion(&key, variables, |near| {
                    format!("{VARIABLE_PREFIX}{}", near.to_ascii_uppercase())
                });
                self.error(
                    Location::Variable(name),
                    "",
                    format!("unknown environment variable{hint}"),
                );
            }
        }
    }

    pub(super) fn read_flags(&mut self, overrides: &Overrides) {
        for (flag, value) in &overrides.0 {
            let key = Overrides::key(flag);
            self.set(Location::Flag(flag), &key, &key, Input::Text(value));
        }
    }

    /// Sets the setting `key`, which is given by `name`: its own name, or Ursula's.
    pub(super) fn set(&mut self, location: Location, name: &str, key: &str, input: Input<'_>) {
        let Some(setting) = find(key) else {
            let hint = suggestion(key, |setting| setting.key.to_owned(), str::to_owned);
            return self.error(location, name, format!("unknown setting{hint}"));
        };
        let word = input
            .text()
            .and_then(|word| Some((word, ursula::word(setting.key, word)?)));
        let input = word.map_or(input, |(theirs, own)| {
            self.warn(
                location.clone(),
                name,
                format!("translated the Ursula value {theirs:?}: replace it with {own:?}"),
            );
            Input::Text(own)
        });
        self.locations.insert(setting.key, location.clone());
        // The file can give a setting twice only by two names.
        let is_in_file = matches!(location, Location::Line(_));
        let other = self.names.get(setting.key).filter(|_| is_in_file).cloned();
        let before = setting.field.to_toml(&self.config);
        if let Err(error) = setting.field.set(&mut self.config, input) {
            return self.error(location, name, error.to_string());
        }
        let caution = input.text().and_then(|text| match (setting.key, text.trim()) {
            // A month is a likely period here, and a minute discards the history. Two months are out of range.
            ("cold.backup_retention", "1m") => Some("1m is read as 1 minute: write 1min, or 30d for a month"),
            _ => setting.field.caution(text),
        });
        if let Some(caution) = caution {
            self.warn(location.clone(), name, caution);
        }
        if let Some(other) = other
            && before != setting.field.to_toml(&self.config)
        {
            let message = format!("conflicts with {other}, another name for the same setting: remove one of them");
            return self.error(location, name, message);
        }
        if is_in_file {
            self.names.insert(setting.key, name.to_owned());
        }
    }

    /// Whether the file gives the setting by Ursula's name.
    pub(super) fn is_translated(&self, key: &str) -> bool {
        self.names.get(key).is_some_and(|name| name != key)
    }

    /// Checks bounds, rules between settings, and secrets.
    pub(super) fn validate(&mut self) {
        let mut violations = validate::violations(&self.config);
        for setting in SETTINGS {
            if setting.field.is_plain_secret(&self.config) {
                let message = "the secret is in plain text: refer to an environment variable as \"$NAME\", or to a file as \"file:PATH\"";
                match self.locations.get(setting.key).cloned() {
                    // The setting's own variable is as good as another.
                    Some(Location::Variable(_)) => {}
                    // Ursula permits it.
                    Some(location) if self.is_translated(setting.key) => self.warn(location, setting.key, message),
                    _ => violations.push((setting.key, message.to_owned())),
                }
            }
        }
        for (key, message) in addresses::warnings(&self.config) {
            let location = self.locations.get(key).cloned().unwrap_or(Location::Nowhere);
            self.warn(location, key, message);
        }
        let unread: Vec<String> = self.problems.iter().map(|problem| problem.key.clone()).collect();
        for (key, message) in violations {
            // A setting that could not be read has its error already.
            if unread.iter().all(|unread| unread != key) {
                let location = self.locations.get(key).cloned().unwrap_or(Location::Nowhere);
                self.error(location, key, message);
            }
        }
    }

    pub(super) fn warn(&mut self, location: Location, key: &str, message: impl Into<String>) {
        self.warnings.push(ConfigProblem::new(location, key, message));
    }

    pub(super) fn error(&mut self, location: Location, key: &str, message: impl Into<String>) {
        self.problems.push(ConfigProblem::new(location, key, message));
    }
}

fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

/// Whether Kubernetes sets this variable for a service with the name `holdfast`: `HOLDFAST_SERVICE_HOST`,
/// `HOLDFAST_PORT=tcp://…`, `HOLDFAST_PEERS_PORT_4437_TCP_ADDR`. A node must start with them.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_url = value.starts_with("tcp://") || value.starts_with("udp://");
    let has_port_number = name
        .split("_PORT_")
        .skip(1)
        .any(|after| after.starts_with(|c: char| c.is_ascii_digit()));
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.ends_with("_PORT") && is_url)
        || has_port_number
}
