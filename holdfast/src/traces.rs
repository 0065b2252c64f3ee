//! Traces of requests, sent to an OpenTelemetry collector by OTLP over HTTP.

mod collector;

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use net::clock::{Clock, SystemClock};
use node::{
    config,
    traces::{RequestTrace, Traces},
};
use opentelemetry::{
    Context, KeyValue,
    propagation::{Extractor, TextMapPropagator},
    trace::{SpanKind, Status, TraceContextExt, Tracer, TracerProvider},
};
use opentelemetry_otlp::{RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::{
    Resource,
    propagation::TraceContextPropagator,
    trace::{Sampler, SdkTracer, SdkTracerProvider},
};

use crate::{
    Failure,
    http_client::{self, Client, Proxies},
    settings,
};
use collector::Collector;

/// The path of traces at a collector.
const PATH: &str = "/v1/traces";

/// The URL to which traces are sent.
///
/// # Errors
/// If `traces.endpoint` is invalid. The message omits its value, which may hold a password.
pub(crate) fn url(endpoint: &str) -> Result<http::Uri, Failure> {
    let (base, query) = endpoint.split_at(endpoint.find('?').unwrap_or(endpoint.len()));
    let base = base.trim().trim_end_matches('/');
    let path = if base.ends_with(PATH) { "" } else { PATH };
    http_client::parse_url(&format!("{base}{path}{query}"))
        .ok_or_else(|| Failure::refused("traces.endpoint is not a valid URL: use a URL such as http://localhost:4318"))
}

/// Sends the traces of a node, if `traces.endpoint` is set.
#[derive(Debug)]
pub(crate) struct Exporter {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

impl Exporter {
    /// Starts to send traces.
    pub(crate) fn start(config: &config::Config) -> Result<Option<Arc<Self>>, Failure> {
        let Some(endpoint) = &config.traces.endpoint else {
            return Ok(None);
        };
        let client = Client::new(Proxies::from_variables(settings::variable));
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(Collector::new(client))
            // The library forgets `Retry-After` between batches, so `Collector` retries instead.
            .with_retry_policy(RetryPolicy::disabled())
            .with_endpoint(url(endpoint)?.to_string())
            .build()
            .map_err(|error| Failure::refused(format!("traces.endpoint: {error}")))?;
        let share = Sampler::TraceIdRatioBased(1.0 / config.traces.one_in as f64);
        let resource = Resource::builder()
            .with_service_name("holdfast")
            .with_attribute(KeyValue::new("service.instance.id", config.server.node_id.to_string()))
            .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")));
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_sampler(Sampler::ParentBased(Box::new(share)))
            .with_resource(resource.build())
            .build();
        let tracer = provider.tracer("holdfast");
        Ok(Some(Arc::new(Self { provider, tracer })))
    }

    /// Sends what is left.
    pub(crate) fn finish(&self) {
        // An unreachable collector must not delay the exit.
        let _ = self.provider.shutdown_with_timeout(Duration::from_secs(2));
    }
}

/// The header `traceparent`.
struct Parent(Option<String>);

impl Extractor for Parent {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.as_deref().filter(|_| key == "traceparent")
    }

    fn keys(&self) -> Vec<&str> {
        vec!["traceparent"]
    }
}

impl Traces for Exporter {
    fn take(&self, trace: RequestTrace) {
        let ended = UNIX_EPOCH + Duration::from_millis(SystemClock.now_ms());
        let began = ended - trace.took;
        let parent = TraceContextPropagator::new().extract(&Parent(trace.parent));
        let builder = self
            .tracer
            .span_builder(trace.method.clone())
            .with_kind(SpanKind::Server)
            .with_start_time(began)
            .with_attributes([
                KeyValue::new("http.request.method", trace.method),
                KeyValue::new("url.path", trace.path),
                KeyValue::new("http.response.status_code", i64::from(trace.status)),
            ]);
        let request = parent.with_span(self.tracer.build_with_context(builder, &parent));
        for step in trace.steps {
            let builder = self.tracer.span_builder(step.name).with_start_time(began + step.began);
            let step_context: Context = request.with_span(self.tracer.build_with_context(builder, &request));
            step_context.span().end_with_timestamp(began + step.ended);
        }
        if trace.status >= 500 {
            request.span().set_status(Status::error(""));
        }
        request.span().end_with_timestamp(ended);
    }
}
