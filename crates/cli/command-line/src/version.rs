//! The version, in its three spellings. Scripts read the first lines, so a development build adds its notice as the last line.

use std::sync::LazyLock;

use etcd_port::ETCD_API_VERSION;
use process_kit::DEVELOPMENT_NOTICE;
use report::failure::Outcome;
use report::output;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// `instrumented` or `profile-guided`, in the two builds of `cargo xtask dist`.
const BUILD_KIND: Option<&str> = option_env!("ALTHING_BUILD_KIND");

/// What `althing --version` prints after the program's name.
pub static FLAG_TEXT: LazyLock<String> = LazyLock::new(|| with_notice(VERSION));

/// `althing version`. The kind of build ends the line, so that the other words keep their places.
pub fn print(json: bool) -> Outcome {
    if !json {
        let kind = BUILD_KIND.map(|kind| format!(" ({kind} build)")).unwrap_or_default();
        return output::line(with_notice(&format!("althing {VERSION} (speaks the etcd v3 API){kind}")));
    }
    let build = BUILD_KIND.unwrap_or(if DEVELOPMENT_NOTICE.is_some() { "development" } else { "release" });
    let mut fields = serde_json::json!({ "althing": VERSION, "api": "etcd v3", "build": build });
    if let Some(notice) = DEVELOPMENT_NOTICE {
        fields["notice"] = notice.into();
    }
    output::json(&fields)
}

/// `althing serve --version`.
pub fn print_as_etcd() -> Outcome {
    output::line(with_notice(&format!("etcd Version: {ETCD_API_VERSION}\nAlthing Version: {VERSION}")))
}

fn with_notice(text: &str) -> String {
    DEVELOPMENT_NOTICE.map_or_else(|| text.to_owned(), |notice| format!("{text}\n{notice}"))
}
