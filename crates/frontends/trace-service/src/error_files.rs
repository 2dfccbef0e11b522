//! Keeps the newest failed traces on disk, so that a crash does not erase its own evidence.
//!
//! The files form a ring of segments. Only the newest segment is rewritten, atomically, so an error costs one small write.
//! No request waits for it, and a failure is only logged: the disk may be what the errors are about.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use encryption::{FileReader, FileWriter, Keyring};
use serde::{Deserialize, Serialize};
use service_kit::Host;
use sim_hooks::{planted, reached};
use trace_spans::{Recorder, SavedPart};
use types::ColdSort;
use types::sync::lock;

const DIRECTORY: &str = "traces";
const SEGMENTS: u64 = 16;
/// A segment whose traces take this much memory takes no further trace.
const SEGMENT_BYTES: usize = 64 << 10;
/// At most about one batch is written between two pauses, which leaves the disk to the logs.
const BATCH_BYTES: usize = 4 * SEGMENT_BYTES;
const PAUSE: Duration = Duration::from_secs(1);

/// Gives `recorder` the failed traces that earlier processes left in `data_dir`, and saves new ones in the background.
pub fn keep_errors_on_disk(host: &Host, recorder: &'static Recorder, data_dir: &Path, keys: Option<Keyring>) {
    let files = Arc::new(Mutex::new(ErrorFiles::open(data_dir, keys, recorder)));
    host.spawn(serving::supervise("trace files", files, move |files| keep_saving(files, recorder)));
}

async fn keep_saving(files: Arc<Mutex<ErrorFiles>>, recorder: &'static Recorder) {
    let mut is_failing = false;
    loop {
        let errors = recorder.next_errors(BATCH_BYTES).await;
        let files = files.clone();
        let save = move || lock(&files).save(errors, recorder.reach().error_unix_us);
        let result = serving::spawn_blocking(save).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        if let Err(error) = &result
            && !is_failing
        {
            tracing::warn!(%error, "cannot save failed traces, so they will not outlive this process");
        }
        is_failing = result.is_err();
        tokio::time::sleep(PAUSE).await;
    }
}

struct ErrorFiles {
    directory: PathBuf,
    keys: Option<Keyring>,
    newest: Segment,
}

/// One file, in JSON. It is stored data: add fields with defaults, and rename none.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Segment {
    number: u64,
    /// Errors from before this time may never have been saved.
    since_unix_us: u64,
    /// In the order of their last changes.
    traces: Vec<SavedPart>,
}

