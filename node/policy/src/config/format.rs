//! Formats of settings: how a value is written in the file and in variables, and which values are permitted.

use std::{ops::RangeInclusive, time::Duration};

use toml::{Value, de::DeValue};

use super::unit::{Ambiguity, has_unit, parse_duration, parse_size, show_size, show_time};
pub(super) use TextFormat::{Secret, Text};

/// A value as it was given.
#[derive(Clone, Copy)]
pub(super) enum Input<'a> {
    /// In a variable or a flag.
    Text(&'a str),
    /// In the file.
    Toml(&'a DeValue<'a>),
}

impl<'a> Input<'a> {
    pub(super) fn text(self) -> Option<&'a str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Toml(value) => value.as_str(),
        }
    }

    /// A whole number, also in quotes, as templates like to write it.
    pub(super) fn number(self) -> Option<u64> {
        match self {
            Self::Toml(DeValue::Integer(integer)) => u64::from_str_radix(integer.as_str(), integer.radix()).ok(),
            _ => self.text()?.trim().parse().ok(),
        }
    }
}

/// Why a value is not valid for its setting. A value of the wrong type is not quoted, because it may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ValueError {
    #[error("expected a non-negative integer")]
    NotAnInteger,
    #[error("expected true or false")]
    NotABoolean,
    #[error("expected a size with a unit, such as \"32MiB\" or \"8MB\"")]
    NotASize,
    #[error("expected a duration with a unit, such as \"20s\"")]
    NotADuration,
    #[error(transparent)]
    Ambiguous(Ambiguity),
    #[error("expected a non-empty string")]
    NotAString,
    #[error("expected a list of non-empty strings")]
    NotAList,
    #[error("expected {choices}")]
    NotAChoice { choices: String },
    #[error("{value} is out of range: must be between {min} and {max}")]
    OutOfRange { value: String, min: String, max: String },
}

/// How values of type `T` are written.
pub(super) trait Format<T> {
    /// Parses a value. Bounds are checked later, when all sources are read.
    fn parse(&self, input: Input<'_>) -> Result<T, ValueError>;

    /// The value as in the file; `None` if it has none.
    fn to_toml(&self, value: &T) -> Option<Value>;

    /// What is wrong with a value out of bounds.
    fn violation(&self, _value: &T) -> Option<ValueError> {
        None
    }

    /// How a valid value is read, if something else may have been meant.
    fn caution(&self, _text: &str) -> Option<&'static str> {
        None
    }

    fn is_secret(&self) -> bool {
        false
    }

    /// Type and bounds for the documentation.
    fn describe(&self) -> String;
}

/// A whole number.
pub(super) struct Number(pub(super) RangeInclusive<u64>);

impl<T: Copy + Into<u64> + TryFrom<u64>> Format<T> for Number {
    fn parse(&self, input: Input<'_>) -> Result<T, ValueError> {
        let number = input.number().ok_or(ValueError::NotAnInteger)?;
        T::try_from(number).map_err(|_| out_of_range(number, &self.0, |number| number.to_string()))
    }

    fn to_toml(&self, value: &T) -> Option<Value> {
        Some(Value::Integer(i64::try_from((*value).into()).unwrap_or(i64::MAX)))
    }

    fn violation(&self, value: &T) -> Option<ValueError> {
        outside((*value).into(), &self.0, |number| number.to_string())
    }

    fn describe(&self) -> String {
        format!("integer, {} to {}", self.0.start(), self.0.end())
    }
}

/// `true` or `false`, also in quotes.
pub(super) struct Boolean;

impl Format<bool> for Boolean {
    fn parse(&self, input: Input<'_>) -> Result<bool, ValueError> {
        let value = match input {
            Input::Toml(DeValue::Boolean(value)) => Some(*value),
            _ => input.text().and_then(|text| text.trim().parse().ok()),
        };
        value.ok_or(ValueError::NotABoolean)
    }

    fn to_toml(&self, value: &bool) -> Option<Value> {
        Some(Value::Boolean(*value))
    }

    fn describe(&self) -> String {
        "boolean".to_owned()
    }
}

/// A number of bytes with its unit.
pub(super) struct Size(pub(super) RangeInclusive<u64>);

impl Format<u64> for Size {
    fn parse(&self, input: Input<'_>) -> Result<u64, ValueError> {
        let size = parse_size(input.text().unwrap_or_default());
        size.map_err(|cause| cause.map_or(ValueError::NotASize, ValueError::Ambiguous))
    }

    fn to_toml(&self, value: &u64) -> Option<Value> {
        Some(show_size(*value).into())
    }

    fn violation(&self, value: &u64) -> Option<ValueError> {
        outside(*value, &self.0, show_size)
    }

    fn describe(&self) -> String {
        format!("size, {} to {}", show_size(*self.0.start()), show_size(*self.0.end()))
    }
}

/// A duration with its unit.
pub(super) struct Time(pub(super) RangeInclusive<Duration>);

