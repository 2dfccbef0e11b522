//! Notices changes of a source's users and settings during an import, since replication does not carry them.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use migrate::Endpoint;
use redis_machine::Settings;
use report::failure::Failure;
use report::output;

use super::connection::Connection;
use crate::assessment::excerpt;

/// The users and settings that a Redis showed when an import began.
pub struct Baseline {
    endpoint: Endpoint,
    /// By names such as "user ann".
    values: BTreeMap<String, String>,
}

impl Baseline {
    pub(crate) async fn read(endpoint: &Endpoint) -> Result<Baseline, Failure> {
        let (mut connection, mut values) = (Connection::open(endpoint).await?, BTreeMap::new());
        for line in connection.call("ACL LIST").await?.items() {
            let name = excerpt(line.text().split(' ').nth(1).unwrap_or_default());
            values.insert(format!("user {name}"), line.text());
        }
        for [name, value] in connection.call("CONFIG GET *").await?.items().as_chunks().0 {
            if Settings::has_effect(&name.text()) {
                values.insert(format!("setting {}", name.text()), value.text());
            }
        }
        Ok(Baseline { endpoint: endpoint.clone(), values })
    }

    /// Reads the source again, and warns of each user or setting that was added, changed or deleted.
    pub fn warn_of_changes(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let now = match Baseline::read(&self.endpoint).await {
                Ok(now) => now.values,
                Err(failure) => {
                    return output::warning(format_args!(
                        "users and settings were not checked again: {}",
                        failure.what()
                    ));
                }
            };
            let names = BTreeSet::from_iter(self.values.keys().chain(now.keys()));
            for name in names.into_iter().filter(|name| self.values.get(*name) != now.get(*name)) {
                output::warning(format_args!(
                    "{name} changed at the source during the import: change it in the keyspace too"
                ));
            }
        })
    }
}