impl ErrorFiles {
    fn open(data_dir: &Path, keys: Option<Keyring>, recorder: &Recorder) -> ErrorFiles {
        let mut files = ErrorFiles { directory: data_dir.join(DIRECTORY), keys, newest: Segment::default() };
        let mut segments = Vec::new();
        let mut is_damaged = false;
        for path in (0..SEGMENTS).map(|number| files.path(number)) {
            match files.read(&path) {
                Ok(segment) => segments.push(segment),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "cannot read saved traces");
                    is_damaged = true;
                }
            }
        }
        segments.cold_sort_by_key(|segment| segment.number);
        if let Some((oldest, newest)) = segments.first().zip(segments.last()) {
            reached!("a member reads the failed traces of an earlier process");
            let since_unix_us = match oldest.traces.first() {
                _ if is_damaged => recorder.reach().error_unix_us,
                Some(first) if oldest.number > 0 => newest.since_unix_us.max(first.touched_unix_ns / 1000),
                _ => newest.since_unix_us,
            };
            files.newest = newest.clone();
            recorder.restore_errors(
                segments.into_iter().flat_map(|segment| segment.traces).collect(),
                since_unix_us,
            );
        }
        files
    }

    /// The recorder has held every error since the given time.
    fn save(&mut self, errors: Vec<SavedPart>, since_unix_us: u64) -> io::Result<()> {
        let latest_unix_us = errors.last().map_or(0, |error| error.touched_unix_ns / 1000);
        self.newest.since_unix_us = self.newest.since_unix_us.max(since_unix_us);
        self.append(errors).inspect_err(|_| self.newest.since_unix_us = latest_unix_us)
    }

    fn append(&mut self, errors: Vec<SavedPart>) -> io::Result<()> {
        for error in errors {
            let is_other = |saved: &SavedPart| saved.part.trace_id != error.part.trace_id;
            let others = self.newest.traces.iter().filter(|saved| is_other(saved));
            if others.map(SavedPart::size_bytes).sum::<usize>() >= SEGMENT_BYTES {
                self.write(&self.newest)?;
                self.newest.number += 1;
                self.newest.traces.clear();
            }
            self.newest.traces.retain(is_other);
            self.newest.traces.push(error);
        }
        self.write(&self.newest)
    }

    /// Also gives the file the current key, so that an earlier one can be retired.
    fn read(&self, path: &Path) -> io::Result<Segment> {
        let keys = self.keys.as_ref();
        let segment = serde_json::from_slice(&FileReader::read_all(path, keys)?)?;
        if FileReader::open(path, keys)?.key() != keys.map(|keys| keys.current().id()) {
            self.write(&segment)?;
        }
        Ok(segment)
    }

    fn write(&self, segment: &Segment) -> io::Result<()> {
        match fs::create_dir(&self.directory) {
            Ok(()) => self.directory.parent().map_or(Ok(()), sync_directory)?,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        let temporary = self.directory.join("errors.tmp");
        let mut file = File::create(&temporary)?;
        let mut writer = FileWriter::new(&mut file, self.keys.as_ref())?;
        writer.write_all(&serde_json::to_vec(segment)?)?;
        writer.finish()?;
        planted!(ErrorTracesAreNotSynced => return fs::rename(temporary, self.path(segment.number)));
        file.sync_all()?;
        fs::rename(temporary, self.path(segment.number))?;
        sync_directory(&self.directory)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("errors-{:02}", number % SEGMENTS))
    }
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use trace_spans::{Loss, Reason, TracePart};

    use super::*;
    use crate::search::tests::part;

    #[sim_test::test]
    async fn an_error_comes_back_in_its_latest_state_and_is_not_exported_again() {
        let directory = tempfile::tempdir().unwrap();
        let (mut files, before) = start(directory.path());
        let id = failed(1).trace_id;
        for more in [failed(1), part(1, 2, 1)] {
            before.adopt(more);
            files.save(before.next_errors(BATCH_BYTES).await, 7).unwrap();
        }

        let (_, after) = start(directory.path());
        assert_eq!((after.part(id), after.loss(id)), (before.part(id), before.loss(id)));
        assert_eq!(after.reach().error_unix_us, 7);
        after.enable_export();
        after.adopt(part(1, 3, 2));
        assert_eq!(after.take_exports(10).len(), 1);
    }

    #[test]
    fn the_reach_excludes_errors_that_were_overwritten_or_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let saved = |number| SavedPart {
            part: failed(number),
            loss: Loss::default(),
            touched_unix_ns: number * 1000,
        };
        let (mut files, _) = start(directory.path());
        files.save((1..=2500).map(saved).collect(), 0).unwrap();
        assert_eq!(files.directory.read_dir().unwrap().count() as u64, SEGMENTS);

        let (_, recorder) = start(directory.path());
        let since = recorder.reach().error_unix_us;
        assert!((2..1500).contains(&since), "{since}");
        assert!(
            (1..=2500).all(|number| recorder.part(failed(number).trace_id).is_some() == (number >= since))
        );

        fs::write(files.path(files.newest.number - 1), "{").unwrap();
        let (_, recorder) = start(directory.path());
        assert!(recorder.reach().error_unix_us > 2500);
        assert!(recorder.part(failed(2500).trace_id).is_some());
    }

    fn failed(trace: u64) -> TracePart {
        TracePart { reason: Some(Reason::Error), ..part(trace, 1, 0) }
    }

    fn start(data_dir: &Path) -> (ErrorFiles, Recorder) {
        let recorder = Recorder::default();
        (ErrorFiles::open(data_dir, None, &recorder), recorder)
    }
}
