//! Finds the instance that a service's name stands for, so that the name which registered an instance also removes it.

use report::escape;
use serde_json::Value;

use crate::failure::Failure;

/// The id of the instance of `service` that was registered without an id, in the registry's listing.
///
/// # Errors
/// There are several, and the caller may mean any of them.
pub(super) fn derived_id<'a>(listing: &'a Value, service: &str) -> Result<Option<&'a str>, Failure> {
    let instances = listing["instances"].as_array().map_or(&[][..], Vec::as_slice);
    let id_if_derived = |instance: &'a Value| {
        let (id, address) = (instance["id"].as_str()?, instance["address"].as_str()?);
        (id == format!("{service}-{address}-{}", instance["port"])).then_some(id)
    };
    match Vec::from_iter(instances.iter().filter_map(id_if_derived))[..] {
        [] => Ok(None),
        [id] => Ok(Some(id)),
        ref ids => Err(Failure::new(format_args!("the service {service:?} has {} instances", ids.len()))
            .next(format_args!("name one: {}", escape::controls(ids.join(", "))))),
    }
}
