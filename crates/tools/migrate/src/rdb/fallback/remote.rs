//! A connection to the fallback server, or to one of its Sentinels.

use std::collections::BTreeMap;
use std::io;

use client::Credentials;
use redis_machine::fallback::NAME_PREFIX;
use redis_machine::follow::Position;
use redis_machine::{DbKey, DumpedKey, parse_i64};
use redis_store::Reply;
use report::failure::Failure;
use report::output;
use secret::{Secret, SecretUrl};

use crate::endpoint::{Endpoint, Login};
use crate::rdb::connection::{Connection, accepted};
use crate::rdb::detach::Stay;
use crate::rdb::primary::primaries;
use crate::rdb::replication::Replication;
use crate::rdb::source::Server;

/// The setting that holds the name by which a keyspace knows its fallback.
pub(super) const ANNOUNCED: &str = "replica-announce-ip";

/// How to reach the server and its Sentinels.
pub struct Access {
    /// `redis://` or `rediss://`, with a login that may reconfigure the server.
    pub url: SecretUrl,
    /// For TLS, and the login if the URL has none.
    pub credentials: Credentials,
    /// The server's login is never sent to its Sentinels: whoever may publish there can announce one.
    pub sentinel_login: Login,
}

pub(super) struct Remote {
    pub(super) endpoint: Endpoint,
    pub(super) connection: Connection,
}

/// Named values, as of `INFO`.
pub(super) struct Fields(BTreeMap<String, String>);

impl Fields {
    /// Empty if there is no such field.
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }
}

impl Remote {
    pub(super) async fn connect(endpoint: Endpoint) -> Result<Remote, Failure> {
        let connection = Server(endpoint.clone()).connect().await;
        let connection = connection
            .map_err(|error| Failure::new(format_args!("cannot connect to {endpoint}: {error}")))?;
        Ok(Remote { endpoint, connection })
    }

    pub(super) fn failure(&self, error: io::Error) -> Failure {
        Failure::new(format_args!("{}: {error}", self.endpoint))
    }

    /// The strings and numbers of the reply, at any depth.
    pub(super) async fn call(&mut self, command: &[&str]) -> Result<Vec<String>, Failure> {
        self.send(&Vec::from_iter(command.iter().map(|word| word.as_bytes()))).await?;
        let words = self.read(command[0]).await?;
        Ok(words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect())
    }

    /// Runs a command that answers with names and values in turn.
    pub(super) async fn fields(&mut self, command: &[&str]) -> Result<Fields, Failure> {
        Ok(Fields(
            self.call(command)
                .await?
                .as_chunks::<2>()
                .0
                .iter()
                .map(|pair| (pair[0].clone(), pair[1].clone()))
                .collect(),
        ))
    }

    pub(super) async fn info(&mut self) -> Result<Fields, Failure> {
        let text = self.call(&["INFO"]).await?.concat();
        let pairs = text.lines().filter_map(|line| line.split_once(':'));
        Ok(Fields(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    pub(super) async fn setting(&mut self, name: &str) -> Result<String, Failure> {
        Ok(self.call(&["CONFIG", "GET", name]).await?.pop().unwrap_or_default())
    }

    /// Sets what the server tells its primary: its address, and its login.
    pub(super) async fn set_identity(
        &mut self,
        announced: &str,
        login: &[Secret<Vec<u8>>],
    ) -> Result<(), Failure> {
        let (user, password): (&[u8], &[u8]) = match login {
            [] => (b"", b""),
            [password] => (b"default", password.expose()),
            [user, password, ..] => (user.expose(), password.expose()),
        };
        self.send(&[
            b"CONFIG",
            b"SET",
            ANNOUNCED.as_bytes(),
            announced.as_bytes(),
            b"masteruser",
            user,
            b"masterauth",
            password,
        ])
        .await?;
        self.read("CONFIG").await.map(drop)
    }

    /// Many servers have no file that they may write, so a refusal is only a warning.
    pub(super) async fn save_settings(&mut self) {
        if let Err(failure) = self.call(&["CONFIG", "REWRITE"]).await {
            output::warning(format_args!(
                "the server's new role will not survive its restart: {}",
                failure.what()
            ));
        }
    }

    /// Its stream after a position, if it still has that; otherwise a snapshot.
    pub(super) async fn replicate(&self, after: Option<&Position>) -> Result<Replication, Failure> {
        let found = primaries(&Server(self.endpoint.clone())).await.map_err(|error| self.failure(error))?;
        found[0].replicate(after, Stay::Brief).await.map_err(|error| self.failure(error))
    }

    /// Those of `keys` that exist.
    pub(super) async fn dump(&mut self, keys: &[DbKey]) -> Result<Vec<DumpedKey>, Failure> {
        let mut dumped = Vec::new();
        for keys in keys.chunk_by(|left, right| left.db == right.db) {
            self.call(&["SELECT", &keys[0].db.to_string()]).await?;
            for DbKey { key, .. } in keys {
                self.send(&[b"DUMP", key]).await?;
                self.send(&[b"PEXPIRETIME", key]).await?;
            }
            for DbKey { db, key } in keys {
                let payload = self.read("DUMP").await?.pop();
                let expires_ms = parse_i64(&self.read("PEXPIRETIME").await?.concat()).filter(|ms| *ms >= 0);
                dumped.extend(payload.map(|it| DumpedKey {
                    db: *db,
                    name: key.clone(),
                    expires_ms,
                    payload: it.into(),
                }));
            }
        }
        Ok(dumped)
    }

    /// The next reply, flattened. A nil adds nothing.
    pub(super) async fn read(&mut self, command: &str) -> Result<Vec<Vec<u8>>, Failure> {
        let reply = self.connection.read().await.and_then(|reply| accepted(reply, command.as_bytes()));
        reply.map(flatten).map_err(|error| self.failure(error))
    }

    async fn send(&mut self, command: &[&[u8]]) -> Result<(), Failure> {
        self.connection.send(command).await.map_err(|error| self.failure(error))
    }
}

fn flatten(reply: Reply) -> Vec<Vec<u8>> {
    match reply {
        Reply::Nil => Vec::new(),
        Reply::Integer(number) => vec![number.to_string().into()],
        Reply::Text(bytes) => vec![bytes],
        Reply::Error(text) => vec![text.into()],
        Reply::List(items) => items.into_iter().flat_map(flatten).collect(),
    }
}

/// A new name for a fallback. It ends with what the server announces otherwise, so that this can be restored without the cluster.
pub(super) fn new_name(announced: &str) -> String {
    let name = format!("{NAME_PREFIX}{:08x}", rand::random::<u32>());
    match own_address(announced) {
        "" => name,
        own => format!("{name}.{own}"),
    }
}

/// What a server announced before it became a fallback.
pub(super) fn own_address(announced: &str) -> &str {
    announced
        .strip_prefix(NAME_PREFIX)
        .map_or(announced, |rest| rest.split_once('.').map_or("", |(_, own)| own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_the_address_that_the_server_announced() {
        for own in ["", "10.0.0.7", "redis1.example.org", "::1"] {
            assert_eq!(own_address(&new_name(&new_name(own))), own);
        }
    }
}
