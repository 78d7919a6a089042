//! Writes metrics in the text format of Prometheus.

use crate::label;
use keelfs_base::telemetry::timings::Histogram;
use keelfs_base::text::printable;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt::{self, Debug, Formatter, Result};

/// Each method adds one metric. A metric without any value is still declared in the text.
pub struct Writer<'a>(DescriptorEncoder<'a>);

pub fn text(write: impl Fn(&mut Writer) -> Result + Send + Sync + 'static) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(MetricSource(write)));
    let mut text = String::new();
    if let Err(error) = prometheus_text::encode(&mut text, &registry) {
        tracing::error!("cannot encode the metrics: {error}");
    }
    text
}

/// The crate `prometheus_client` encodes only the collectors of a registry.
struct MetricSource<W>(W);

impl<W> Debug for MetricSource<W> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str("MetricSource")
    }
}

impl<W: Fn(&mut Writer) -> Result + Send + Sync + 'static> Collector for MetricSource<W> {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        (self.0)(&mut Writer(encoder))
    }
}

impl Writer<'_> {
    /// A metric that carries only labels. `_info` is appended to its name.
    pub fn info(&mut self, name: &str, help: &str, labels: &[(&str, &str)]) -> Result {
        self.0.encode_descriptor(name, help, None, MetricType::Info)?.encode_info(&labels)
    }

    pub fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
    }

    pub(crate) fn gauge_if_known(&mut self, name: &str, help: &str, value: Option<u64>) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        if let Some(value) = value {
            metric.encode_gauge(&value)?;
        }
        Ok(())
    }

    pub fn gauges(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl ToString, u64)>,
    ) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (label_value, value) in values {
            metric.encode_family(&[(label, label_value.to_string())])?.encode_gauge(&value)?;
        }
        Ok(())
    }

    /// With a `reason`, the gauge is 1. Without one, it has no value.
    pub fn fault(&mut self, name: &str, help: &str, reason: Option<String>) -> Result {
        // The encoder would escape quotes and backslashes, but `keelfs status` shows the label without undoing escapes.
        let series = reason.map(|why| (printable(why.as_bytes()).replace(['"', '\\'], "'"), 1));
        self.gauges(name, help, label::REASON, series)
    }

    /// `_total` is appended to the name.
    pub fn counter(&mut self, name: &str, help: &str, value: f64) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        // No metric here has an exemplar.
        metric.encode_counter::<NoLabelSet, _, u64>(&value, None)
    }

    pub fn counters(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (&'static str, u64)>,
    ) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (label_value, value) in values {
            metric.encode_family(&[(label, label_value)])?.encode_counter::<NoLabelSet, _, u64>(&value, None)?;
        }
        Ok(())
    }

    pub fn histogram(&mut self, name: &str, help: &str, value: &Histogram) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        encode_histogram(&mut metric, value)
    }

    pub fn histograms(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl ToString, Histogram)>,
    ) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (label_value, histogram) in values {
            encode_histogram(&mut metric.encode_family(&[(label, label_value.to_string())])?, &histogram)?;
        }
        Ok(())
    }
}

fn encode_histogram(metric: &mut MetricEncoder, Histogram { buckets, count, seconds }: &Histogram) -> Result {
    metric.encode_histogram::<NoLabelSet>(*seconds, *count, buckets, None)
}
