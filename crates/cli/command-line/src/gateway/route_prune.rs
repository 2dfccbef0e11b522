//! `althing route apply --prune`: which stored routes a new import makes stale.
//!
//! A route is stale if it was imported for the same gateways, is not among the new routes, and has the `source` of a new route. Where
//! one of the two has no `source`, it must serve one of the new route's hosts on the same listener. A route written by hand is never stale.

use gateway_proxy::route::{PathMatch, Route, Spec, without_family};
use serde_json::Value;

struct Imported<'a> {
    route: Route,
    /// `None` for an import by a release before cluster version 4, and for one from a pipe.
    source: Option<&'a Value>,
}

pub(super) fn has_imports(specs: &[Spec]) -> bool {
    specs.iter().any(|spec| Imported::of(spec).is_some())
}

/// Their names.
pub(super) fn stale_routes(new: &[Spec], stored: &[&Spec]) -> Vec<String> {
    replaced_routes(new, stored, |new, old| new.supersedes(old))
}

/// The names under which 0.4.0 imported some of `new`. They go even without `--prune`, because both would match the same requests.
pub(super) fn renamed_routes(new: &[Spec], stored: &[&Spec]) -> Vec<String> {
    replaced_routes(new, stored, |new, old| {
        old.source.is_none()
            && new.route.hosts == old.route.hosts
            && new.route.claim().is_some_and(|claim| old.route.claim() == Some(claim))
            && new.supersedes(old)
    })
}

fn replaced_routes(
    new: &[Spec],
    stored: &[&Spec],
    replaces: impl Fn(&Imported<'_>, &Imported<'_>) -> bool,
) -> Vec<String> {
    let imported: Vec<_> = new.iter().filter_map(Imported::of).collect();
    let others = stored.iter().filter(|old| new.iter().all(|spec| spec.get("name") != old.get("name")));
    let replaced = others
        .filter_map(|old| Imported::of(old))
        .filter(|old| imported.iter().any(|new| replaces(new, old)));
    replaced.map(|old| old.route.name).collect()
}

impl Imported<'_> {
    /// Without a `source`, an imported route is known by nginx's defaults and by its port in its name.
    fn of(spec: &Spec) -> Option<Imported<'_>> {
        let (route, source) =
            (Route::parse(spec).ok()?, spec.get("source").filter(|source| source.is_string()));
        let is_in_name = |listener: &String| route.name.contains(&format!("-{}-", without_family(listener)));
        let looks_imported = route.has_nginx_defaults && route.matching.listeners.iter().any(is_in_name);
        (source.is_some() || looks_imported).then_some(Imported { route, source })
    }

    fn supersedes(&self, old: &Imported<'_>) -> bool {
        // Such a route may only close one file's refused names, in front of the default server of another.
        let closes =
            |it: &Imported<'_>| it.route.matching.kind == PathMatch::First && it.route.hosts == ["*"];
        let is_same_import = match self.source.zip(old.source) {
            Some((new, old)) => new == old,
            None => {
                !(closes(self) || (closes(old) && old.source.is_some()))
                    && self.route.shares_a_listener_with(&old.route)
                    && self.route.hosts.iter().any(|host| old.route.hosts.contains(host))
            }
        };
        is_same_import && self.route.matching.gateways == old.route.matching.gateways
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_leftovers_of_the_same_import_are_stale() {
        let route = |fields: Value| {
            let mut spec = json!({ "name": "old-80-a", "host": "a.test", "listeners": "80", "defaults": "nginx", "rules": "return 204" });
            spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            spec.as_object().unwrap().clone()
        };
        let new = [route(
            json!({ "name": "new", "source": "/a.conf", "host": ["a.test", "*"], "listeners": "80/ipv4" }),
        )];
        for (fields, is_stale) in [
            (json!({ "source": "/a.conf", "host": "deleted.test" }), true),
            (json!({ "source": "/b.conf" }), false),
            (json!({}), true),
            (json!({ "name": "new" }), false),
            (json!({ "name": "by-hand" }), false),
            (json!({ "host": "b.test" }), false),
            (json!({ "listeners": "80/ipv6" }), false),
            (json!({ "source": "/b.conf", "host": "*", "match": "first" }), false),
            (json!({ "source": "/a.conf", "gateways": "other" }), false),
        ] {
            assert_eq!(
                stale_routes(&new, &[&route(fields.clone())]).len(),
                usize::from(is_stale),
                "{fields}"
            );
        }
        assert!(!has_imports(&[route(json!({ "name": "by-hand" }))]));

        let renamed = |fields| renamed_routes(&new, &[&route(fields)]).len();
        assert_eq!(renamed(json!({ "host": ["a.test", "*"] })), 1);
        assert_eq!(renamed(json!({ "host": ["a.test", "*"], "path": "/api" })), 0);
        assert_eq!(renamed(json!({ "host": ["a.test", "*"], "source": "/a.conf" })), 0);
        assert_eq!(renamed(json!({})), 0);
    }
}
