//! Imported routes for a cluster at version 3, which knows no address families and no host `(none)`.
//!
//! An import has to work before an upgrade is finalized. Its routes then serve both families, as those of 0.4.0 did, except that a
//! `deny` list also refuses the family that nginx does not listen on.

use std::collections::BTreeSet;

use gateway_proxy::route::{DISPENSABLE_FIELDS, FAMILIES, NO_HOST, Spec, without_family};
use serde_json::Value;

/// The first cluster version that stores an import as it is.
pub(super) const EXACT_IMPORTS_SINCE: u8 = 4;

/// What [`for_version_3`] loses.
pub(super) const DIFFERENCES: &str = "cluster version 3 cannot store these routes exactly. A site that listens on only IPv4 or only IPv6 \
    is served on both, unless it has a deny list or the gateway's --listen names the family. A request without a Host goes to the \
    default server. Import and apply again after `althing upgrade finalize`";

/// All addresses of each of [`FAMILIES`].
const EVERYBODY: [&str; 2] = ["0.0.0.0/0", "::/0"];

/// Routes that were written by hand stay as they are. Where the two families have different routes for a host, those of IPv4 win.
pub(super) fn for_version_3(specs: &[Spec]) -> Vec<Spec> {
    let mut on_ipv4 = BTreeSet::new();
    for spec in specs.iter().filter(|spec| is_imported(spec)) {
        for port in texts(spec, "listeners").into_iter().filter_map(|name| name.strip_suffix(FAMILIES[0])) {
            on_ipv4.extend(texts(spec, "host").into_iter().map(|host| (port, host)));
        }
    }
    let convert = |spec: &Spec| if is_imported(spec) { convert(spec, &on_ipv4) } else { Some(spec.clone()) };
    specs.iter().filter_map(convert).collect()
}

/// `None` if no request would reach it. `on_ipv4` has the port and host of each route for IPv4 alone.
fn convert(spec: &Spec, on_ipv4: &BTreeSet<(&str, &str)>) -> Option<Spec> {
    let (all_hosts, all_listeners) = (texts(spec, "host"), texts(spec, "listeners"));
    let is_served = |listener: &str, host: &str| {
        let is_taken = listener.strip_suffix(FAMILIES[1]).is_some_and(|port| on_ipv4.contains(&(port, host)));
        host != NO_HOST && !is_taken
    };
    let hosts: Vec<_> =
        all_hosts.iter().filter(|host| all_listeners.iter().any(|name| is_served(name, host))).collect();
    let listeners: Vec<_> =
        all_listeners.iter().filter(|name| all_hosts.iter().any(|host| is_served(name, host))).collect();
    if hosts.is_empty() {
        return None;
    }
    let mut converted = spec.clone();
    converted.retain(|field, _| !DISPENSABLE_FIELDS.contains(&field.as_str()));
    converted["host"] = hosts.into_iter().copied().collect();
    converted["listeners"] = listeners.iter().map(|name| without_family(name)).collect();
    if let Some(Value::Array(denied)) = converted.get_mut("deny") {
        for (family, others) in FAMILIES.into_iter().zip(EVERYBODY.into_iter().rev()) {
            if listeners.iter().any(|name| name.ends_with(family)) && !denied.contains(&others.into()) {
                denied.push(others.into());
            }
        }
    }
    Some(converted)
}

fn is_imported(spec: &Spec) -> bool {
    spec.get("defaults").is_some_and(|name| name == "nginx")
        && ["host", "listeners"].iter().all(|field| !texts(spec, field).is_empty())
}

/// The items of a field that is a list.
fn texts<'a>(spec: &'a Spec, field: &str) -> Vec<&'a str> {
    spec.get(field).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests {
    use gateway_proxy::route::{Generation, Route};
    use serde_json::json;

    use super::*;

    fn route(fields: Value) -> Spec {
        let mut spec =
            json!({ "name": "a", "defaults": "nginx", "service": "a" }).as_object().unwrap().clone();
        spec.extend(fields.as_object().unwrap().clone());
        spec
    }

    #[test]
    fn an_import_fits_version_3_and_a_deny_list_refuses_the_other_family() {
        let imported = [
            json!({ "host": ["a.test", "*"], "listeners": ["80/ipv4"], "deny": ["192.0.2.1"], "source": "/a.conf" }),
            json!({ "host": ["a.test"], "listeners": ["80/ipv6", "443"], "location_name": "app" }),
            json!({ "host": ["b.test", "*"], "listeners": ["80/ipv6"] }),
            json!({ "host": ["(none)"], "listeners": ["80"] }),
        ];
        let expected = [
            json!({ "host": ["a.test", "*"], "listeners": ["80"], "deny": ["192.0.2.1", "::/0"] }),
            json!({ "host": ["a.test"], "listeners": ["443"] }),
            json!({ "host": ["b.test"], "listeners": ["80"] }),
        ];
        let converted = for_version_3(&imported.map(route));
        assert_eq!(converted, expected.map(route));
        assert!(converted.iter().all(|spec| Route::parse(spec).unwrap().needs.0 < Generation::RealIp));
    }

    #[test]
    fn a_route_that_was_written_by_hand_keeps_its_family() {
        let own = [route(json!({ "defaults": "althing", "host": ["a.test"], "listeners": ["80/ipv4"] }))];
        assert_eq!(for_version_3(&own), own);
    }
}
