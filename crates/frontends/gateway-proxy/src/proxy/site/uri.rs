//! Builds the path and the query that a request goes on with, and the URLs of redirects.
//!
//! A new path is put together from decoded parts, and never parsed again (DecodedOnce). So `%2561` in a client's path stays `%61`, and
//! `%3F` in it begins no query.

use gateway_routes::path::{DecodedPath, InvalidPath};
use gateway_routes::{Part, Template};
use http::StatusCode;
use percent_encoding::percent_decode;
use sim_hooks::planted;

use super::variables::Escaping;
use super::{MISCONFIGURED, Walk, nginx};
use crate::message::Refusal;
use crate::routing::DOT_SEGMENT;

/// A place on the same host.
#[derive(Default)]
pub(super) struct LocalUri {
    /// Decoded, but not yet checked.
    path: Vec<u8>,
    /// Encoded.
    pub(super) query: Option<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Rewrite,
    /// An error page, the fallback of `try_files`, or an `auth_path`.
    InternalRedirect,
}

/// What a part of a template is, as long as the query has not begun.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// A piece of a URL: it is decoded, and a `?` in it begins the query.
    Encoded,
    /// It is not decoded, but a `?` in it begins the query.
    Verbatim,
    /// It belongs to the path as it is.
    Opaque,
}

impl LocalUri {
    /// Reads a path and its query as they stand in a URL.
    pub(super) fn parse(encoded: &[u8]) -> LocalUri {
        let mut uri = LocalUri::default();
        uri.push(encoded, Form::Encoded);
        uri
    }

    fn push(&mut self, value: &[u8], form: Form) {
        let mut halves = value.splitn(if form == Form::Opaque { 1 } else { 2 }, |byte| *byte == b'?');
        let path = halves.next().unwrap_or_default();
        match form {
            Form::Encoded => self.path.extend(percent_decode(path)),
            Form::Verbatim | Form::Opaque => self.path.extend_from_slice(path),
        }
        self.query = halves.next().map(<[u8]>::to_vec);
    }
}

impl Walk<'_> {
    pub(super) fn render_uri(&self, template: &Template, purpose: Purpose) -> LocalUri {
        let mut uri = LocalUri::default();
        for (index, part) in template.parts.iter().enumerate() {
            if let Some(query) = &mut uri.query {
                self.push_escaped(query, part, true);
                continue;
            }
            let form = match (part, purpose) {
                (Part::Rest, _) => Form::Encoded,
                (_, Purpose::InternalRedirect) if self.has_nginx_defaults() => Form::Verbatim,
                (Part::Text(_) | Part::RequestUri | Part::QueryMark, _) => Form::Encoded,
                // It may hold a whole URI.
                (Part::Named(_) | Part::Auth(_), Purpose::InternalRedirect) if index == 0 => Form::Verbatim,
                _ => Form::Opaque,
            };
            planted!(RewriteDecodesTwice => let form = match part {
                Part::Named(_) | Part::Argument(_) if form == Form::Opaque => Form::Encoded,
                _ => form,
            });
            let value = self.value(part);
            let is_after_slash = *part == Part::Rest && uri.path.ends_with(b"/");
            let slashes = value.iter().take_while(|byte| is_after_slash && **byte == b'/').count();
            uri.push(&value[slashes..], form);
        }
        uri
    }

    /// The `Location` of a redirect.
    pub(super) fn render_location(&self, template: &Template) -> Vec<u8> {
        keep_host(template, self.render(template, Escaping::Url))
    }

    /// The same for a `rewrite`, in which nginx decodes the printable characters of the path.
    pub(super) fn render_rewritten_location(&self, template: &Template) -> Vec<u8> {
        let url = self.render(template, Escaping::Url);
        keep_host(template, if self.has_nginx_defaults() { nginx::decode_printable(&url) } else { url })
    }

    pub(super) fn set_uri(&mut self, uri: LocalUri) -> Result<(), Refusal> {
        self.set_path(uri.path)?;
        self.query = uri.query.unwrap_or_default();
        Ok(())
    }

    /// Takes a decoded path.
    pub(super) fn set_path(&mut self, path: Vec<u8>) -> Result<(), Refusal> {
        self.path = DecodedPath::assemble(path).map_err(|invalid| {
            let (cause, refusal) = match invalid {
                InvalidPath::Empty => ("is empty", MISCONFIGURED),
                InvalidPath::Relative => ("does not begin with /", Refusal::Status(StatusCode::NOT_FOUND)),
                InvalidPath::DotSegment => ("has a dot segment", DOT_SEGMENT),
            };
            self.trail.cause = Some(format!("the rewritten path {cause}"));
            refusal
        })?;
        self.is_rewritten = true;
        Ok(())
    }
}

/// A browser reads `//x` and `/\x` as the host x, so only the template itself may begin so.
fn keep_host(template: &Template, mut location: Vec<u8>) -> Vec<u8> {
    if template.constant_start().strip_prefix("//").is_none_or(str::is_empty) {
        merge_first_slashes(&mut location);
    }
    location
}

pub(super) fn merge_first_slashes(location: &mut Vec<u8>) {
    if location.starts_with(b"/") {
        let slashes = location.iter().take_while(|byte| matches!(byte, b'/' | b'\\')).count();
        location.splice(..slashes, *b"/");
    }
}