impl Format<Duration> for Time {
    fn parse(&self, input: Input<'_>) -> Result<Duration, ValueError> {
        let text = input.text().unwrap_or_default();
        match parse_duration(text) {
            // The bounds alone would not explain why "5M" is too long.
            Ok(time) if time > *self.0.end() && has_unit(text, "M") => {
                Err(ValueError::Ambiguous(Ambiguity::MinutesOrMonths))
            }
            time => time.map_err(|cause| cause.map_or(ValueError::NotADuration, ValueError::Ambiguous)),
        }
    }

    fn caution(&self, text: &str) -> Option<&'static str> {
        has_unit(text, "M").then_some("the unit M is read as months: write months, or min for minutes")
    }

    fn to_toml(&self, value: &Duration) -> Option<Value> {
        Some(show_time(*value).into())
    }

    fn violation(&self, value: &Duration) -> Option<ValueError> {
        outside(*value, &self.0, show_time)
    }

    fn describe(&self) -> String {
        format!(
            "duration, {} to {}",
            show_time(*self.0.start()),
            show_time(*self.0.end())
        )
    }
}

fn outside<T: Copy + PartialOrd>(
    value: T,
    bounds: &RangeInclusive<T>,
    show: impl Fn(T) -> String,
) -> Option<ValueError> {
    (!bounds.contains(&value)).then(|| out_of_range(value, bounds, show))
}

fn out_of_range<T: Copy>(value: T, bounds: &RangeInclusive<T>, show: impl Fn(T) -> String) -> ValueError {
    let [value, min, max] = [value, *bounds.start(), *bounds.end()].map(show);
    ValueError::OutOfRange { value, min, max }
}

/// A text that is not empty.
pub(super) enum TextFormat {
    Text,
    /// Printed only if it is the name of a variable.
    Secret,
}

impl Format<String> for TextFormat {
    fn parse(&self, input: Input<'_>) -> Result<String, ValueError> {
        let text = input.text().filter(|text| !text.is_empty());
        text.map(str::to_owned).ok_or(ValueError::NotAString)
    }

    fn to_toml(&self, value: &String) -> Option<Value> {
        Some(value.as_str().into())
    }

    fn is_secret(&self) -> bool {
        matches!(self, Secret)
    }

    fn describe(&self) -> String {
        "string".to_owned()
    }
}

/// Texts that are not empty; in variables, separated by commas.
pub(super) struct List;

impl Format<Vec<String>> for List {
    fn parse(&self, input: Input<'_>) -> Result<Vec<String>, ValueError> {
        let texts: Option<Vec<&str>> = match input {
            Input::Text("") => Some(Vec::new()),
            Input::Text(text) => Some(text.split(',').map(str::trim).collect()),
            Input::Toml(value) => value
                .as_array()
                .and_then(|items| items.iter().map(|item| item.get_ref().as_str()).collect()),
        };
        let texts = texts.filter(|texts| texts.iter().all(|text| !text.is_empty()));
        let texts = texts.ok_or(ValueError::NotAList)?;
        Ok(texts.into_iter().map(str::to_owned).collect())
    }

    fn to_toml(&self, value: &Vec<String>) -> Option<Value> {
        Some(value.clone().into())
    }

    fn describe(&self) -> String {
        "list".to_owned()
    }
}

/// One of a few words, in any letter case.
pub(super) struct OneOf<T: 'static>(pub(super) &'static [(&'static str, T)]);

impl<T: Copy + PartialEq> Format<T> for OneOf<T> {
    fn parse(&self, input: Input<'_>) -> Result<T, ValueError> {
        let given = input.text().map(str::trim).unwrap_or_default();
        let found = self.0.iter().find(|(word, _)| word.eq_ignore_ascii_case(given));
        found.map(|(_, value)| *value).ok_or_else(|| ValueError::NotAChoice {
            choices: self.describe(),
        })
    }

    fn to_toml(&self, value: &T) -> Option<Value> {
        let found = self.0.iter().find(|(_, known)| known == value);
        found.map(|(word, _)| (*word).into())
    }

    fn describe(&self) -> String {
        let words: Vec<_> = self.0.iter().map(|(word, _)| format!("{word:?}")).collect();
        format!("one of {}", words.join(", "))
    }
}

/// A value that need not be given.
pub(super) struct Optional<F>(pub(super) F);

impl<T, F: Format<T>> Format<Option<T>> for Optional<F> {
    fn parse(&self, input: Input<'_>) -> Result<Option<T>, ValueError> {
        self.0.parse(input).map(Some)
    }

    fn to_toml(&self, value: &Option<T>) -> Option<Value> {
        self.0.to_toml(value.as_ref()?)
    }

    fn violation(&self, value: &Option<T>) -> Option<ValueError> {
        self.0.violation(value.as_ref()?)
    }

    fn is_secret(&self) -> bool {
        self.0.is_secret()
    }

    fn caution(&self, text: &str) -> Option<&'static str> {
        self.0.caution(text)
    }

    fn describe(&self) -> String {
        self.0.describe()
    }
}
