//! Gives a mirror its source's keyspaces, options and shards. Where they run is the mirror's own choice.

use bytes::Bytes;
use keyspaces::{Catalog, CatalogError, Keyspace, Member, RELAY, Spec};
use types::Wire;

use crate::parts::mirrored;

/// An item of the relay log.
pub(crate) struct Keyspaces {
    pub(crate) catalog: Catalog,
    /// The keyspaces with a ring that are new at the source. One of the same name here holds other data.
    pub(crate) emptied: Vec<String>,
}

types::wire_fields! { Keyspaces { catalog, emptied } }

/// Changes when the mirror's catalog must, and not when replicas of the source move.
pub(crate) fn definitions(catalog: &Catalog) -> Bytes {
    let definition = |it: &Keyspace| {
        format!(
            "{:?}",
            (
                &it.name,
                &it.model,
                &it.options,
                &it.layout,
                it.groups.len(),
                it.ring.as_ref().map(|ring| ring.id)
            )
        )
    };
    mirrored(catalog).map(definition).collect::<Vec<_>>().to_bytes()
}

/// Whether a mirror's keyspace can take over an option with this value.
pub(crate) type Fits<'a> = &'a dyn Fn(&Keyspace, &str, &str) -> bool;

/// The catalog of a mirror with these `members`, after it has taken over the source's keyspaces.
pub(crate) fn conform(
    own: &Catalog,
    members: &[Member],
    Keyspaces { catalog, emptied }: &Keyspaces,
    fits: Fits<'_>,
) -> Result<Catalog, CatalogError> {
    let mut next = own.clone();
    // A former source keeps its memory-only keyspaces for a switch back, unless the new source needs their names.
    let is_kept =
        |it: &Keyspace| it.is_memory_only() && mirrored(catalog).all(|source| source.name != it.name);
    for keyspace in own.keyspaces().iter().filter(|keyspace| keyspace.model != RELAY && !is_kept(keyspace)) {
        if emptied.contains(&keyspace.name)
            || keyspace.is_memory_only()
            || mirrored(catalog)
                .all(|source| (&source.name, &source.model) != (&keyspace.name, &keyspace.model))
        {
            next = next.delete(&keyspace.name)?;
        }
    }
    for source in mirrored(catalog) {
        let name = &source.name;
        let shards = source.groups.len() as u32;
        next = match next.keyspace(name).map(|keyspace| keyspace.groups.len() as u32) {
            None => next.create(&spec_of(source, own), members)?,
            Some(present) if present < shards => next.add_shards(name, shards - present, members)?,
            Some(present) if present > shards => next.truncate_shards(name, shards)?,
            Some(_) => next,
        };
        let Some(present) = next.keyspace(name).cloned() else { continue };
        for option in present.options.keys() {
            next = next.without_option(name, option)?;
        }
        for (option, value) in source.options.iter().filter(|(option, value)| fits(&present, option, value)) {
            next = next.with_default_option(name, option, value)?;
        }
        next = next.with_layout(name, source.layout.clone())?;
    }
    Ok(next)
}

/// As many replicas as the source has, if there are members for them. A keyspace that was here before keeps its number.
fn spec_of(source: &Keyspace, own: &Catalog) -> Spec {
    let earlier = own.keyspace(&source.name).filter(|earlier| earlier.model == source.model);
    let replicas =
        earlier.unwrap_or(source).replicas.map(|replicas| replicas.min(own.eligible().len().max(1) as u32));
    let secret = source.ring.as_ref().map(|ring| ring.secret.clone()).unwrap_or_default();
    Spec {
        shards: source.groups.len().max(1) as u32,
        replicas,
        secret,
        ..Spec::new(&source.name, &source.model, source.protocol)
    }
}

#[cfg(test)]
mod tests {
    use types::NodeId;

    use super::*;

    fn members(count: u64) -> Vec<Member> {
        (1..=count)
            .map(|id| Member {
                id: NodeId(id),
                peer_urls: vec![format!("http://m{id}:2380")],
                is_voter: true,
            })
            .collect()
    }

    fn catalog(members: &[Member], specs: &[Spec]) -> Catalog {
        let registered = members.iter().fold(Catalog::default(), |catalog, member| {
            catalog.with_zone(member.id, None).with_full_member(member.id)
        });
        let created = specs.iter().fold(registered, |catalog, spec| catalog.create(spec, members).unwrap());
        Catalog::from_bytes(created.to_bytes()).unwrap()
    }

    #[test]
    fn a_smaller_mirror_takes_the_keyspaces_and_keeps_only_its_relay_log() {
        let quorum = [("w".to_owned(), "3".to_owned()), ("hints".to_owned(), "off".to_owned())];
        let fits =
            |it: &Keyspace, option: &str, value: &str| option != "w" || value.parse().ok() <= it.replicas;
        let conform =
            |own: &Catalog, members: &[Member], source: &Keyspaces| conform(own, members, source, &fits);
        let carts = Spec {
            replicas: Some(3),
            options: quorum.into(),
            secret: vec![7; 32],
            ..Spec::new("carts", keyspaces::EVENTUAL, 0)
        };
        let source = Keyspaces { catalog: catalog(&members(3), &[carts]), emptied: Vec::new() };
        let own = catalog(&members(1), &[Spec::new(RELAY, RELAY, 1), Spec::new("stray", "etcd", 1)]);
        let next = conform(&own, &members(1), &source).unwrap();
        assert_eq!(next.keyspaces().iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["carts", RELAY]);
        let carts = next.keyspace("carts").unwrap();
        assert_eq!(
            (carts.replicas, carts.options.keys().map(String::as_str).collect::<Vec<_>>()),
            (Some(1), vec!["hints"])
        );
        assert_eq!(conform(&next, &members(1), &source).unwrap(), next);
        let again =
            conform(&next, &members(1), &Keyspaces { emptied: vec!["carts".to_owned()], ..source }).unwrap();
        assert_ne!(again.keyspace("carts").unwrap().ring, carts.ring);
    }
}
