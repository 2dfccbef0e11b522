//! The hosts and paths that have recently lost a route. A request for one of them that finds no route may come from a real client.
//! Every other such request is taken for a scanner's, which a public gateway gets all day.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gateway_routes::{NO_HOST, Protocol, Route, host_prefix};
use types::Time;

/// Long enough to notice a mistake. Crawlers ask for a site that was closed on purpose for years.
const KEPT_FOR: Duration = Duration::from_secs(3600);
/// Each request without a route is compared with all of them.
const KEPT_MAX: usize = 256;

/// Oldest first.
#[derive(Clone, Default)]
pub(crate) struct FormerRoutes(VecDeque<Arc<FormerRoute>>);

struct FormerRoute {
    hosts: Vec<String>,
    path: String,
    forgotten_at: Time,
}

impl FormerRoutes {
    /// Remembers `old`, unless its `new` version matches the same requests.
    pub(super) fn note_change(&mut self, now: Time, old: &Route, new: Option<&Route>) {
        let is_kept = new.is_some_and(|new| {
            new.protocol != Protocol::Tcp
                && (&new.hosts, &new.path, &new.matching) == (&old.hosts, &old.path, &old.matching)
        });
        if is_kept || old.protocol == Protocol::Tcp {
            return;
        }
        if self.0.len() == KEPT_MAX {
            self.0.pop_front();
        }
        let (hosts, path) = (old.hosts.clone(), old.path.clone());
        self.0.push_back(Arc::new(FormerRoute { hosts, path, forgotten_at: now + KEPT_FOR }));
    }

    /// The paths that `host` has lost. It must be normalised.
    pub(crate) fn paths_of<'a>(&'a self, now: Time, host: &'a str) -> impl Iterator<Item = &'a str> {
        let recent = self.0.iter().filter(move |route| now < route.forgotten_at);
        let of_host = recent.filter(move |route| route.hosts.iter().any(|pattern| covers(pattern, host)));
        of_host.map(|route| route.path.as_str())
    }
}

fn covers(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix('*'), host_prefix(pattern)) {
        (Some(end), _) => host.ends_with(end),
        (None, Some(start)) => host.starts_with(start),
        (None, None) => pattern == if host.is_empty() { NO_HOST } else { host },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_lost_host_is_remembered_for_an_hour() {
        let spec =
            json!({ "name": "web", "service": "web", "host": ["a.test", "*.b.test", "c.*"], "path": "/api" });
        let route = Route::parse(&serde_json::from_value(spec).unwrap()).unwrap();
        let mut former = FormerRoutes::default();
        former.note_change(Time(0), &route, Some(&route));
        assert_eq!(former.paths_of(Time(0), "a.test").count(), 0);

        former.note_change(Time(0), &route, None);
        let is_lost = |now, host| former.paths_of(now, host).eq(["/api"]);
        assert_eq!(["a.test", "x.b.test", "c.test"].map(|host| is_lost(Time(0), host)), [true; 3]);
        assert_eq!(["x.a.test", "b.test", ""].map(|host| is_lost(Time(0), host)), [false; 3]);
        assert!(!is_lost(Time(0) + KEPT_FOR, "a.test"));
    }
}
