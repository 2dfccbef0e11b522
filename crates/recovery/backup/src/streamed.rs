//! Exports a model that has no exporter of its own.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use api_types::backup::Encoder;
use futures_util::StreamExt;
use http_body_util::BodyExt;
use keyspaces::export::{Export, Exporter, Request, Stopped};
use keyspaces::{GroupId, Keyspaces, Model};
use member::Context;
use service_kit::{Backup, BackupMethod};
use serving::routes::Pending;

use crate::file::with_checksum;

pub(crate) fn exporters(context: &Context) -> BTreeMap<&'static str, Arc<dyn Exporter>> {
    let methods = context.backup_methods();
    let exporter = |model: &Arc<dyn Model>| {
        let streamed = || match methods.get(model.name())? {
            BackupMethod::Streams(backup) => {
                Some(Arc::new(Streamed { model: model.name(), backup: backup.clone() }) as Arc<dyn Exporter>)
            }
            BackupMethod::ByClient => None,
        };
        Some((model.name(), model.exporter().or_else(streamed)?))
    };
    context.keyspaces.models().iter().filter_map(exporter).collect()
}

/// For a model without an exporter of its own. It needs a quorum.
struct Streamed {
    model: &'static str,
    backup: Arc<dyn Backup>,
}

impl Exporter for Streamed {
    fn running<'a>(
        &'a self,
        _: &'a Keyspaces,
        _: GroupId,
        request: &'a Request,
    ) -> Pending<'a, io::Result<Export>> {
        Box::pin(async move {
            let body = self
                .backup
                .export(&request.keyspace)
                .await
                .map_err(|error| io::Error::other(error.message))?;
            Ok(with_checksum(&Encoder::start(self.model)?.1, Export::of(body.into_data_stream().boxed())))
        })
    }

    fn stopped(&self, _: &Stopped<'_>) -> io::Result<Export> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
