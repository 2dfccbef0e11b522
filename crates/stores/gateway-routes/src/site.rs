//! A route's rules for who may call it, and for what it changes in requests and responses.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use ipnet::IpNet;
use secret::Secret;
use serde_json::Value;

use crate::files::Files;
use crate::is_hop_by_hop;
use crate::media::MediaTypes;
use crate::reader::Reader;
use crate::rules::{ErrorPage, Pattern, Replacement, Rule};
use crate::template::{Part, Template};
use crate::{InvalidRoute, Matching, PathMatch, RealIp, values};

const HEADERS_MAX: usize = 64;
pub(crate) const RANGES_MAX: usize = 1_000;
const LINES_MAX: usize = 1_000;

/// How the password hashes begin that the gateway can verify.
pub const HASH_SCHEMES: [&str; 10] =
    ["$2a$", "$2b$", "$2y$", "$apr1$", "$1$", "$5$", "$6$", "{SHA}", "{SSHA}", "{PLAIN}"];

/// Those that a response can have.
pub const STATUSES: RangeInclusive<u16> = 100..=999;
/// Those that get `add_headers` and `expires`, as in nginx.
pub const SUCCESS_STATUSES: [u16; 10] = [200, 201, 204, 206, 301, 302, 303, 304, 307, 308];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    pub redirect: Option<(StatusCode, Template)>,
    /// Where plain HTTP requests are sent.
    pub https_port: Option<u32>,
    /// Without a final slash, if the route matches by segments.
    pub rewrite: Option<String>,
    pub request_headers: Vec<HeaderRule>,
    pub response_headers: Vec<HeaderRule>,
    pub max_body: Option<u64>,
    pub compress: bool,
    /// Empty: all text.
    pub compress_types: Vec<String>,
    pub auth: Option<ForwardAuth>,
    pub auth_path: Option<Template>,
    pub basic_auth: Option<BasicAuth>,
    pub real_ip: Option<RealIp>,
    pub is_internal: bool,
    pub rules: Vec<Rule>,
    pub files: Option<Files>,
    pub media_types: MediaTypes,
    pub error_pages: Vec<ErrorPage>,
    pub intercept_errors: bool,
    pub accel_redirect: bool,
    pub add_headers: Vec<HeaderRule>,
    pub add_headers_always: Vec<HeaderRule>,
    pub add_headers_by_status: Vec<StatusHeader>,
    pub expires: Option<Expires>,
    pub charset: Option<String>,
    pub location_rewrites: Vec<Replacement>,
    pub cookie_paths: Vec<Replacement>,
    pub cookie_domains: Vec<Replacement>,
    pub transparent: bool,
    pub drop_underscores: bool,
    pub drop_body: bool,
    pub buffer_requests: bool,
    pub buffer_responses: bool,
    pub affinity_cookie: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BasicAuth {
    /// The value of `WWW-Authenticate`.
    pub challenge: HeaderValue,
    pub file: Option<PathBuf>,
    /// Lines as in that file.
    pub users: Secret<Vec<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expires {
    After(Duration),
    Max,
    Epoch,
    NoCache,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderRule {
    pub name: HeaderName,
    /// The name as it was written.
    pub spelling: String,
    pub value: Template,
    /// The value, if it has no variable.
    pub constant: Option<HeaderValue>,
}

/// A header that only responses with some statuses get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusHeader {
    pub statuses: Vec<RangeInclusive<u16>>,
    pub rule: HeaderRule,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardAuth {
    pub url: Uri,
    /// Copied from its answer to the request.
    pub headers: Vec<HeaderName>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// Empty: all.
    allow: Vec<IpNet>,
    deny: Vec<IpNet>,
}

impl Site {
    pub(crate) fn read(fields: &Reader<'_>, matching: &Matching) -> Result<Site, InvalidRoute> {
        // A blank that a template has left must not open a route to everybody.
        let guards = [
            "allow",
            "auth_url",
            "auth_path",
            "basic_auth_file",
            "basic_auth_users",
            "gateways",
            "listeners",
            "real_ip_from",
        ];
        if let Some(field) = guards.iter().find(|field| fields.0.get(**field) == Some(&Value::Null)) {
            return Err(InvalidRoute::new(field, "has no value: give one, or remove the field"));
        }
        let status = fields.get("redirect_status", redirect_status)?;
        let https_port = fields.get("https_port", |text| values::number(text, 1..=u16::MAX.into()))?;
        let headers = fields.list("auth_headers", HEADERS_MAX, header_name)?;
        Ok(Site {
            redirect: fields.optional("redirect", location)?.map(|location| (status, location)),
            https_port: fields.is_on("https_only")?.then_some(https_port),
            rewrite: fields.optional("rewrite", |text| prefix(text, matching.kind == PathMatch::Segments))?,
            request_headers: fields.list("request_headers", HEADERS_MAX, header_rule)?,
            response_headers: fields.list("response_headers", HEADERS_MAX, header_rule)?,
            max_body: fields.optional("max_body", values::size)?.filter(|bytes| *bytes > 0),
            compress: fields.is_on("compress")?,
            auth: fields.optional("auth_url", values::check_url)?.map(|url| ForwardAuth { url, headers }),
            compress_types: fields
                .list("compress_types", LINES_MAX, |text| values::label(&text.to_ascii_lowercase()))?,
            auth_path: fields.optional("auth_path", local_path)?,
            basic_auth: BasicAuth::read(fields)?,
            real_ip: RealIp::read(fields)?,
            is_internal: fields.is_on("internal")?,
            rules: fields.list("rules", LINES_MAX, Rule::parse)?,
            files: Files::read(fields)?,
            media_types: MediaTypes::read(fields)?,
            error_pages: fields.list("error_pages", HEADERS_MAX, ErrorPage::parse)?,
            intercept_errors: fields.is_on("intercept_errors")?,
            accel_redirect: fields.is_on("accel_redirect")?,
            add_headers: fields.list("add_headers", HEADERS_MAX, header_rule)?,
            add_headers_always: fields.list("add_headers_always", HEADERS_MAX, header_rule)?,
            add_headers_by_status: fields.list("add_headers_by_status", HEADERS_MAX, status_header)?,
            expires: fields.optional("expires", expires)?,
            charset: fields.optional("charset", values::token)?,
            location_rewrites: fields.list("location_rewrites", HEADERS_MAX, Replacement::parse)?,
            cookie_paths: fields.list("cookie_paths", HEADERS_MAX, Replacement::parse)?,
            cookie_domains: fields.list("cookie_domains", HEADERS_MAX, Replacement::parse)?,
            transparent: fields.is_on("transparent")?,
            drop_underscores: fields.is_on("drop_underscores")?,
            drop_body: fields.is_on("drop_body")?,
            buffer_requests: fields.is_on("buffer_requests")?,
            buffer_responses: fields.is_on("buffer_responses")?,
            affinity_cookie: fields.optional("affinity_cookie", values::token)?,
        })
    }

    /// Refuses a variable that nothing sets.
    pub(crate) fn check_variables(&self, regex: Option<&Pattern>) -> Result<(), InvalidRoute> {
        let mut declared: Vec<&str> = regex.into_iter().flat_map(Pattern::names).collect();
        declared.extend(self.rules.iter().flat_map(Rule::declared));
        declared.extend(self.replacements().flat_map(|(_, replacement)| replacement.from.declared()));
        for (field, template) in self.templates() {
            template.check_variables(&declared).map_err(|reason| InvalidRoute::new(field, reason))?;
        }
        Ok(())
    }

    pub(crate) fn has_variables_of_headers(&self) -> bool {
        self.templates().iter().any(|(_, template)| template.may_read_headers())
    }

    fn replacements(&self) -> impl Iterator<Item = (&'static str, &Replacement)> {
        let lists = [
            ("location_rewrites", &self.location_rewrites),
            ("cookie_paths", &self.cookie_paths),
            ("cookie_domains", &self.cookie_domains),
        ];
        lists.into_iter().flat_map(|(field, list)| list.iter().map(move |replacement| (field, replacement)))
    }

    fn templates(&self) -> Vec<(&'static str, &Template)> {
        let mut all: Vec<_> = self.redirect.iter().map(|(_, location)| ("redirect", location)).collect();
        for (field, rules) in [
            ("request_headers", &self.request_headers),
            ("response_headers", &self.response_headers),
            ("add_headers", &self.add_headers),
            ("add_headers_always", &self.add_headers_always),
        ] {
            all.extend(rules.iter().map(|rule| (field, &rule.value)));
        }
        all.extend(self.add_headers_by_status.iter().map(|it| ("add_headers_by_status", &it.rule.value)));
        for (field, Replacement { from, to }) in self.replacements() {
            all.extend(from.template().into_iter().chain([to]).map(|template| (field, template)));
        }
        if let Some(files) = &self.files {
            all.push((if files.is_alias { "alias" } else { "root" }, &files.base));
            let tries =
                files.tries.iter().flat_map(|(paths, fallback)| paths.iter().chain(fallback.template()));
            all.extend(tries.map(|template| ("try_files", template)));
        }
        all.extend(self.auth_path.iter().map(|template| ("auth_path", template)));
        all.extend(self.rules.iter().flat_map(Rule::templates).map(|template| ("rules", template)));
        all.extend(self.error_pages.iter().filter_map(|page| Some(("error_pages", page.target.template()?))));
        all
    }
}

impl BasicAuth {
    fn read(fields: &Reader<'_>) -> Result<Option<BasicAuth>, InvalidRoute> {
        let user = |text: &str| match text.split_once(':') {
            Some((name, hash)) if !name.is_empty() && hash.starts_with(['$', '{']) => Ok(text.to_owned()),
            _ => Err("write USER:HASH, as `htpasswd -nB USER` prints it".to_owned()),
        };
        let challenge = |realm: &str| {
            let quoted = realm.replace('\\', "\\\\").replace('"', "\\\"");
            HeaderValue::try_from(format!("Basic realm=\"{quoted}\""))
                .map_err(|_| "has a control character".to_owned())
        };
        let auth = BasicAuth {
            challenge: fields.get("basic_auth_realm", challenge)?,
            file: fields.optional("basic_auth_file", values::file_path)?,
            users: fields.list("basic_auth_users", LINES_MAX, user)?.into(),
        };
        Ok((auth.file.is_some() || !auth.users.expose().is_empty()).then_some(auth))
    }
}

impl Addresses {
    pub(crate) fn read(fields: &Reader<'_>) -> Result<Addresses, InvalidRoute> {
        let ranges = |field| fields.list(field, RANGES_MAX, values::range);
        Ok(Addresses { allow: ranges("allow")?, deny: ranges("deny")? })
    }

    #[inline]
    pub fn admit(&self, client: IpAddr) -> bool {
        let is_in = |ranges: &[IpNet]| ranges.iter().any(|range| range.contains(&client.to_canonical()));
        (self.allow.is_empty() || is_in(&self.allow)) && !is_in(&self.deny)
    }
}

fn prefix(text: &str, is_by_segments: bool) -> Result<String, String> {
    let path = values::path(text)?;
    if text.contains('$') || text.parse::<Uri>().is_err() {
        return Err(format!(
            "{text:?} is not a plain prefix such as /v2; the rest of the path is appended to it"
        ));
    }
    Ok(if is_by_segments { path } else { text.to_owned() })
}

fn local_path(text: &str) -> Result<Template, String> {
    if text.starts_with('/') { Template::parse(text) } else { Err("a path begins with '/'".to_owned()) }
}

fn expires(text: &str) -> Result<Expires, String> {
    let named = values::one_of(
        text,
        &[("max", Expires::Max), ("epoch", Expires::Epoch), ("no-cache", Expires::NoCache)],
    );
    let duration =
        humantime::parse_duration(text).ok().filter(|duration| duration.as_secs() <= u32::MAX.into());
    named.or_else(|_| {
        duration
            .map(Expires::After)
            .ok_or_else(|| format!("{text:?} is not a duration, max, epoch or no-cache"))
    })
}

fn redirect_status(text: &str) -> Result<StatusCode, String> {
    let status =
        text.parse::<StatusCode>().ok().filter(|status| matches!(status.as_u16(), 301..=303 | 307 | 308));
    status.ok_or_else(|| format!("{text:?} is not one of 301, 302, 303, 307, 308"))
}

fn location(text: &str) -> Result<Template, String> {
    if text.starts_with("//")
        || !["https://", "http://", "$scheme://", "/"].iter().any(|start| text.starts_with(start))
    {
        return Err("begin it with https://, http://, $scheme:// or one /".to_owned());
    }
    Template::parse(text)
}

fn header_rule(text: &str) -> Result<HeaderRule, String> {
    // A line without its colon may have one in its value. No error quotes that, since it may be a secret.
    let parts = text.split_once(':').filter(|(name, _)| !name.trim().contains(' '));
    let (name, value) = parts.ok_or("a line is not NAME: VALUE")?;
    let spelling = name.trim().to_owned();
    let (name, value) = (header_name(name.trim())?, Template::parse(value.trim())?);
    let is_constant = matches!(value.parts[..], [] | [Part::Text(_)]);
    let constant = HeaderValue::from_str(value.constant_start()).ok().filter(|_| is_constant);
    Ok(HeaderRule { name, spelling, value, constant })
}

fn status_header(text: &str) -> Result<StatusHeader, String> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let status = |text: &str| text.parse().ok().filter(|status| STATUSES.contains(status));
        Some(status(first)?..=status(last)?).filter(|range| !range.is_empty())
    };
    let (statuses, rule) = text.trim_start().split_once(' ').unwrap_or_default();
    let statuses = statuses.split(',').map(range).collect::<Option<_>>();
    let statuses =
        statuses.ok_or_else(|| format!("{text:?} does not begin with statuses such as 200,300-399"))?;
    Ok(StatusHeader { statuses, rule: header_rule(rule)? })
}

fn header_name(text: &str) -> Result<HeaderName, String> {
    let name = HeaderName::try_from(text).map_err(|_| format!("{text:?} is not a header name"))?;
    if is_hop_by_hop(&name) || name == header::CONTENT_LENGTH {
        return Err(format!("{text} is set by the gateway, also for WebSockets"));
    }
    Ok(name)
}
