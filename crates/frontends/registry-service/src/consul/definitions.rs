//! Reads and validates the definitions of instances, checks and nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue, Method, Uri, header};
use percent_encoding::percent_decode_str;
use registry_catalog::{Check, CheckKind, HttpCheck, Instance, Schedule, Status, Weights};
use serde_json::Value;
use service_kit::ApiError;
use url::Url;

use super::errors::SCRIPTS_DISABLED;
use super::fields::Fields;
use crate::monitor;
use crate::rejection::rejected;
use crate::state::Script;
use crate::state::catalog::{LIVENESS_CHECK, MEMBERS_SERVICE};
use crate::xds::Limits;

const NAME_BYTES_MAX: usize = 512;
const TEXT_BYTES_MAX: usize = 4096;
const TAGS_MAX: usize = 256;
/// Consul's limits on metadata.
const META_PAIRS_MAX: usize = 64;
const META_KEY_BYTES_MAX: usize = 128;
const META_VALUE_BYTES_MAX: usize = 512;
/// As in Consul, shorter times are raised to these.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const DURATION_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Whether a definition may have script checks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scripts {
    /// It came over HTTP.
    Remote,
    /// It is in a file, but the flag is off.
    Disabled,
    Allowed,
}

/// Reads an instance that is registered at an agent. As in Consul, its IP address is also a tagged address.
pub(super) fn agent_instance(fields: &mut Fields, node: &str) -> Result<Instance, ApiError> {
    let mut instance = instance(fields, node, "Name")?;
    if let Ok(address) = instance.address.parse::<IpAddr>() {
        for tag in if address.is_ipv4() { ["lan_ipv4", "wan_ipv4"] } else { ["lan_ipv6", "wan_ipv6"] } {
            instance
                .tagged_addresses
                .entry(tag.to_owned())
                .or_insert((instance.address.clone(), instance.port));
        }
    }
    Ok(instance)
}

/// Reads an instance whose service is named by the field `name_field`. Its checks stay in `fields`.
pub(super) fn instance(fields: &mut Fields, node: &str, name_field: &str) -> Result<Instance, ApiError> {
    fields.refuse(&["Kind", "Proxy", "Connect", "SocketPath", "Ports"])?;
    fields.refuse_tenancy()?;
    fields.ignore(&["Token"]);
    let service = path_segment(fields, name_field)?;
    if service.eq_ignore_ascii_case(MEMBERS_SERVICE) {
        return Err(
            fields.invalid(name_field, format_args!("{service:?} is reserved for the cluster's members"))
        );
    }
    let id = name(fields, "ID")?.unwrap_or_else(|| service.clone());
    if id.starts_with(&format!("{MEMBERS_SERVICE}:")) {
        return Err(fields.invalid("ID", format_args!("{id:?} is reserved for the cluster's members")));
    }
    let meta = meta(fields, "Meta")?;
    Limits::check(&meta).map_err(|reason| fields.invalid("Meta", reason))?;
    Ok(Instance {
        node: node.to_owned(),
        id,
        service,
        address: host(fields, "Address")?,
        source_address: String::new(),
        port: port(fields)?,
        tags: tags(fields)?,
        zone: zone(fields)?.or_else(|| meta.get("zone").cloned()).unwrap_or_default(),
        meta,
        weights: weights(fields)?,
        enable_tag_override: fields.get("EnableTagOverride")?,
        tagged_addresses: tagged_addresses(fields)?,
    })
}

/// Reads `Check` and `Checks` of a service's definition.
pub(super) fn instance_checks(
    fields: &mut Fields,
    instance: &Instance,
    scripts: Scripts,
) -> Result<Vec<(Check, Option<Script>)>, ApiError> {
    let definitions = check_objects(fields)?;
    let is_single = definitions.len() == 1;
    let mut checks: Vec<(Check, Option<Script>)> = Vec::new();
    for (mut definition, number) in definitions.into_iter().zip(1..) {
        let (mut check, script) = check(&mut definition, &instance.node, scripts)?;
        if check.id.is_empty() {
            let suffix = if is_single { String::new() } else { format!(":{number}") };
            check.id = format!("service:{}{suffix}", instance.id);
        }
        if check.name.is_empty() {
            check.name = format!("Service '{}' check", instance.service);
        }
        if checks.iter().any(|(earlier, _)| earlier.id == check.id) {
            return Err(definition.invalid("CheckID", format_args!("{:?} is used twice", check.id)));
        }
        definition.finish()?;
        checks.push((Check { instance: instance.id.clone(), ..check }, script));
    }
    Ok(checks)
}

