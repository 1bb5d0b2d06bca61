//! Prometheus' text and protobuf formats. Only the protobuf format has native histograms.
//!
//! *Source*: the field numbers are those of the package `io.prometheus.client`.

use std::collections::BTreeMap;

use prometheus::TextEncoder;
use prometheus::proto::{self, MetricType};
use prost::Message;

use crate::family::MetricFamily;
use crate::histogram::{NativeBuckets, SCHEMA, ZERO_THRESHOLD};

/// Encodes families in version 0.0.4 of Prometheus' text format.
pub fn encode(families: &[MetricFamily]) -> String {
    let mut page = String::new();
    for family in families.iter().map(|family| &family.classic) {
        if family.get_metric().is_empty() {
            // The encoder rejects a family without series, but past releases listed them.
            let (name, help) = (family.name(), family.help());
            let metric_type = format!("{:?}", family.get_field_type()).to_lowercase();
            page += &format!("# HELP {name} {help}\n# TYPE {name} {metric_type}\n");
        } else {
            let encoded = TextEncoder.encode_utf8(std::slice::from_ref(family), &mut page);
            encoded.expect("the family has a name and a series");
        }
    }
    page
}

/// Encodes families as a sequence of length-delimited protobuf messages.
pub fn encode_protobuf(families: &[MetricFamily]) -> Vec<u8> {
    let mut page = Vec::new();
    for MetricFamily { classic, native } in families.iter().filter(|it| !it.native.is_empty()) {
        let metric_type = classic.get_field_type();
        let series = classic.get_metric().iter().zip(native);
        let message = FamilyMessage {
            name: classic.name().to_owned(),
            help: classic.help().to_owned(),
            metric_type: metric_type as i32,
            series: series.map(|(it, native)| convert_series(metric_type, it, native)).collect(),
        };
        page.extend(message.encode_length_delimited_to_vec());
    }
    page
}

fn convert_series(
    metric_type: MetricType,
    series: &proto::Metric,
    native: &NativeBuckets,
) -> SeriesMessage {
    let labels = series.get_label().iter();
    let labels = labels.map(|it| LabelMessage { name: it.name().into(), value: it.value().into() });
    let mut message = SeriesMessage { labels: labels.collect(), ..SeriesMessage::default() };
    let number = |value| Some(NumberMessage { value });
    match metric_type {
        MetricType::COUNTER => message.counter = number(series.get_counter().get_value()),
        MetricType::GAUGE => message.gauge = number(series.get_gauge().get_value()),
        _ => message.histogram = Some(convert_histogram(series.get_histogram(), native)),
    }
    message
}

fn convert_histogram(classic: &proto::Histogram, native: &NativeBuckets) -> HistogramMessage {
    let bucket = |it: &proto::Bucket| BucketMessage {
        count: it.cumulative_count(),
        bound: it.upper_bound(),
    };
    let (negative_spans, negative_deltas) = compress_buckets(&native.negative);
    let (positive_spans, positive_deltas) = compress_buckets(&native.positive);
    HistogramMessage {
        count: classic.get_sample_count(),
        sum: classic.get_sample_sum(),
        buckets: classic.get_bucket().iter().map(bucket).collect(),
        schema: SCHEMA,
        zero_threshold: ZERO_THRESHOLD,
        zero_count: native.zero,
        negative_spans,
        negative_deltas,
        positive_spans,
        positive_deltas,
    }
}

/// Returns the runs of adjacent buckets, and the difference of each count to the previous count.
fn compress_buckets(buckets: &BTreeMap<i32, i64>) -> (Vec<SpanMessage>, Vec<i64>) {
    let (mut spans, mut deltas) = (Vec::<SpanMessage>::new(), Vec::new());
    let (mut next_index, mut last_count) = (0, 0);
    for (&index, &count) in buckets {
        match spans.last_mut() {
            Some(span) if index == next_index => span.length += 1,
            _ => spans.push(SpanMessage { offset: index - next_index, length: 1 }),
        }
        deltas.push(count - last_count);
        (next_index, last_count) = (index + 1, count);
    }
    (spans, deltas)
}

#[derive(Message)]
struct FamilyMessage {
    #[prost(string, required, tag = "1")]
    name: String,
    #[prost(string, required, tag = "2")]
    help: String,
    #[prost(int32, required, tag = "3")]
    metric_type: i32,
    #[prost(message, repeated, tag = "4")]
    series: Vec<SeriesMessage>,
}

#[derive(Message)]
struct SeriesMessage {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<LabelMessage>,
    #[prost(message, optional, tag = "2")]
    gauge: Option<NumberMessage>,
    #[prost(message, optional, tag = "3")]
    counter: Option<NumberMessage>,
    #[prost(message, optional, tag = "7")]
    histogram: Option<HistogramMessage>,
}

#[derive(Message)]
struct LabelMessage {
    #[prost(string, required, tag = "1")]
    name: String,
    #[prost(string, required, tag = "2")]
    value: String,
}

#[derive(Message)]
struct NumberMessage {
    #[prost(double, required, tag = "1")]
    value: f64,
}

#[derive(Message)]
struct HistogramMessage {
    #[prost(uint64, required, tag = "1")]
    count: u64,
    #[prost(double, required, tag = "2")]
    sum: f64,
    #[prost(message, repeated, tag = "3")]
    buckets: Vec<BucketMessage>,
    #[prost(sint32, required, tag = "5")]
    schema: i32,
    #[prost(double, required, tag = "6")]
    zero_threshold: f64,
    #[prost(uint64, required, tag = "7")]
    zero_count: u64,
    #[prost(message, repeated, tag = "9")]
    negative_spans: Vec<SpanMessage>,
    #[prost(sint64, repeated, tag = "10")]
    negative_deltas: Vec<i64>,
    #[prost(message, repeated, tag = "12")]
    positive_spans: Vec<SpanMessage>,
    #[prost(sint64, repeated, tag = "13")]
    positive_deltas: Vec<i64>,
}

#[derive(Message)]
struct BucketMessage {
    #[prost(uint64, required, tag = "1")]
    count: u64,
    #[prost(double, required, tag = "2")]
    bound: f64,
}

#[derive(Message)]
struct SpanMessage {
    #[prost(sint32, required, tag = "1")]
    offset: i32,
    #[prost(uint32, required, tag = "2")]
    length: u32,
}
