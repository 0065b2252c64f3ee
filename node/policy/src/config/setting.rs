//! A row in the table of settings, whatever the type of its value.

use toml::Value;

use super::{
    Config,
    format::{Format, Input, ValueError},
};

pub(super) const VARIABLE_PREFIX: &str = "HOLDFAST_";

/// How far the nodes of a cluster must agree on a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Each node has its own value.
    Local,
    /// Nodes should agree, but different values are safe, so it can be changed by a rolling restart.
    Rolling,
    /// Nodes must agree.
    Same,
    /// A duration: nodes must agree on whether it is zero. Otherwise as [`Class::Rolling`].
    SameSwitch,
    /// It selects the object store, on which nodes must agree. That is verified by its content, since a store can have
    /// many names.
    SameStore,
}

impl Class {
    /// As in the documentation.
    #[cfg(test)]
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Rolling => "rolling",
            Self::Same | Self::SameSwitch | Self::SameStore => "must agree",
        }
    }
}

pub(super) struct Setting {
    /// `section.name`, as in the file.
    pub(super) key: &'static str,
    pub(super) class: Class,
    /// The lines of its documentation.
    #[cfg(test)]
    pub(super) doc: &'static [&'static str],
    pub(super) field: &'static dyn AnyField,
}

impl Setting {
    /// The section and the name in it. `version` is in no section.
    pub(super) fn section(&self) -> (&'static str, &'static str) {
        self.key.split_once('.').unwrap_or(("", self.key))
    }

    /// The environment variable: `HOLDFAST_HTTP_MAX_BODY` for `http.max_body`.
    pub(super) fn variable(&self) -> String {
        format!("{VARIABLE_PREFIX}{}", self.key.replace('.', "_").to_ascii_uppercase())
    }
}

/// A secret that begins with this is the content of the file whose path follows.
pub const SECRET_FILE_PREFIX: &str = "file:";

/// A field of the configuration with its format.
pub(super) struct Field<T: 'static, F> {
    /// `None` if the configuration lacks the section.
    pub(super) get: fn(&Config) -> Option<&T>,
    pub(super) get_mut: fn(&mut Config) -> &mut T,
    pub(super) format: F,
}

/// A [`Field`] of any type.
pub(super) trait AnyField {
    /// Parses a value and stores it.
    fn set(&self, config: &mut Config, input: Input<'_>) -> Result<(), ValueError>;

    /// The value as in the file; `None` if it has none.
    fn to_toml(&self, config: &Config) -> Option<Value>;

    /// What is wrong with the value if it is out of bounds.
    fn violation(&self, config: &Config) -> Option<ValueError>;

    /// How a valid value is read, if something else may have been meant.
    fn caution(&self, text: &str) -> Option<&'static str>;

    /// Whether its value is a secret.
    fn is_secret(&self) -> bool;

    /// Whether the configuration holds a secret itself, and not the name of a variable with it.
    fn is_plain_secret(&self, config: &Config) -> bool;

    /// Type and bounds for the documentation.
    #[cfg(test)]
    fn describe(&self) -> String;
}

impl<T, F: Format<T>> AnyField for Field<T, F> {
    fn set(&self, config: &mut Config, input: Input<'_>) -> Result<(), ValueError> {
        *(self.get_mut)(config) = self.format.parse(input)?;
        Ok(())
    }

    fn to_toml(&self, config: &Config) -> Option<Value> {
        self.format.to_toml((self.get)(config)?)
    }

    fn violation(&self, config: &Config) -> Option<ValueError> {
        self.format.violation((self.get)(config)?)
    }

    fn caution(&self, text: &str) -> Option<&'static str> {
        self.format.caution(text)
    }

    fn is_secret(&self) -> bool {
        self.format.is_secret()
    }

    fn is_plain_secret(&self, config: &Config) -> bool {
        let value = self.to_toml(config).filter(|_| self.format.is_secret());
        value.is_some_and(|value| {
            value
                .as_str()
                .is_some_and(|secret| !secret.starts_with('$') && !secret.starts_with(SECRET_FILE_PREFIX))
        })
    }

    #[cfg(test)]
    fn describe(&self) -> String {
        self.format.describe()
    }
}

/// A section of the configuration, which may be optional.
pub(super) trait Section<S> {
    fn get(&self) -> Option<&S>;
    fn get_mut(&mut self) -> &mut S;
}

impl<S> Section<S> for S {
    fn get(&self) -> Option<&S> {
        Some(self)
    }

    fn get_mut(&mut self) -> &mut S {
        self
    }
}

impl<S: Default> Section<S> for Option<S> {
    fn get(&self) -> Option<&S> {
        self.as_ref()
    }

    fn get_mut(&mut self) -> &mut S {
        self.get_or_insert_default()
    }
}
