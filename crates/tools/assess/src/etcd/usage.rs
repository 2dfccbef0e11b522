//! What an etcd's clients use: the calls in `/metrics`, the flags in `/debug/vars`, and the v2 API.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use report::escape::shell_word;
use report::output;
use serde_json::Value;
use types::with_sources;

use super::Etcd;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::pace::timed;

const PAGE_BYTES_MAX: usize = 64 << 20;

/// Methods that are served, but not as etcd does. `docs/reference/etcd-compatibility.md` has them as D45 and D49.
const DIFFERENT: [(&str, &str); 3] = [
    ("Downgrade", "it is refused; a binary is replaced instead"),
    ("Hash", "its result compares only between Althing's members"),
    ("HashKV", "its result compares only between Althing's members"),
];

/// Flags whose values the members should get too. None of them is a secret.
const TAKEN_FLAGS: [&str; 3] = ["auto-compaction-mode", "auto-compaction-retention", "max-txn-ops"];

/// The limits that the source was started with; 0 where they are not known.
#[derive(Default)]
pub(super) struct Limits {
    pub(super) quota_bytes: u64,
    pub(super) request_bytes: usize,
}

pub(super) async fn examine(etcd: &Etcd, assessment: &mut Assessment) -> Limits {
    let mut limits = Limits::default();
    match page(etcd, "/metrics").await {
        Ok(metrics) => {
            let metrics = String::from_utf8_lossy(&metrics);
            check_calls(&metrics, assessment);
            let quota =
                metrics.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "));
            limits.quota_bytes = quota.map_or(0, number);
            assessment.not_seen("calls before this member's last start");
        }
        Err(why) => assessment.not_seen(format_args!("which calls clients make: {why}")),
    }
    match page(etcd, "/debug/vars").await.and_then(|vars| flags(&vars)) {
        Ok(flags) => {
            limits.request_bytes = check_flags(&flags, assessment);
            assessment.not_seen(
                "settings from the environment or a configuration file; `althing serve` checks those",
            );
        }
        Err(why) => assessment.not_seen(format_args!("its flags: {why}")),
    }
    check_v2(etcd, assessment).await;
    limits
}

async fn get(etcd: &Etcd, path: &str) -> Result<Response<Bytes>, String> {
    let endpoint = etcd.http.as_ref().ok_or("HTTP is not read over a Unix socket")?;
    let exchange = async {
        let (head, body) = endpoint.get(path, &[]).await?.into_parts();
        let body = Limited::new(body, PAGE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    timed(exchange).await.map_err(|error| format!("{path} cannot be read: {}", with_sources(&error)))
}

async fn page(etcd: &Etcd, path: &str) -> Result<Bytes, String> {
    let response = get(etcd, path).await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(format!("{path} answers {status}")),
    }
}

fn number(sample: &str) -> u64 {
    sample.trim().parse::<f64>().map_or(0, |number| number as u64)
}

fn check_calls(metrics: &str, assessment: &mut Assessment) {
    let series =
        metrics.lines().filter_map(|line| line.strip_prefix("grpc_server_started_total{")?.split_once('}'));
    for (labels, sample) in series {
        let label = |name: &str| {
            labels.split(',').find_map(|it| it.strip_prefix(name)).map(|it| it.trim_matches('"'))
        };
        let (Some(service), Some(method), count @ 1..) =
            (label("grpc_service="), label("grpc_method="), number(sample))
        else {
            continue;
        };
        let finding =
            |detail: &str| Finding::new("api", excerpt(format!("{service}/{method}")), detail).times(count);
        if !etcd_port::has_method(&format!("/{service}/{method}")) {
            assessment.block(finding("Althing does not have it"));
        } else if let Some((_, detail)) = DIFFERENT.iter().find(|(name, _)| *name == method) {
            assessment.warn(finding(detail));
        }
    }
}

/// By their names without dashes. A flag without a value has an empty one.
fn flags(vars: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let vars: Value = serde_json::from_slice(vars).unwrap_or_default();
    let words = vars["cmdline"].as_array().ok_or("/debug/vars has no command line")?;
    let (mut words, mut flags) = (words.iter().filter_map(Value::as_str).peekable(), BTreeMap::new());
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix('-').map(|flag| flag.trim_start_matches('-')) else { continue };
        let next = || (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or_default());
        let (name, value) = flag.split_once('=').unwrap_or_else(next);
        flags.insert(name.to_owned(), value.to_owned());
    }
    Ok(flags)
}

