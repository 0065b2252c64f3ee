//! The contents of a configuration file.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use toml::{Table, Value};

/// Settings by dotted key, such as `http.max_body`. `Display` renders them as TOML.
#[derive(Clone, Debug, Default)]
pub struct Settings(BTreeMap<String, Value>);

impl Settings {
    /// Adds or replaces a setting.
    ///
    /// # Panics
    /// If TOML cannot represent the value.
    pub fn set(&mut self, key: &str, value: impl Serialize) -> &mut Self {
        let value = Value::try_from(value).unwrap_or_else(|error| panic!("{key}: {error}"));
        self.insert(key.to_owned(), value);
        self
    }

    /// Adds or replaces the settings of a TOML document.
    ///
    /// # Panics
    /// If the document is invalid.
    pub fn merge(&mut self, document: &str) -> &mut Self {
        let table: Table = document.parse().unwrap_or_else(|error| panic!("{error}"));
        for (key, value) in table {
            self.insert(key, value);
        }
        self
    }

    /// Removes the settings whose keys begin with `prefix`: one setting, or a section such as `cluster.`.
    pub fn unset(&mut self, prefix: &str) -> &mut Self {
        self.0.retain(|key, _| !key.starts_with(prefix));
        self
    }

    /// The value of a setting, if it is a string.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.as_str()
    }

    fn insert(&mut self, key: String, value: Value) {
        match value {
            Value::Table(table) => {
                for (inner, value) in table {
                    self.insert(format!("{key}.{inner}"), value);
                }
            }
            value => {
                self.0.insert(key, value);
            }
        }
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|(key, value)| writeln!(f, "{key} = {value}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_and_dotted_keys_are_merged() {
        let mut settings = Settings::default();
        settings.set("cluster.name", "a").set("cluster.routes", ["x:1"]);
        settings.merge("[cluster]\nname = 'b'\n[http]\nmax_body = '1MiB'");
        settings.set("version", 1_u64).unset("http.");
        let expected = "cluster.name = \"b\"\ncluster.routes = [\"x:1\"]\nversion = 1\n";
        assert_eq!(settings.to_string(), expected);
    }
}
