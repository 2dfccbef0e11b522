//! The `--trace-*` flags.

use config::settings::Settings;
use report::failure::Failure;
use trace_service::{ExportUrl, SampleRatio};

const RATIO: &str = "trace-sample-ratio";
const HEADERS_FILE: &str = "trace-export-headers-file";

/// Less would not hold a trace's root and a failed span in each class.
const MEMORY_BYTES_MIN: usize = 1 << 20;
const MEMORY_BYTES_MAX: usize = 1 << 30;

/// How a member traces requests.
#[derive(Clone, Debug)]
pub struct TraceSettings {
    /// 0 turns tracing off.
    pub memory_bytes: usize,
    /// The share of new traces that are sampled. Without it, backends decide.
    pub sample_ratio: Option<SampleRatio>,
    /// Where spans are sent, if anywhere.
    pub export: Option<ExportUrl>,
}

impl TraceSettings {
    /// # Errors
    /// A value cannot be read, or two contradict each other.
    pub fn from_settings(settings: &Settings) -> Result<TraceSettings, Failure> {
        let memory_bytes = settings.size("trace-memory", 0, MEMORY_BYTES_MAX)?;
        if (1..MEMORY_BYTES_MIN).contains(&memory_bytes) {
            return Err(settings.invalid("trace-memory", "neither 0 nor at least 1MiB", "16MiB"));
        }
        let url = Some(settings.text("trace-export").trim()).filter(|url| !url.is_empty());
        let mut export = url.map(str::parse::<ExportUrl>).transpose().map_err(|why| {
            Failure::new(format_args!("{}: {why}", settings.cite("trace-export")))
                .next("--trace-export=http://collector:4318")
        })?;
        if export.is_some() && memory_bytes == 0 {
            return Err(settings.invalid("trace-memory", "so --trace-export has nothing to send", "16MiB"));
        }
        add_headers(settings, export.as_mut())?;
        let ratio = Some(settings.text(RATIO)).filter(|ratio| !ratio.is_empty());
        let sample_ratio = ratio
            .map(str::parse::<SampleRatio>)
            .transpose()
            .map_err(|why| settings.invalid(RATIO, why, "0.01"))?;
        if sample_ratio.is_some() && memory_bytes == 0 {
            return Err(settings.invalid(
                "trace-memory",
                "so --trace-sample-ratio has nothing to sample",
                "16MiB",
            ));
        }
        Ok(TraceSettings { memory_bytes, sample_ratio, export })
    }
}

fn add_headers(settings: &Settings, export: Option<&mut ExportUrl>) -> Result<(), Failure> {
    let path = settings.text(HEADERS_FILE);
    if path.is_empty() {
        return Ok(());
    }
    let failure = |why: String| Failure::new(format_args!("{}: {why}", settings.cite(HEADERS_FILE)));
    let export = export.ok_or_else(|| failure("it needs --trace-export".to_owned()))?;
    let text = os::watched(path.as_ref(), std::fs::read_to_string)
        .map_err(|error| failure(format!("cannot read the file: {error}")))?;
    export.add_headers(&text).map_err(|line| failure(format!("line {line} is not of the form `Name: value`")))
}
