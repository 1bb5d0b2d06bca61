//! Parses `--enable-distributed-tracing` and its related flags, with etcd's checks and messages.
//! Must not know: OpenTelemetry, sockets.

use super::values::Values;
use super::{ConfigError, mask_value};

const ADDRESS: &str = "distributed-tracing-address";

/// The denominator of the sampling rate: `samples` out of this many calls are traced.
pub const SAMPLES_OF: u32 = 1_000_000;

/// The tracing settings: where spans are sent, and how many calls are sampled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpanSettings {
    /// The `host:port` of a collector that accepts OTLP over gRPC without TLS.
    pub address: String,
    /// The `service.name` attribute of the spans, which is the same for all members.
    pub service_name: String,
    /// The `service.instance.id` attribute of the spans, which is unique to each member.
    pub instance_id: Option<String>,
    /// The number of calls out of [`SAMPLES_OF`] that are traced if the caller has made no sampling
    /// decision.
    pub samples: u32,
}

/// Reads the tracing flags. Returns `None` if tracing is disabled; as in etcd, the flags are then
/// not validated.
pub(super) fn read(values: &Values<'_>) -> Result<Option<SpanSettings>, ConfigError> {
    if !values.switch("enable-distributed-tracing") {
        return Ok(None);
    }
    let given: i64 = values
        .text("distributed-tracing-sampling-rate")
        .parse()
        .expect("the form was checked by parse");
    let wrong = |requirement: &str| {
        ConfigError::unusable(format!(
            "distributed tracing configurition is not valid: (tracing sampling rate must be {requirement})"
        ))
    };
    if given < 0 {
        return Err(wrong("positive"));
    }
    let samples = u32::try_from(given).ok().filter(|samples| *samples <= SAMPLES_OF);
    let samples = samples.ok_or_else(|| wrong(&format!("less than {SAMPLES_OF}")))?;
    let text = |name: &str| values.text(name).to_owned();
    Ok(Some(SpanSettings {
        address: mask_value(ADDRESS, values.text(ADDRESS)),
        service_name: text("distributed-tracing-service-name"),
        instance_id: Some(text("distributed-tracing-instance-id")).filter(|id| !id.is_empty()),
        samples,
    }))
}
