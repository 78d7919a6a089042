//! Writes metrics in the text format of Prometheus.

use crate::telemetry::timings::Histogram;
use crate::text::printable;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt::{self, Debug, Formatter, Result};

/// Each method adds one metric. A metric with labels may have no value now.
pub struct Writer<'a>(DescriptorEncoder<'a>);

/// What `write` adds, as text.
pub fn text(write: impl Fn(&mut Writer) -> Result + Send + Sync + 'static) -> String {
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(MetricSource(write)));
    if let Err(error) = prometheus_text::encode(&mut text, &registry) {
        tracing::error!("cannot encode the metrics: {error}");
    }
    text
}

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
    /// The name in the text ends in `_info`.
    pub fn info(&mut self, name: &str, help: &str, labels: &[(&str, &str)]) -> Result {
        self.0.encode_descriptor(name, help, None, MetricType::Info)?.encode_info(&labels)
    }

    pub fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
    }

    /// A gauge without a value, if it is not known here.
    pub fn gauge_if_known(&mut self, name: &str, help: &str, value: Option<u64>) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        value.map_or(Ok(()), |value| metric.encode_gauge(&value))
    }

    /// One value for each value of a label.
    pub fn gauges(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl ToString, u64)>,
    ) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        values
            .into_iter()
            .try_for_each(|(of, value)| metric.encode_family(&[(label, of.to_string())])?.encode_gauge(&value))
    }

    /// A gauge that is 1 while there is a reason, and has no value otherwise.
    pub fn fault(&mut self, name: &str, help: &str, reason: Option<String>) -> Result {
        // The encoder does not escape labels.
        let series = reason.map(|why| (printable(why.as_bytes()).replace(['"', '\\'], "'"), 1));
        self.gauges(name, help, "reason", series)
    }

    /// The name in the text ends in `_total`.
    pub fn counter(&mut self, name: &str, help: &str, value: f64) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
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
        let mut add =
            |(of, value)| metric.encode_family(&[(label, of)])?.encode_counter::<NoLabelSet, _, u64>(&value, None);
        values.into_iter().try_for_each(&mut add)
    }

    pub fn histogram(&mut self, name: &str, help: &str, value: &Histogram) -> Result {
        put(&mut self.0.encode_descriptor(name, help, None, MetricType::Histogram)?, value)
    }

    pub fn histograms(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl ToString, Histogram)>,
    ) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        values
            .into_iter()
            .try_for_each(|(of, value)| put(&mut metric.encode_family(&[(label, of.to_string())])?, &value))
    }
}

fn put(metric: &mut MetricEncoder, Histogram { buckets, count, seconds }: &Histogram) -> Result {
    metric.encode_histogram::<NoLabelSet>(*seconds, *count, buckets, None)
}
