//! Scope templates, such as `users/{sub}/`.
//!
//! A template is split into path segments before any value is inserted, and the result is never parsed again, so a value cannot act as
//! syntax. A placeholder's segment is always complete and has no second placeholder, so different values give disjoint scopes.

use node_model::stream::StreamName;
use serde_json::Value;

use super::{
    claims::Claims,
    rules_error::TemplateError,
    scope::{EXACT, Misspelling, PARTIAL, SUBSCRIPTIONS, Scope},
};

/// A path segment: literal text, and optionally a claim with the text after it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Segment {
    before: String,
    claim: Option<String>,
    after: String,
}

/// A scope with placeholders for claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Template {
    pub(super) text: String,
    exact: bool,
    /// The bucket, then the segments of the name. In a prefix, the last one is incomplete, and empty after a trailing slash.
    segments: Vec<Segment>,
}

/// Why a template grants nothing to a token.
#[derive(Debug, thiserror::Error)]
#[error("the rule for {template:?} does not apply: the claim {claim} {defect}")]
pub(super) struct UnusableClaim {
    template: String,
    claim: String,
    defect: ClaimDefect,
}

#[derive(Debug, thiserror::Error)]
enum ClaimDefect {
    #[error("is missing")]
    Missing,
    #[error("is not a string")]
    NotAString,
    #[error("is not a valid path segment")]
    NotASegment,
    #[error("names a reserved bucket")]
    ReservedBucket,
}

/// The bucket of streams whose path has one segment.
const DEFAULT_BUCKET: &str = "_default";

impl Template {
    /// Like [`Scope::parse`], it gives two templates for a text that ends in a whole segment.
    pub(super) fn parse(text: &str) -> Result<Vec<Self>, TemplateError> {
        let template = |path: &str, exact| Self::of_path(text, path, exact);
        if let Some(path) = text.strip_prefix(EXACT) {
            return Ok(vec![template(path, true)?]);
        }
        let segments = split(text)?;
        let ends_in_claim = segments.last().is_some_and(|last| last.claim.is_some());
        match text.strip_suffix(PARTIAL) {
            Some(prefix) if ends_in_claim => Err(TemplateError::OpenPrefix(prefix.to_owned())),
            Some(prefix) => Ok(vec![template(prefix, false)?]),
            None if segments.len() == 1 || text.ends_with('/') => Ok(vec![template(text, false)?]),
            None => Ok(vec![template(text, true)?, template(&format!("{text}/"), false)?]),
        }
    }

    /// One stream, or all whose names begin with `path`. `text` is how the rule has it.
    fn of_path(text: &str, path: &str, exact: bool) -> Result<Self, TemplateError> {
        let mut segments = split(path)?;

        let mut sample: Vec<String> = segments.iter().map(|segment| segment.with("x")).collect();
        // Subscription ids are checked like the names in a bucket.
        if segments[0] == Segment::literal(SUBSCRIPTIONS) && !(exact && segments.len() == 1) {
            "x".clone_into(&mut sample[0]);
        }
        let sample = sample.join("/");
        if let Some(misspelling) = Misspelling::of_template(text) {
            return Err(TemplateError::Misspelled(misspelling));
        }
        let completed = match (exact, segments.len()) {
            (true, _) => sample,
            (false, 1) => format!("{sample}/x"),
            (false, _) => format!("{sample}x"),
        };
        StreamName::flat(&completed).map_err(TemplateError::Name)?;

        match (exact, segments.as_slice()) {
            (true, [_]) => segments.insert(0, Segment::literal(DEFAULT_BUCKET)),
            (false, [_]) => segments.push(Segment::default()),
            _ => {}
        }
        debug_assert!(
            exact || segments.last().is_some_and(|last| last.claim.is_none()),
            "a prefix that ends in a claim would cover longer values"
        );
        let text = text.to_owned();
        Ok(Self { text, exact, segments })
    }

    /// The bucket of its scopes; empty if that depends on a claim.
    pub(super) fn bucket(&self) -> &str {
        match &self.segments[0] {
            Segment { claim: Some(_), .. } => "",
            literal => &literal.before,
        }
    }

