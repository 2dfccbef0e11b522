//! Which requests a route gets, beside its hosts.

use crate::path::DecodedPath;
use crate::reader::Reader;
use crate::rules::Pattern;
use crate::values::{self, one_of};
use crate::{InvalidRoute, Route};

const NAMES_MAX: usize = 64;

/// After a listener's name, these select its IPv4 or its IPv6 connections.
pub const FAMILIES: [&str; 2] = ["/ipv4", "/ipv6"];
/// As a route's host, this selects the requests that have no `Host`.
pub const NO_HOST: &str = "(none)";

/// How a route's `path` is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathMatch {
    /// `/api` matches `/api` and `/api/x`, but not `/apiary`.
    Segments,
    Prefix,
    /// A prefix that, as the longest, also wins over regular expressions.
    FinalPrefix,
    Exact,
    /// Its rules run before a route of the host is chosen.
    First,
    /// Only `@NAME` leads to it.
    None,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Matching {
    pub kind: PathMatch,
    pub regex: Option<Pattern>,
    pub order: u32,
    /// Empty: all, like `listeners`.
    pub gateways: Vec<String>,
    /// Each may end in one of [`FAMILIES`].
    pub listeners: Vec<String>,
    /// The `@NAME` by which a backend's `X-Accel-Redirect` knows it, beside the route's name.
    pub location_name: Option<String>,
}

impl Matching {
    pub(crate) fn read(fields: &Reader<'_>) -> Result<Matching, InvalidRoute> {
        let kinds = [
            ("segments", PathMatch::Segments),
            ("prefix", PathMatch::Prefix),
            ("final-prefix", PathMatch::FinalPrefix),
            ("exact", PathMatch::Exact),
            ("first", PathMatch::First),
            ("none", PathMatch::None),
        ];
        let matching = Matching {
            kind: fields.get("match", |text| one_of(text, &kinds))?,
            regex: fields.optional("regex", Pattern::parse)?,
            order: fields.get("order", |text| values::number(text, 0..=u32::MAX))?,
            gateways: fields.list("gateways", NAMES_MAX, values::check_name)?,
            listeners: fields.list("listeners", NAMES_MAX, listener)?,
            location_name: fields.optional("location_name", values::label)?,
        };
        if matching.regex.is_some() && !matches!(matching.kind, PathMatch::Segments | PathMatch::Prefix) {
            return Err(InvalidRoute::new("regex", "needs match: segments or prefix"));
        }
        Ok(matching)
    }

    /// The route's `path` and `decoded_path`. Beside a regular expression, no path is the empty one.
    pub(crate) fn read_path(&self, fields: &Reader<'_>) -> Result<(String, Vec<u8>), InvalidRoute> {
        if self.regex.is_some() && !fields.has("path") {
            return Ok(Default::default());
        }
        if self.kind == PathMatch::Segments {
            let path = fields.get("path", values::path)?;
            let mut decoded = DecodedPath::decode(&path).to_vec();
            decoded.pop_if(|last| *last == b'/');
            return Ok((path, decoded));
        }
        // The further letter keeps a final slash, and lets a prefix end in a dot.
        let mut path = fields.get("path", |text| values::path(&format!("{text}x")))?;
        path.pop();
        Ok((path.clone(), DecodedPath::decode(&path).to_vec()))
    }

    /// Whether gateways of every release choose it for the same requests.
    pub fn is_plain(&self) -> bool {
        self.kind == PathMatch::Segments
            && self.regex.is_none()
            && self.gateways.is_empty()
            && self.listeners.is_empty()
    }

    /// Of two routes for the same path, that with more wins.
    pub fn bindings(&self) -> u8 {
        2 * u8::from(!self.gateways.is_empty()) + u8::from(!self.listeners.is_empty())
    }
}

impl Route {
    /// What two routes of a host may not have in common on one listener. `None` if it competes with no other.
    pub fn claim(&self) -> Option<(PathMatch, &str, Option<&str>, u8)> {
        let Matching { kind, regex, .. } = &self.matching;
        let (kind, path) = match kind {
            PathMatch::None => return None,
            PathMatch::First => (*kind, ""),
            PathMatch::Exact => (*kind, self.path.as_str()),
            _ if self.path == "/" && regex.is_none() => (PathMatch::Prefix, ""),
            _ => (PathMatch::Prefix, self.path.as_str()),
        };
        Some((kind, path, regex.as_ref().map(|pattern| pattern.0.as_str()), self.matching.bindings()))
    }

    /// Whether one listener could serve both.
    pub fn shares_a_listener_with(&self, other: &Route) -> bool {
        let meet = |a: &[String], b: &[String]| {
            let covers = |wide: &str, narrow: &str| wide == narrow || wide == without_family(narrow);
            let overlaps = |one: &String| b.iter().any(|other| covers(one, other) || covers(other, one));
            a.is_empty() || b.is_empty() || a.iter().any(overlaps)
        };
        meet(&self.matching.gateways, &other.matching.gateways)
            && meet(&self.matching.listeners, &other.matching.listeners)
    }
}

/// The name of the listener in an entry of `listeners`.
pub fn without_family(listener: &str) -> &str {
    FAMILIES.iter().find_map(|family| listener.strip_suffix(family)).unwrap_or(listener)
}

fn listener(text: &str) -> Result<String, String> {
    values::check_name(without_family(text))
        .map(|_| text.to_owned())
        .map_err(|rule| format!("{rule}, and perhaps /ipv4 or /ipv6 after them"))
}
