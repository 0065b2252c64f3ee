//! The text format of Prometheus (exposition format 0.0.4), and the tables that define metrics.
//!
//! Not a library's: those keep metrics in maps whose order the operating system seeds.

use std::{
    fmt::{Display, Write as _},
    time::Duration,
};

/// What a metric measures.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// Only grows, until the process ends.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts by size.
    Histogram,
}

/// A metric, and how it is sampled from `S`.
pub struct Metric<S> {
    pub kind: Kind,
    /// Ends with the unit; that of a counter with `_total`.
    pub name: &'static str,
    pub help: &'static str,
    pub samples: fn(&S) -> Samples,
}

/// A table of metrics. Each row has a kind, a name, a help text and where the value or the [`Samples`] come from.
#[macro_export]
macro_rules! metric_table {
    ($($kind:ident $name:literal $help:literal |$source:tt| $samples:expr;)*) => {
        &[$($crate::admin::exposition::Metric {
            kind: $crate::admin::exposition::Kind::$kind,
            name: $name,
            help: $help,
            samples: |$source| $crate::admin::exposition::Samples::from($samples),
        }),*]
    };
}
pub use metric_table;

/// Names and values of a sample's labels.
pub(crate) type Labels = Vec<(&'static str, String)>;

/// Samples of one metric: what follows its name, the labels, and the value. `None` if this node has no such metric.
pub struct Samples(Option<Vec<(&'static str, Labels, String)>>);

/// One value without labels.
impl<V: Display> From<V> for Samples {
    fn from(value: V) -> Self {
        Self::labelled([(Labels::new(), value)])
    }
}

impl Samples {
    /// One value for each set of labels.
    pub fn labelled<V: Display>(samples: impl IntoIterator<Item = (Labels, V)>) -> Self {
        let samples = samples.into_iter();
        Self(Some(
            samples.map(|(labels, value)| ("", labels, value.to_string())).collect(),
        ))
    }

    /// One value, if this node has such a metric.
    pub(crate) fn optional(value: Option<impl Display>) -> Self {
        value.map_or(Self(None), Self::from)
    }

    /// A histogram: how many durations there were up to each bound, in microseconds, and beyond the last one; and their sum.
    pub fn histogram(labels: Labels, bounds_us: &[u64], counts: &[u64], sum: Duration) -> Self {
        let bounds = bounds_us.iter().map(|us| (*us as f64 / 1e6).to_string());
        let (mut samples, mut total) = (Vec::new(), 0_u64);
        for (bound, count) in bounds.chain(["+Inf".to_owned()]).zip(counts) {
            total += count;
            samples.push(("_bucket", [&labels[..], &[("le", bound)]].concat(), total.to_string()));
        }
        samples.push(("_sum", labels.clone(), sum.as_secs_f64().to_string()));
        samples.push(("_count", labels, total.to_string()));
        Self(Some(samples))
    }

    /// The samples of several histograms.
    pub fn concat(parts: impl IntoIterator<Item = Self>) -> Self {
        Self(Some(parts.into_iter().flat_map(|part| part.0).flatten().collect()))
    }
}

/// Adds the metrics of a table to a page.
pub fn write<S>(page: &mut String, metrics: &[Metric<S>], source: &S) {
    for metric in metrics {
        let Some(samples) = (metric.samples)(source).0 else {
            continue;
        };
        let (name, help) = (metric.name, metric.help);
        let kind = match metric.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let _infallible = write!(page, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (suffix, labels, value) in samples {
            let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let labels: Vec<String> = labels
                .iter()
                .map(|(label, value)| format!("{label}=\"{}\"", escape(value)))
                .collect();
            let labels = match &labels[..] {
                [] => String::new(),
                labels => format!("{{{}}}", labels.join(",")),
            };
            let _infallible = writeln!(page, "{name}{suffix}{labels} {value}");
        }
    }
}

/// For tests: checks that `page`, the text of `docs/reference/metrics.md`, lists each metric of a table, and that help
/// texts are one plain line.
pub fn assert_documented<S>(metrics: &[Metric<S>], page: &str) {
    for Metric { name, help, .. } in metrics {
        let is_listed = page.contains(&format!("| `{name}`")) || page.contains(&format!("| `{name}{{"));
        assert!(
            is_listed,
            "{name} is not in the table of metrics in docs/reference/metrics.md"
        );
        assert!(!help.contains(['\n', '\\']), "{name}: help is one plain line");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRICS: &[Metric<u64>] = metric_table! {
        Counter "a_total" "How many." |count| Samples::labelled([
            (vec![("method", "GET".to_owned()), ("status", "200".to_owned())], *count),
            (vec![("method", "a\"b\\c\nd".to_owned())], 4),
        ]);
        Gauge "b_bytes" "How much." |_| 1.5;
        Gauge "absent" "Not on this node." |_| Samples::optional(None::<u64>);
        Histogram "c_seconds" "How long." |_| Samples::histogram(
            vec![("of", "x".to_owned())], &[2_500], &[3, 4], Duration::from_millis(1_500)
        );
    };

    #[test]
    fn a_page_follows_the_exposition_format() {
        let mut page = String::new();
        write(&mut page, METRICS, &3);
        assert_eq!(
            page,
            "# HELP a_total How many.\n# TYPE a_total counter\n\
             a_total{method=\"GET\",status=\"200\"} 3\n\
             a_total{method=\"a\\\"b\\\\c\\nd\"} 4\n\
             # HELP b_bytes How much.\n# TYPE b_bytes gauge\nb_bytes 1.5\n\
             # HELP c_seconds How long.\n# TYPE c_seconds histogram\n\
             c_seconds_bucket{of=\"x\",le=\"0.0025\"} 3\nc_seconds_bucket{of=\"x\",le=\"+Inf\"} 7\n\
             c_seconds_sum{of=\"x\"} 1.5\nc_seconds_count{of=\"x\"} 7\n"
        );
    }
}