/// The objects in `Check` and `Checks`.
fn check_objects(fields: &mut Fields) -> Result<Vec<Fields>, ApiError> {
    Ok(fields.object("Check")?.into_iter().chain(fields.objects("Checks")?).collect())
}

/// Reads a check that is registered by itself.
pub(super) fn standalone_check(
    mut fields: Fields,
    node: &str,
    scripts: Scripts,
) -> Result<(Check, Option<Script>), ApiError> {
    let (check, script) = check(&mut fields, node, scripts)?;
    // In a file, an id is enough.
    if check.name.is_empty() && (check.id.is_empty() || scripts == Scripts::Remote) {
        return Err(fields.invalid("Name", "is required"));
    }
    let check = with_default_id(check);
    reject_reserved_id(&fields, &check.id)?;
    fields.finish()?;
    Ok((check, script))
}

/// Reads a check of `/v1/catalog/register`, whose status the caller maintains.
pub(super) fn catalog_check(mut fields: Fields, node: &str) -> Result<Check, ApiError> {
    fields.ignore(&[
        "Node",
        "ServiceName",
        "ServiceTags",
        "Type",
        "ExposedPort",
        "CreateIndex",
        "ModifyIndex",
    ]);
    if let Some(mut definition) = fields.object("Definition")? {
        definition.refuse(&["HTTP", "TCP", "GRPC", "UDP", "TTL", "ScriptArgs"])?;
    }
    let check = with_default_id(Check { output: fields.get("Output")?, ..common_fields(&mut fields, node)? });
    if check.id.is_empty() {
        return Err(fields.invalid("CheckID", "is required, or else Name"));
    }
    fields.finish()?;
    Ok(check)
}

/// A required name without a slash.
pub(super) fn path_segment(fields: &mut Fields, field: &str) -> Result<String, ApiError> {
    match name(fields, field)? {
        None => Err(fields.invalid(field, "is required")),
        Some(name) if name.contains('/') => Err(fields.invalid(field, "must not contain '/'")),
        Some(name) => Ok(name),
    }
}

/// A name or id; `None` if it is absent or empty.
pub(super) fn name(fields: &mut Fields, field: &str) -> Result<Option<String>, ApiError> {
    let name = text(fields, field, NAME_BYTES_MAX)?;
    if name.chars().any(char::is_control) {
        return Err(fields.invalid(field, "must not contain control characters"));
    }
    Ok(Some(name).filter(|name| !name.is_empty()))
}

/// An IP address, a host name, or the empty string. Consul's clients also store URLs and `HOST:PORT` here, which DNS cannot serve.
pub(super) fn host(fields: &mut Fields, field: &str) -> Result<String, ApiError> {
    let text = name(fields, field)?.unwrap_or_default();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_host_name = text.len() <= 253
        && text.strip_suffix('.').unwrap_or(&text).split('.').all(is_label)
        && text.bytes().any(|byte| byte.is_ascii_alphabetic());
    match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => Err(fields
            .invalid(field, format_args!("{text:?} is a wildcard: give an address that clients can reach"))),
        Ok(address) => Ok(address.to_string()),
        Err(_) if text.is_empty() || is_host_name || (text.contains([':', '/']) && !text.contains(' ')) => {
            Ok(text)
        }
        Err(_) => Err(fields.invalid(field, format_args!("{text:?} is not an IP address or a host name"))),
    }
}

