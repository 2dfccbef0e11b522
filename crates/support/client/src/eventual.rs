//! An eventual keyspace, as a command reaches it.

use std::time::Duration;

use api_types::eventual::{Entry, KeyPage, PATH, RingInfo, RowPage, Written};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use types::ColdSort;

use crate::api::ApiFailure;
use crate::{Cause, Client};
use report::failure::Failure;
use report::output;
use report::table::{Cell, Table};

/// A page of a backup is read from all members twice, or written to all replicas of its keys.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The keyspace of `--keyspace`.
pub struct Target {
    client: Client,
    /// As the member that answered saw it.
    pub ring: RingInfo,
}

impl Target {
    /// `None` unless `--keyspace` names an eventual keyspace. If no endpoint can be reached, the caller's own request will say so.
    ///
    /// # Errors
    /// The user is refused, or every member that knows the keyspace says that it cannot serve it.
    pub fn find(client: &Client) -> BoxFuture<'_, Result<Option<Target>, Failure>> {
        Box::pin(async move {
            let Some(name) = client.keyspace().filter(|name| *name != api_types::DEFAULT_KEYSPACE) else {
                return Ok(None);
            };
            let client = client.without_login();
            match client.api_get(&format!("{PATH}/{name}")).await {
                Ok(ring) => Ok(Some(Target { client, ring })),
                Err(ApiFailure::Unserved(error)) if error.cause == Cause::Unavailable => Err(error.into()),
                Err(failure @ ApiFailure::Refused { .. }) if is_of_known_keyspace(&failure) => {
                    Err(failure.into())
                }
                Err(_) => Ok(None),
            }
        })
    }

    /// As [`find`](Target::find), for a keyspace that must be eventual.
    ///
    /// # Errors
    /// It is not, or cannot be reached.
    pub fn open(client: &Client) -> BoxFuture<'_, Result<Target, Failure>> {
        Box::pin(async move {
            let name = client.keyspace().ok_or_else(|| {
                Failure::new("this needs a keyspace of the model eventual").next("--keyspace NAME")
            })?;
            let client = client.without_login();
            Ok(Target { ring: client.api_get(&format!("{PATH}/{name}")).await?, client })
        })
    }

    /// As [`find`](Target::find), but a write with a context cannot go to another model.
    ///
    /// # Errors
    /// As for `find`, or with a context as for [`open`](Target::open).
    pub async fn for_write(client: &Client, has_context: bool) -> Result<Option<Target>, Failure> {
        if has_context { Target::open(client).await.map(Some) } else { Target::find(client).await }
    }

    /// Refuses the first of these flags that was given.
    ///
    /// # Errors
    /// One was.
    pub fn refuse_flags(&self, flags: &[(&str, bool)]) -> Result<(), Failure> {
        match flags.iter().find(|(_, is_given)| *is_given) {
            Some((flag, _)) => Err(Failure::new(format_args!(
                "{flag} does not work with keyspace {}, which has the model eventual",
                self.ring.keyspace
            ))),
            None => Ok(()),
        }
    }

    /// The members of the ring and their shares.
    pub fn members_table(&self) -> Table {
        let mut table = Table::new(&["member", "state", "share of the keys"]);
        for member in &self.ring.members {
            table.add_row([
                Cell::new(&member.name),
                Cell::verdict(if member.alive { "alive" } else { "down" }, member.alive),
                Cell::new(format_args!("{} %", member.share_percent)),
            ]);
        }
        table
    }

    /// Whether answers are printed as JSON.
    pub fn prints_json(&self) -> bool {
        self.client.json
    }

    /// `None` if there is no such key.
    ///
    /// # Errors
    /// The cluster refuses, or does not answer.
    pub fn read<'a>(&'a self, key: &'a str, is_local: bool) -> BoxFuture<'a, Result<Option<Entry>, Failure>> {
        Box::pin(async move {
            match self.client.api_get(&self.path(&format!("keys/{}?local={is_local}", encode(key)))).await {
                Err(ApiFailure::Refused { code, .. }) if code == "not_found" => Ok(None),
                entry => Ok(Some(entry?)),
            }
        })
    }

    /// Puts `value`, or without one deletes.
    ///
    /// # Errors
    /// The cluster refuses, or does not answer.
    pub fn write<'a>(
        &'a self,
        key: &'a str,
        value: Option<Bytes>,
        context: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Written, Failure>> {
        Box::pin(async move {
            let query = context.map(|context| format!("?context={}", encode(context))).unwrap_or_default();
            let method = if value.is_some() { Method::PUT } else { Method::DELETE };
            let path = self.path(&format!("keys/{}{query}", encode(key)));
            Ok(self.client.api_json(method, &path, value.unwrap_or_default()).await?)
        })
    }

    /// All keys with a prefix, sorted.
    ///
    /// # Errors
    /// The cluster refuses, or does not answer.
    pub fn list<'a>(&'a self, prefix: &'a str, is_local: bool) -> BoxFuture<'a, Result<Vec<Entry>, Failure>> {
        Box::pin(async move {
            let (mut entries, mut unreachable, mut cursor) = (Vec::new(), Vec::new(), Some(0.to_string()));
            while let Some(start) = cursor {
                let path = self.path(&format!(
                    "keys?prefix={}&local={is_local}&cursor={}",
                    encode(prefix),
                    encode(&start)
                ));
                let page: KeyPage = self.client.with_timeout(PAGE_TIMEOUT).api_get(&path).await?;
                entries.extend(page.entries);
                unreachable.extend(page.unreachable);
                cursor = page.next;
            }
            unreachable.cold_sort();
            unreachable.dedup();
            if !unreachable.is_empty() {
                output::warning(format_args!(
                    "no answer from {}: keys may be missing or outdated",
                    unreachable.join(", ")
                ));
            }
            entries.cold_sort_by(|a, b| a.key.0.cmp(&b.key.0));
            Ok(entries)
        })
    }

    /// One page of rows, for a backup.
    ///
    /// # Errors
    /// The cluster refuses, or does not answer.
    pub fn export<'a>(&'a self, cursor: &'a str) -> BoxFuture<'a, Result<RowPage, Failure>> {
        Box::pin(async move {
            let path = self.path(&format!("rows?cursor={}", encode(cursor)));
            Ok(self.client.with_timeout(PAGE_TIMEOUT).api_get(&path).await?)
        })
    }

    /// Merges one page of a backup.
    ///
    /// # Errors
    /// The cluster refuses, or does not answer.
    pub fn import<'a>(&'a self, page: &'a RowPage) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let patient = self.client.with_timeout(PAGE_TIMEOUT);
            patient.api_send::<serde_json::Value>(Method::POST, &self.path("rows"), page).await?;
            Ok(())
        })
    }

    fn path(&self, resource: &str) -> String {
        format!("{PATH}/{}/{resource}", self.ring.keyspace)
    }
}

/// Whether a refusal comes from this API, which looks for the keyspace before it looks at the user.
fn is_of_known_keyspace(failure: &ApiFailure) -> bool {
    matches!(failure, ApiFailure::Refused { status, code, .. } if *status != StatusCode::NOT_FOUND && !code.is_empty())
}

fn encode(text: &str) -> String {
    percent_encode(text.as_bytes(), NON_ALPHANUMERIC).to_string()
}
