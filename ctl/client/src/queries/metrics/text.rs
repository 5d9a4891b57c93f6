//! Metrics as data, and in Prometheus' text format (version 0.0.4).

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MetricKind {
    /// It goes up and down.
    Gauge,
    /// It only grows, or restarts from zero.
    Counter,
}

/// All samples of one name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MetricFamily {
    /// The metric's name.
    pub name: String,
    /// What it measures.
    pub help: String,
    /// Its type.
    #[serde(rename = "type")]
    pub kind: MetricKind,
    /// Its samples.
    pub samples: Vec<Sample>,
}

/// One value of a metric.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Sample {
    /// The labels, by name.
    pub labels: BTreeMap<String, String>,
    /// The value.
    pub value: f64,
}

/// A builder of [`Metrics`].
#[derive(Debug, Default)]
pub struct Page(Vec<MetricFamily>);

impl Page {
    /// Begins a family, to which [`add`](Self::add) adds. One without samples is left out.
    pub fn begin(&mut self, kind: MetricKind, name: &'static str, help: &'static str) {
        self.0.push(MetricFamily {
            name: name.into(),
            help: help.into(),
            kind,
            samples: Vec::new(),
        });
    }

    /// Adds a sample to the newest family.
    pub fn add(&mut self, labels: &[(&str, &str)], value: f64) {
        let labels = labels.iter();
        let labels = labels.map(|(name, value)| (name.to_string(), (*value).into()));
        if let Some(family) = self.0.last_mut() {
            family.samples.push(Sample {
                labels: labels.collect(),
                value,
            });
        }
    }

    /// The names of all families, also of those without samples.
    #[cfg(test)]
    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|family| family.name.clone()).collect()
    }

    /// The families that have samples.
    pub fn finish(mut self) -> Metrics {
        self.0.retain(|family| !family.samples.is_empty());
        Metrics { metrics: self.0 }
    }
}

/// All metrics of a cluster. `Display` writes Prometheus' text format.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Metrics {
    /// The families that have samples.
    pub metrics: Vec<MetricFamily>,
}

/// A label's value between quotes.
fn quoted(value: &str) -> String {
    let value = value.replace('\\', r"\\").replace('"', "\\\"");
    format!("\"{}\"", value.replace('\n', r"\n"))
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for family in &self.metrics {
            let name = &family.name;
            let kind = match family.kind {
                MetricKind::Gauge => "gauge",
                MetricKind::Counter => "counter",
            };
            writeln!(f, "# HELP {name} {}\n# TYPE {name} {kind}", family.help)?;
            for sample in &family.samples {
                let labels = sample
                    .labels
                    .iter()
                    .map(|(label, value)| format!("{label}={}", quoted(value)));
                let labels: Vec<_> = labels.collect();
                match labels.is_empty() {
                    true => writeln!(f, "{name} {}", sample.value)?,
                    false => writeln!(f, "{name}{{{}}} {}", labels.join(","), sample.value)?,
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_as_prometheus_reads_it() {
        let mut page = Page::default();
        page.begin(MetricKind::Gauge, "up", "Whether it is up.");
        page.add(&[], 1.0);
        page.begin(MetricKind::Gauge, "nothing", "It is left out.");
        page.begin(MetricKind::Counter, "work_seconds_total", "Work done.");
        page.add(&[("board", "al\"p\\ha\n"), ("guest", "web")], 1.5);
        page.add(&[("board", "beta")], 9_007_199_254_740_991.0);
        assert_eq!(
            page.finish().to_string(),
            "# HELP up Whether it is up.\n# TYPE up gauge\nup 1\n\
             # HELP work_seconds_total Work done.\n# TYPE work_seconds_total counter\n\
             work_seconds_total{board=\"al\\\"p\\\\ha\\n\",guest=\"web\"} 1.5\n\
             work_seconds_total{board=\"beta\"} 9007199254740991\n"
        );
    }
}