pub(super) fn meta(fields: &mut Fields, field: &str) -> Result<BTreeMap<String, String>, ApiError> {
    let meta: BTreeMap<String, String> = fields.get(field)?;
    if meta.len() > META_PAIRS_MAX {
        return Err(
            fields.invalid(field, format_args!("has {} pairs; the limit is {META_PAIRS_MAX}", meta.len()))
        );
    }
    for (key, value) in &meta {
        let is_key_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !(1..=META_KEY_BYTES_MAX).contains(&key.len()) || !key.bytes().all(is_key_byte) {
            let reason =
                format!("the key {key:?} must be 1 to {META_KEY_BYTES_MAX} letters, digits, '-' or '_'");
            return Err(fields.invalid(field, reason));
        }
        if value.len() > META_VALUE_BYTES_MAX {
            return Err(fields
                .invalid(field, format_args!("the value of {key:?} exceeds {META_VALUE_BYTES_MAX} bytes")));
        }
    }
    Ok(meta)
}

/// `Locality.Zone`.
pub(super) fn zone(fields: &mut Fields) -> Result<Option<String>, ApiError> {
    let Some(mut locality) = fields.object("Locality")? else { return Ok(None) };
    locality.ignore(&["Region"]);
    let zone = name(&mut locality, "Zone")?;
    locality.finish()?;
    Ok(zone)
}

pub(super) fn status(fields: &mut Fields) -> Result<Option<Status>, ApiError> {
    let Some(text) = name(fields, "Status")? else { return Ok(None) };
    match Status::from_name(&text) {
        Some(status) => Ok(Some(status)),
        None => Err(fields.invalid("Status", format_args!("{text:?} is not passing, warning or critical"))),
    }
}

fn text(fields: &mut Fields, field: &str, bytes_max: usize) -> Result<String, ApiError> {
    let text: String = fields.get(field)?;
    if text.len() > bytes_max {
        return Err(
            fields.invalid(field, format_args!("is {} bytes long; the limit is {bytes_max}", text.len()))
        );
    }
    Ok(text)
}

fn bounded(fields: &mut Fields, field: &str, min: u16) -> Result<Option<u16>, ApiError> {
    let Some(number) = fields.optional::<i64>(field)? else { return Ok(None) };
    match u16::try_from(number) {
        Ok(number) if number >= min => Ok(Some(number)),
        _ => Err(fields.invalid(field, format_args!("{number} is not between {min} and {}", u16::MAX))),
    }
}

fn port(fields: &mut Fields) -> Result<u16, ApiError> {
    Ok(bounded(fields, "Port", 0)?.unwrap_or(0))
}

fn tags(fields: &mut Fields) -> Result<Vec<String>, ApiError> {
    let tags: Vec<String> = fields.get("Tags")?;
    if tags.len() > TAGS_MAX || tags.iter().any(|tag| tag.len() > TEXT_BYTES_MAX) {
        return Err(fields
            .invalid("Tags", format_args!("the limit is {TAGS_MAX} tags of {TEXT_BYTES_MAX} bytes each")));
    }
    Ok(tags)
}

fn weights(fields: &mut Fields) -> Result<Weights, ApiError> {
    let Some(mut weights) = fields.object("Weights")? else { return Ok(Weights::default()) };
    let passing = bounded(&mut weights, "Passing", 1)?.unwrap_or(1);
    let warning = bounded(&mut weights, "Warning", 0)?.unwrap_or(0);
    weights.finish()?;
    Ok(Weights { passing, warning })
}

fn tagged_addresses(fields: &mut Fields) -> Result<BTreeMap<String, (String, u16)>, ApiError> {
    let mut addresses = BTreeMap::new();
    for (tag, value) in fields.get::<BTreeMap<String, Value>>("TaggedAddresses")? {
        let mut address = Fields::new(&format!("TaggedAddresses.{tag}"), value)?;
        addresses.insert(tag, (host(&mut address, "Address")?, port(&mut address)?));
        address.finish()?;
    }
    Ok(addresses)
}

fn with_default_id(check: Check) -> Check {
    if check.id.is_empty() { Check { id: check.name.clone(), ..check } } else { check }
}

fn reject_reserved_id(fields: &Fields, id: &str) -> Result<(), ApiError> {
    if id == LIVENESS_CHECK {
        Err(fields.invalid("CheckID", format_args!("{id:?} is reserved")))
    } else {
        Ok(())
    }
}

