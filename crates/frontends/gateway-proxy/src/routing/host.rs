//! Chooses among the routes of one host, in nginx's order.
//!
//! 1. An exact path.
//! 2. The longest prefix, if it is final or its route's regular expression matches too.
//! 3. The first regular expression that has no prefix.
//! 4. The longest prefix.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use gateway_routes::path::{DecodedPath, normalize_path};
use gateway_routes::{PathMatch, Route};
use sim_hooks::planted;

use super::active::ActiveRoute;
use crate::message::Refusal;

pub(crate) const DOT_SEGMENT: Refusal = Refusal::BadRequest("the path has a '.' or '..' segment");
pub(crate) const AMBIGUOUS: Refusal =
    Refusal::BadRequest("the path is ambiguous: it can be read as that of another route");
/// So few routes are compared one by one.
const SCANNED_MAX: usize = 2;

#[derive(Default)]
pub(crate) struct HostRoutes {
    /// Its rules run before another route is chosen.
    pub(crate) first: Option<Arc<ActiveRoute>>,
    /// From the longest path, then in alphabetical order without case, and an exact path before the same prefix.
    by_path: Vec<Arc<ActiveRoute>>,
    /// Each length of a path, with its part of `by_path`. A binary search in each keeps a host with thousands of paths fast.
    lengths: Vec<(usize, Range<usize>)>,
    by_regex: Vec<Arc<ActiveRoute>>,
    /// Those that only a name leads to.
    unmatched: Vec<Arc<ActiveRoute>>,
    fallback: Option<Arc<HostRoutes>>,
    has_restricted_routes: bool,
}

/// How a path is compared with a route's.
#[derive(Clone, Copy)]
enum Reading {
    Decoded,
    Undecoded,
    /// Express and IIS ignore case.
    AnyCase,
    /// In PCRE and Python, `$` also matches before a final line feed.
    BeforeLineFeed,
}

impl HostRoutes {
    pub(super) fn new(mut routes: Vec<Arc<ActiveRoute>>, fallback: Option<Arc<HostRoutes>>) -> HostRoutes {
        routes.sort_by_cached_key(|route| {
            let (Route { matching, path, .. }, key) = (&route.settings, sort_key(route));
            let by_path = (Reverse(key.len()), key.to_ascii_lowercase(), matching.kind != PathMatch::Exact);
            (by_path, matching.regex.is_none(), matching.order, Reverse(matching.bindings()), path.len())
        });
        let has_restricted_routes = routes.iter().any(|route| route.settings.is_restricted())
            || fallback.as_ref().is_some_and(|fallback| fallback.has_restricted_routes);
        let mut host = HostRoutes { fallback, has_restricted_routes, ..HostRoutes::default() };
        for route in routes {
            let Route { matching, path, .. } = &route.settings;
            match matching.kind {
                PathMatch::First => drop(host.first.get_or_insert(route)),
                PathMatch::None => host.unmatched.push(route),
                _ if matching.regex.is_some() && path.is_empty() => host.by_regex.push(route),
                _ => host.by_path.push(route),
            }
        }
        for group in host.by_path.chunk_by(|a, b| sort_key(a).len() == sort_key(b).len()) {
            let start = host.lengths.last().map_or(0, |(_, earlier)| earlier.end);
            host.lengths.push((sort_key(&group[0]).len(), start..start + group.len()));
        }
        host
    }

    /// The route of a path. It is refused if a backend could read it as one that another route guards.
    ///
    /// `sent` is the client's spelling of it, unless a rule has made it.
    pub(crate) fn find(
        &self,
        path: &DecodedPath<'_>,
        sent: Option<&str>,
    ) -> Result<&Arc<ActiveRoute>, Refusal> {
        let found = self.choose(path, Reading::Decoded).ok_or(Refusal::NoRoute)?;
        self.check_case(path, found)?;
        let is_odd = |byte: &u8| matches!(byte, b';' | b'\\' | b'\n');
        // A plain path is its own spelling, and has no other reading.
        if sent.is_some_and(|sent| sent.len() == path.len()) && !path.iter().any(is_odd) {
            return Ok(found);
        }
        let before_line_feed = self.choose(path, Reading::BeforeLineFeed);
        planted!(LineFeedPassesDollar => let before_line_feed = None);
        check_rival(found, before_line_feed, |_| true)?;
        if let Some(normal) = sent.and_then(normalize_path) {
            check_rival(found, self.choose(normal.as_bytes(), Reading::Undecoded), Route::is_guarded)?;
        }
        for reading in path.lenient_readings(sent) {
            check_rival(found, self.choose(&reading, Reading::Decoded), Route::is_guarded)?;
            self.check_case(&reading, found)?;
        }
        Ok(found)
    }

