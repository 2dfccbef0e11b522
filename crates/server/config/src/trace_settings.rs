//! `--trace-memory` and `--trace-export`.

use traces::ExportUrl;

use super::settings::Settings;
use report::failure::Failure;

/// Less would not hold a trace of the largest size in each class.
const MEMORY_BYTES_MIN: usize = 1 << 20;
const MEMORY_BYTES_MAX: usize = 1 << 30;

/// How a member traces requests.
#[derive(Clone, Debug)]
pub struct TraceSettings {
    /// 0 turns tracing off.
    pub memory_bytes: usize,
    /// Where spans are sent, if anywhere.
    pub export: Option<ExportUrl>,
}

impl TraceSettings {
    /// # Errors
    /// A value cannot be read, or the two contradict each other.
    pub fn from_settings(settings: &Settings) -> Result<TraceSettings, Failure> {
        let memory_bytes = settings.size("trace-memory", 0, MEMORY_BYTES_MAX)?;
        if (1..MEMORY_BYTES_MIN).contains(&memory_bytes) {
            return Err(settings.invalid("trace-memory", "neither 0 nor at least 1MiB", "16MiB"));
        }
        let url = Some(settings.text("trace-export").trim()).filter(|url| !url.is_empty());
        let export = url.map(str::parse::<ExportUrl>).transpose().map_err(|why| {
            Failure::new(format_args!("{}: {why}", settings.cite("trace-export")))
                .next("--trace-export=http://collector:4318")
        })?;
        if export.is_some() && memory_bytes == 0 {
            return Err(settings.invalid("trace-memory", "so --trace-export has nothing to send", "16MiB"));
        }
        Ok(TraceSettings { memory_bytes, export })
    }
}