fn common_fields(fields: &mut Fields, node: &str) -> Result<Check, ApiError> {
    fields.refuse_tenancy()?;
    Ok(Check {
        node: node.to_owned(),
        id: name(fields, "CheckID")?.or(name(fields, "ID")?).unwrap_or_default(),
        name: name(fields, "Name")?.unwrap_or_default(),
        notes: text(fields, "Notes", TEXT_BYTES_MAX)?,
        instance: name(fields, "ServiceID")?.unwrap_or_default(),
        status: status(fields)?.unwrap_or_default(),
        ..Check::default()
    })
}

fn check(fields: &mut Fields, node: &str, scripts: Scripts) -> Result<(Check, Option<Script>), ApiError> {
    fields.refuse(&["Script", "DockerContainerID", "OSService"])?;
    fields.refuse(&[
        "AliasNode",
        "AliasService",
        "UDP",
        "H2PING",
        "TCPUseTLS",
        "TLSServerName",
        "FailuresBeforeWarning",
    ])?;
    fields.ignore(&["Token", "Shell", "OutputMaxSize", "H2PingUseTLS"]);
    let deregister_after = period(fields, "DeregisterCriticalServiceAfter")?;
    let script = script(fields, scripts)?;
    let check = Check {
        kind: if script.is_some() { CheckKind::Manual } else { check_kind(fields)? },
        deregister_after_ms: deregister_after.map(|after| millis(after.max(DEREGISTER_AFTER_MIN))),
        ..common_fields(fields, node)?
    };
    reject_reserved_id(fields, &check.id)?;
    Ok((check, script))
}

fn script(fields: &mut Fields, scripts: Scripts) -> Result<Option<Script>, ApiError> {
    let mut words =
        fields.get::<Vec<String>>("Args")?.into_iter().chain(fields.get::<Vec<String>>("ScriptArgs")?);
    let Some(program) = words.next() else { return Ok(None) };
    match scripts {
        Scripts::Remote => Err(rejected(format_args!(
            "{SCRIPTS_DISABLED}: {}",
            fields
                .invalid("Args", "define the check in a file of an agent with --enable-local-script-checks")
        ))),
        Scripts::Disabled => Err(fields.invalid("Args", "a script check needs --enable-local-script-checks")),
        Scripts::Allowed => {
            let schedule = schedule(fields, SCRIPT_TIMEOUT_DEFAULT)?
                .ok_or_else(|| fields.invalid("Interval", "is required with Args"))?;
            Ok(Some(Script { program, arguments: words.collect(), schedule }))
        }
    }
}

/// To Go, `:PORT` is on this machine.
fn with_default_host(address: &str) -> String {
    if address.starts_with(':') { format!("127.0.0.1{address}") } else { address.to_owned() }
}

/// Escapes what Go would, and moves `user:password@` to a header, which is how Go sends it.
fn request_url(text: &str, headers: &mut BTreeMap<String, Vec<String>>) -> String {
    let mut url = match (Url::parse(text), text.split_once("://")) {
        (Ok(url), _) => url,
        (Err(_), Some((scheme, rest))) => return format!("{scheme}://{}", with_default_host(rest)),
        (Err(_), None) => return text.to_owned(),
    };
    if url.username().is_empty() && url.password().is_none() {
        return if text.parse::<Uri>().is_ok() { text.to_owned() } else { url.into() };
    }
    if !headers.keys().any(|name| name.eq_ignore_ascii_case("authorization")) {
        let login: Vec<u8> =
            percent_decode_str(&format!("{}:{}", url.username(), url.password().unwrap_or_default()))
                .collect();
        headers.insert("Authorization".to_owned(), vec![format!("Basic {}", STANDARD.encode(login))]);
    }
    url.set_username("").and(url.set_password(None)).expect("a URL with a user has a host");
    url.into()
}

