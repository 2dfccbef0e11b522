//! A member's copy of the silences: one JSON list, replaced atomically. It is stored data: add fields with defaults, and rename none.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use encryption::{FileReader, FileWriter, Keyring};
use types::sync::lock;

use crate::silences::Silence;
use crate::state::{Monitor, now_ms};

const FILE: &str = "silences";

pub(crate) struct SilenceFile {
    directory: PathBuf,
    keys: Option<Keyring>,
    /// `None` if the file may have other contents, or an earlier key.
    written: Option<Vec<Silence>>,
}

impl SilenceFile {
    /// A damaged file counts as empty, because the other members have copies.
    pub(crate) fn open(directory: &Path, keys: Option<Keyring>) -> (SilenceFile, Vec<Silence>) {
        let path = directory.join(FILE);
        let read =
            FileReader::read_all(&path, keys.as_ref()).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        if let Err(error) = &read
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot read the silences of anomalies");
        }
        let written = read.is_err().then(Vec::new);
        (SilenceFile { directory: directory.to_owned(), keys, written }, read.unwrap_or_default())
    }

    fn write(&mut self, silences: Vec<Silence>) -> io::Result<()> {
        if self.written.as_ref() == Some(&silences) {
            return Ok(());
        }
        let path = self.directory.join(FILE);
        let temporary = path.with_extension("tmp");
        let mut file = File::create(&temporary)?;
        let mut writer = FileWriter::new(&mut file, self.keys.as_ref())?;
        writer.write_all(&serde_json::to_vec(&silences)?)?;
        writer.finish()?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        File::open(&self.directory)?.sync_all()?;
        self.written = Some(silences);
        Ok(())
    }
}

impl Monitor {
    /// Merges a peer's silences, and has any news saved in the background.
    pub(crate) fn learn_silences(&self, others: &[Silence]) {
        let silences = &mut self.state().silences;
        let before = silences.all();
        silences.merge(now_ms(), others);
        if silences.all() != before {
            self.unsaved.notify_one();
        }
    }

    pub(crate) async fn keep_silences_saved(self: Arc<Self>) {
        loop {
            self.clone().save_silences().await;
            self.unsaved.notified().await;
        }
    }

    /// A failure is only logged: a bad disk may be the very thing to silence.
    pub(crate) async fn save_silences(self: Arc<Self>) {
        let save = move || {
            let mut file = lock(&self.file);
            let silences = self.state().silences.all();
            file.write(silences)
        };
        if let Ok(Err(error)) = serving::spawn_blocking(save).await {
            tracing::warn!(%error, "cannot save the silences of anomalies");
        }
    }
}
