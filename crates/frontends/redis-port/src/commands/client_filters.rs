//! The filters of `CLIENT LIST` and `CLIENT KILL`. As in Valkey, `NOT-` before a filter reverses it.

use std::sync::Arc;

use redis_machine::args::{Keyword, Options};
use redis_machine::{Error, Result, excerpt, parse_i64};

use super::clients::{LocalAddresses, open_clients};
use crate::client::Client;
use crate::session::Session;

type Filter<'a> = Box<dyn Fn(&Client) -> bool + 'a>;

/// The clients that pass all filters in `args`. `skips_caller` is the default of `SKIPME`.
pub(super) fn select(session: &Session, args: &[&[u8]], mut skips_caller: bool) -> Result<Vec<Arc<Client>>> {
    let mut clients = open_clients(&session.hub);
    let mut options = Options(args);
    while let Some(name) = options.keyword() {
        let value = options.bytes()?;
        if let ("skipme", choice @ ("yes" | "no")) = (name.as_str(), Keyword::new(value).as_str()) {
            skips_caller = choice == "yes";
            continue;
        }
        let reversed = name.as_str().strip_prefix("not-").filter(|name| !matches!(*name, "maxage" | "idle"));
        let passes = filter(session, reversed.unwrap_or(name.as_str()), value)?;
        clients.retain(|client| passes(client) != reversed.is_some());
    }
    clients.retain(|client| !skips_caller || client.id != session.client.id);
    Ok(clients)
}

fn filter<'a>(session: &Session, name: &str, value: &'a [u8]) -> Result<Filter<'a>> {
    Ok(match name {
        "id" => {
            let id = parse_i64(value).filter(|id| *id > 0);
            let id = id.ok_or(Error::fixed("ERR client-id should be greater than 0"))?;
            Box::new(move |client| client.id == id as u64)
        }
        "type" => of_type(value)?,
        "addr" => Box::new(move |client| client.address.to_string().as_bytes() == value),
        "laddr" => {
            let addresses = LocalAddresses::of(&session.hub);
            Box::new(move |client| addresses.used_by(client).as_bytes() == value)
        }
        "user" => {
            let user = user_named(session, value)?;
            Box::new(move |client| client.profile().user.as_bytes() == user)
        }
        "name" => Box::new(move |client| client.profile().name.as_bytes() == value),
        "lib-name" => Box::new(move |client| client.profile().library[0].as_bytes() == value),
        "lib-ver" => Box::new(move |client| client.profile().library[1].as_bytes() == value),
        "db" => {
            let db = redis_machine::args::database_index(value)?;
            Box::new(move |client| client.profile().db == db)
        }
        "maxage" => {
            let seconds = seconds(name, value)?;
            Box::new(move |client| client.connected.elapsed().as_secs() >= seconds)
        }
        "idle" => {
            let seconds = seconds(name, value)?;
            Box::new(move |client| client.idle_time().as_secs() >= seconds)
        }
        _ => return Err(Error::SYNTAX),
    })
}

fn of_type(name: &[u8]) -> Result<Filter<'static>> {
    Ok(match Keyword::new(name).as_str() {
        "normal" => Box::new(|client| {
            let profile = client.profile();
            !profile.is_subscriber() && !profile.is_follower
        }),
        "pubsub" => Box::new(|client| client.profile().is_subscriber()),
        "replica" | "slave" => Box::new(|client| client.profile().is_follower),
        "master" => Box::new(|_| false),
        _ => return Err(Error::new(format_args!("Unknown client type '{}'", excerpt(name)))),
    })
}

/// As for `AUTH`, the keyspace's own user comes first.
fn user_named(session: &Session, name: &[u8]) -> Result<Vec<u8>> {
    let users = session.login.user_names()?;
    let local = [name, b"@", session.hub.name.as_bytes()].concat();
    let exists = |name: &Vec<u8>| name == b"default" || users.iter().any(|user| user.as_bytes() == name);
    let found = [local, name.to_vec()].into_iter().find(exists);
    found.ok_or_else(|| Error::new(format_args!("No such user '{}'", excerpt(name))))
}

fn seconds(filter: &str, value: &[u8]) -> Result<u64> {
    match parse_i64(value) {
        Some(seconds @ 1..) => Ok(seconds.unsigned_abs()),
        Some(_) => Err(Error::new(format_args!("{filter} should be greater than 0"))),
        None => Err(Error::new(format_args!("{filter} is not an integer or out of range"))),
    }
}