/// Of several probes, Consul takes the first of HTTP, TCP and GRPC.
fn check_kind(fields: &mut Fields) -> Result<CheckKind, ApiError> {
    let ttl = period(fields, "TTL")?;
    let (url, tcp, grpc) =
        (text(fields, "HTTP", TEXT_BYTES_MAX)?, name(fields, "TCP")?, name(fields, "GRPC")?);
    let schedule = schedule(fields, TIMEOUT_DEFAULT)?;
    let (tls, tls_skip_verify) = (fields.get("GRPCUseTLS")?, fields.get("TLSSkipVerify")?);
    let disable_redirects = fields.get("DisableRedirects")?;
    let (method, mut headers, body) =
        (http_method(fields)?, http_headers(fields)?, text(fields, "Body", TEXT_BYTES_MAX)?);
    let (field, kind) = match (ttl, Some(url).filter(|url| !url.is_empty()), tcp, grpc, schedule) {
        (Some(ttl), None, None, None, None) => return Ok(CheckKind::Ttl { ttl_ms: millis(ttl) }),
        (None, Some(url), _, _, Some(schedule)) => (
            "HTTP",
            CheckKind::Http(HttpCheck {
                url: request_url(&url, &mut headers).into(),
                method,
                headers: headers.into(),
                body: body.into(),
                disable_redirects,
                tls_skip_verify,
                schedule,
            }),
        ),
        (None, None, Some(address), _, Some(schedule)) => {
            ("TCP", CheckKind::Tcp { address: with_default_host(&address), schedule })
        }
        (None, None, None, Some(target), Some(schedule)) => {
            let (address, service) = target.split_once('/').unwrap_or((&target, ""));
            let (address, service) = (with_default_host(address), service.to_owned());
            ("GRPC", CheckKind::Grpc { address, service, tls, tls_skip_verify, schedule })
        }
        (None, None, None, None, _) => {
            return Err(fields.invalid("TTL", "is required, or else HTTP, TCP or GRPC"));
        }
        (None, .., None) => return Err(fields.invalid("Interval", "is required with HTTP, TCP and GRPC")),
        (Some(_), None, None, None, Some(_)) => {
            return Err(fields.invalid("Interval", "cannot be combined with TTL"));
        }
        _ => return Err(fields.invalid("TTL", "a check has only one of TTL, HTTP, TCP and GRPC")),
    };
    let expected = if field == "HTTP" { "an http:// or https:// URL" } else { "HOST:PORT" };
    monitor::target(&kind)
        .map(|_| kind)
        .ok_or_else(|| fields.invalid(field, format_args!("must be {expected}")))
}

fn schedule(fields: &mut Fields, timeout_default: Duration) -> Result<Option<Schedule>, ApiError> {
    let timeout = period(fields, "Timeout")?.unwrap_or(timeout_default);
    let successes_before_passing = fields.get("SuccessBeforePassing")?;
    let failures_before_critical = fields.get("FailuresBeforeCritical")?;
    Ok(period(fields, "Interval")?.map(|interval| Schedule {
        interval_ms: millis(interval.max(INTERVAL_MIN)),
        timeout_ms: millis(timeout),
        successes_before_passing,
        failures_before_critical,
    }))
}

fn http_method(fields: &mut Fields) -> Result<String, ApiError> {
    let method = name(fields, "Method")?.unwrap_or_else(|| "GET".to_owned());
    match Method::from_bytes(method.as_bytes()) {
        Ok(parsed) if parsed != Method::CONNECT => Ok(method),
        _ => Err(fields.invalid("Method", format_args!("{method:?} is not a method that a check can use"))),
    }
}

fn http_headers(fields: &mut Fields) -> Result<BTreeMap<String, Vec<String>>, ApiError> {
    let headers: BTreeMap<String, Vec<String>> = fields.get("Header")?;
    for (name, values) in &headers {
        let is_framing =
            |name: &HeaderName| [header::CONTENT_LENGTH, header::TRANSFER_ENCODING].contains(name);
        if !HeaderName::from_bytes(name.as_bytes()).is_ok_and(|name| !is_framing(&name)) {
            return Err(
                fields.invalid("Header", format_args!("{name:?} is not a header that a check can set"))
            );
        }
        if values.iter().any(|value| HeaderValue::from_str(value).is_err()) {
            return Err(
                fields.invalid("Header", format_args!("a value of {name:?} contains a control character"))
            );
        }
    }
    Ok(headers)
}

/// A duration above zero; `None` if it is absent or zero.
fn period(fields: &mut Fields, field: &str) -> Result<Option<Duration>, ApiError> {
    match fields.duration(field)? {
        Some(duration) if duration > DURATION_MAX => Err(fields.invalid(field, "is longer than ten years")),
        duration => Ok(duration.filter(|duration| !duration.is_zero())),
    }
}

/// Rounded up.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