/// Returns `--max-request-bytes`.
fn check_flags(flags: &BTreeMap<String, String>, assessment: &mut Assessment) -> usize {
    let taken =
        TAKEN_FLAGS.iter().filter_map(|name| Some(format!("--{name} {}", shell_word(flags.get(*name)?))));
    assessment.member_flags.extend(taken);
    let request_bytes = flags.get("max-request-bytes").and_then(|it| it.parse().ok()).unwrap_or(0);
    if request_bytes > etcd_port::REQUEST_BYTES_MAX {
        let detail =
            format!("a write has at most {} here", output::size(etcd_port::REQUEST_BYTES_MAX as u64));
        assessment.warn(Finding::new("setting", "--max-request-bytes", detail));
    }
    let suites = flags.get("cipher-suites").into_iter().flat_map(|suites| suites.split(','));
    for suite in suites.filter(|suite| !is_offered(suite)) {
        assessment.warn(Finding::new(
            "login",
            excerpt(suite),
            "this cipher suite is not offered, so clients need another",
        ));
    }
    request_bytes
}

fn is_offered(suite: &str) -> bool {
    let options = tls::Options {
        cipher_suites: vec![suite.to_owned()],
        max_version: Some(tls::Version::Tls12),
        skips_verification: true,
        ..tls::Options::default()
    };
    // Those of TLS 1.3 have no key exchange in their names, and are always on.
    !suite.contains("_WITH_") || tls::Tls::dialing(options).is_ok()
}

async fn check_v2(etcd: &Etcd, assessment: &mut Assessment) {
    let finding = |detail: &str| Finding::new("api", "v2", detail);
    let has_keys =
        |root: &[u8]| serde_json::from_slice::<Value>(root).is_ok_and(|it| it["node"]["nodes"].is_array());
    match get(etcd, "/v2/keys/").await {
        Ok(root) if root.status() == StatusCode::NOT_FOUND => {}
        Ok(root) if has_keys(root.body()) => {
            assessment.block(finding("Althing does not have it, and an import does not copy its keys"))
        }
        Ok(root) if root.status() == StatusCode::OK => {
            assessment.warn(finding("it is enabled but has no keys, and Althing does not have it"))
        }
        Ok(root) if root.status() == StatusCode::UNAUTHORIZED => {
            assessment.block(finding("it has users of its own, and Althing does not have it"))
        }
        Ok(root) => assessment.not_seen(format_args!("the v2 API: it answers {}", root.status())),
        Err(why) => assessment.not_seen(format_args!("the v2 API: {why}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_that_were_made_count() {
        let series = |service, method, count| {
            format!(
                "grpc_server_started_total{{grpc_method=\"{method}\",grpc_service=\"etcdserverpb.{service}\"}} {count}\n"
            )
        };
        let mut metrics =
            series("KV", "Put", "1e+06") + &series("KV", "Fly", "2") + &series("KV", "Swim", "0");
        metrics.extend(DIFFERENT.map(|(method, _)| series("Maintenance", method, "1")));
        let mut assessment = Assessment::empty();
        check_calls(&metrics, &mut assessment);
        let names = assessment.names().replace("etcdserverpb.", "");
        assert_eq!(names, "KV/Fly; Maintenance/Downgrade, Maintenance/Hash, Maintenance/HashKV");
    }

    #[test]
    fn flags_are_taken_over_or_named() {
        let suites =
            "TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_AES_128_GCM_SHA256";
        let line = [
            "etcd",
            "--debug",
            "-max-txn-ops",
            "9; x",
            "--max-request-bytes=99000000",
            "--cipher-suites",
            suites,
        ];
        let flags = flags(serde_json::json!({ "cmdline": line }).to_string().as_bytes()).unwrap();
        let mut assessment = Assessment::empty();
        assert_eq!(check_flags(&flags, &mut assessment), 99_000_000);
        assert_eq!(assessment.names(), "; --max-request-bytes, TLS_RSA_WITH_AES_128_CBC_SHA");
        assert_eq!(assessment.member_flags, ["--max-txn-ops '9; x'"]);
    }
}