    /// The scope for a token.
    ///
    /// # Errors
    /// If a claim is missing or cannot be a path segment. The template then grants nothing.
    pub(super) fn expand(&self, claims: &Claims) -> Result<Scope, UnusableClaim> {
        let mut segments = Vec::with_capacity(self.segments.len());
        for (position, segment) in self.segments.iter().enumerate() {
            let Some(claim) = &segment.claim else {
                segments.push(segment.before.clone());
                continue;
            };
            let unusable = |defect| UnusableClaim {
                template: self.text.clone(),
                claim: claim.clone(),
                defect,
            };
            let value = match claims.get(claim) {
                Some(Value::String(value)) => value,
                Some(_) => return Err(unusable(ClaimDefect::NotAString)),
                None => return Err(unusable(ClaimDefect::Missing)),
            };
            if value.contains('/') || StreamName::flat(&format!("x/{value}")).is_err() {
                return Err(unusable(ClaimDefect::NotASegment));
            }
            let text = segment.with(value);
            if position == 0 && (text == DEFAULT_BUCKET || StreamName::flat(&format!("{text}/x")).is_err()) {
                return Err(unusable(ClaimDefect::ReservedBucket));
            }
            segments.push(text);
        }
        Ok(Scope {
            bucket: segments.remove(0),
            prefix: segments.join("/"),
            exact: self.exact,
        })
    }

    /// Whether two different placeholders compete for the same names, as in `=inbox/{sub}` and `=inbox/{sub}-sent`.
    pub(super) fn collides_with(&self, other: &Self) -> bool {
        let (ours, theirs) = (self.complete_segments(), other.complete_segments());
        let depths_overlap = match (self.exact, other.exact) {
            (true, true) => ours.len() == theirs.len(),
            (true, false) => ours.len() > theirs.len(),
            (false, true) => ours.len() < theirs.len(),
            (false, false) => true,
        };
        let pairs = || ours.iter().zip(theirs);
        depths_overlap
            && pairs().all(|(a, b)| a.may_equal(b))
            && pairs().any(|(a, b)| a.claim.is_some() && b.claim.is_some() && a != b)
    }

    fn complete_segments(&self) -> &[Segment] {
        &self.segments[..self.segments.len() - usize::from(!self.exact)]
    }
}

impl Segment {
    fn literal(text: &str) -> Self {
        Self {
            before: text.to_owned(),
            ..Self::default()
        }
    }

    fn with(&self, value: &str) -> String {
        match self.claim {
            Some(_) => format!("{}{value}{}", self.before, self.after),
            None => self.before.clone(),
        }
    }

    fn may_equal(&self, other: &Self) -> bool {
        match (&self.claim, &other.claim) {
            (None, None) => self.before == other.before,
            (None, Some(_)) => other.may_equal(self),
            (Some(_), None) => other.before.starts_with(&self.before) && other.before.ends_with(&self.after),
            (Some(_), Some(_)) => {
                (self.before.starts_with(&other.before) || other.before.starts_with(&self.before))
                    && (self.after.ends_with(&other.after) || other.after.ends_with(&self.after))
            }
        }
    }
}

/// Splits at slashes outside placeholders: a claim name can be a URL.
fn split(path: &str) -> Result<Vec<Segment>, TemplateError> {
    let mut segments = Vec::new();
    let mut segment = Segment::default();
    let mut rest = path;
    while let Some(next) = rest.chars().next() {
        rest = &rest[next.len_utf8()..];
        match next {
            '/' => segments.push(std::mem::take(&mut segment)),
            '{' if segment.claim.is_some() => {
                return Err(TemplateError::Ambiguous);
            }
            '{' => {
                let (claim, after) = rest.split_once('}').ok_or(TemplateError::Placeholder)?;
                let is_name = !claim.is_empty() && !claim.contains(|c: char| c == '{' || c.is_whitespace());
                if !is_name || segment.before.ends_with('$') {
                    return Err(TemplateError::Placeholder);
                }
                segment.claim = Some(claim.to_owned());
                rest = after;
            }
            '}' => return Err(TemplateError::Placeholder),
            _ if segment.claim.is_some() => segment.after.push(next),
            _ => segment.before.push(next),
        }
    }
    segments.push(segment);
    Ok(segments)
}