    /// The route that a backend's `X-Accel-Redirect: @NAME` means.
    pub(crate) fn of_location(&self, name: &str) -> Option<&Arc<ActiveRoute>> {
        let is_it =
            |route: &&Arc<ActiveRoute>| route.settings.matching.location_name.as_deref() == Some(name);
        self.unmatched.iter().chain(&self.by_path).chain(&self.by_regex).find(is_it)
    }

    /// Only among this host's routes, so that a route cannot borrow another site's.
    pub(crate) fn named(&self, name: &str) -> Option<&Arc<ActiveRoute>> {
        let mut all = self.unmatched.iter().chain(&self.by_path).chain(&self.by_regex);
        all.find(|route| route.settings.name == name).or_else(|| self.fallback.as_ref()?.named(name))
    }

    fn check_case(&self, path: &[u8], found: &Arc<ActiveRoute>) -> Result<(), Refusal> {
        if !self.has_restricted_routes {
            return Ok(());
        }
        check_rival(found, self.choose(path, Reading::AnyCase), Route::is_restricted)
    }

    fn choose(&self, path: &[u8], reading: Reading) -> Option<&Arc<ActiveRoute>> {
        let fits_regex = |route: &Route| {
            route.matching.regex.as_ref().is_none_or(|regex| {
                regex.0.is_match(path)
                    || (matches!(reading, Reading::BeforeLineFeed) && regex.matches_before_line_feed(path))
            })
        };
        let fits = |route: &&Arc<ActiveRoute>| {
            fits_path(&route.settings, path, reading) && fits_regex(&route.settings)
        };
        let longest = self.lengths.iter().find_map(|(length, range)| {
            let group = &self.by_path[range.clone()];
            let start = path.get(..*length)?;
            if group.len() <= SCANNED_MAX || matches!(reading, Reading::Undecoded) {
                return group.iter().find(fits);
            }
            let lower = u8::to_ascii_lowercase;
            let first =
                group.partition_point(|route| sort_key(route).iter().map(lower).lt(start.iter().map(lower)));
            group[first..].iter().take_while(|route| sort_key(route).eq_ignore_ascii_case(start)).find(fits)
        });
        let is_final = |route: &&Arc<ActiveRoute>| {
            let matching = &route.settings.matching;
            matches!(matching.kind, PathMatch::Exact | PathMatch::FinalPrefix) || matching.regex.is_some()
        };
        let by_regex = || self.by_regex.iter().find(|route| fits_regex(&route.settings));
        longest
            .filter(is_final)
            .or_else(by_regex)
            .or(longest)
            .or_else(|| self.fallback.as_ref()?.choose(path, reading))
    }
}

/// The root is the same prefix with or without its slash.
fn sort_key(route: &ActiveRoute) -> &[u8] {
    match &route.settings.decoded_path[..] {
        b"/" => b"",
        path => path,
    }
}

fn fits_path(route: &Route, path: &[u8], reading: Reading) -> bool {
    let prefix =
        if matches!(reading, Reading::Undecoded) { route.path.as_bytes() } else { &route.decoded_path };
    let fits = |(start, rest): (&[u8], &[u8])| {
        let is_same = if matches!(reading, Reading::AnyCase) {
            start.eq_ignore_ascii_case(prefix)
        } else {
            start == prefix
        };
        is_same
            && match route.matching.kind {
                PathMatch::Segments => rest.is_empty() || rest.starts_with(b"/"),
                PathMatch::Exact => rest.is_empty(),
                _ => true,
            }
    };
    prefix.is_empty() || path.split_at_checked(prefix.len()).is_some_and(fits)
}

fn check_rival(
    found: &Arc<ActiveRoute>,
    rival: Option<&Arc<ActiveRoute>>,
    matters: fn(&Route) -> bool,
) -> Result<(), Refusal> {
    match rival.filter(|rival| !Arc::ptr_eq(rival, found) && matters(&rival.settings)) {
        Some(_) => Err(AMBIGUOUS),
        None => Ok(()),
    }
}
