//! A log whose records are encrypted if there is a key.
//!
//! Records are sealed before the log sees them, so its checksums cover the ciphertext, and it tells torn writes from damage exactly as
//! it does without a key. A record that passes those checksums and fails authentication is therefore no accident of the disk: it is
//! refused, not repaired.

use std::path::Path;

use bytes::Bytes;
use encryption::{Cipher, Key, Keyring, Unauthentic};
use storage::{
    Disk, DiskError, Identity, JournalEntry, JournalMark, Log, LogOp, LogOptions, OpenLogError, ReadLogError,
    Recovery, WriteLogError,
};
use types::{Slot, SlotState};

use crate::conversion::{ConversionError, DirectoryState};
use crate::real_disk::{OpenDiskError, RealDisk};

/// Set in the protocol number of an encrypted log's headers. Programs that cannot decrypt refuse it as an unknown protocol.
const ENCRYPTED: u8 = 0x80;

/// What the meta record is bound to; other records are bound to their slot.
const META_PLACE: &[u8] = b"meta";

/// Bytes of records that a conversion writes with one sync, about.
const COPY_BATCH_BYTES: usize = 1 << 20;

/// A [`Log`] that takes and returns plaintext.
#[derive(Debug)]
pub struct KeyedLog<D: Disk> {
    log: Log<D>,
    cipher: Option<Cipher>,
}

/// Why a [`KeyedLog`] was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenKeyedLogError {
    /// The log itself cannot be opened.
    #[error(transparent)]
    Log(#[from] OpenLogError),
    /// Its key is missing, or its directory cannot be replaced.
    #[error(transparent)]
    Conversion(#[from] ConversionError),
    /// The directory of its encrypted copy cannot be used.
    #[error(transparent)]
    Directory(#[from] OpenDiskError),
    /// Its encrypted copy cannot be written.
    #[error("cannot write an encrypted copy of it")]
    Copy(#[from] WriteLogError),
    /// The headers and the directory's marker disagree.
    #[error(
        "its file encrypted-with-ID is missing or belongs to other data; restore the directory's own files"
    )]
    Marker,
    /// A record is intact, and was not sealed for its place.
    #[error(
        "{record} is intact but fails authentication: it was altered, or belongs to another member or key"
    )]
    Unauthentic {
        /// Which one.
        record: String,
    },
}

impl KeyedLog<RealDisk> {
    /// Opens or creates the log in `disk`. If it is not encrypted with the current one of `keys`, it is rewritten first, unless it
    /// is damaged, which a copy would forget, or the copy cannot be made.
    ///
    /// # Errors
    /// [`OpenKeyedLogError`]. If the log's key is not among `keys`, nothing is changed.
    pub fn open(
        disk: RealDisk,
        identity: Identity,
        options: LogOptions,
        keys: Option<&Keyring>,
    ) -> Result<(KeyedLog<RealDisk>, Recovery), OpenKeyedLogError> {
        let conversion = match DirectoryState::examine(disk.path(), keys)? {
            DirectoryState::Ready(key) => return KeyedLog::open_with(disk, identity, options, key.as_ref()),
            DirectoryState::Outdated(conversion) => conversion,
        };
        let (path, syncs) = (disk.path().to_owned(), disk.sync_switch());
        // It holds the lock of the old directory until the new one is locked.
        let (old, recovery) = KeyedLog::open_with(disk, identity, options.clone(), conversion.from.as_ref())?;
        if recovery.tail_damaged
            || recovery.meta == SlotState::Damaged
            || recovery.records.contains(&SlotState::Damaged)
        {
            conversion.postpone("the log is damaged");
            return Ok((old, recovery));
        }
        let key = Some(&conversion.to);
        let is_converted = conversion.run(|draft: &Path| {
            let (mut copy, _) = KeyedLog::open_with(RealDisk::open(draft)?, identity, options.clone(), key)?;
            copy.fill(&recovery).map_err(OpenKeyedLogError::Copy)
        })?;
        if !is_converted {
            return Ok((old, recovery));
        }
        let (log, _) =
            KeyedLog::open_with(RealDisk::open(&path)?.with_sync_switch(syncs), identity, options, key)?;
        Ok((log, recovery))
    }

    /// As [`open`](KeyedLog::open), without the records' bytes, which [`load`](KeyedLog::load) adds. Only a conversion holds them all.
    ///
    /// # Errors
    /// As there.
    pub fn open_index(
        disk: RealDisk,
        identity: Identity,
        options: LogOptions,
        keys: Option<&Keyring>,
    ) -> Result<(KeyedLog<RealDisk>, Recovery<u32>), OpenKeyedLogError> {
        if let DirectoryState::Ready(key) = DirectoryState::examine(disk.path(), keys)? {
            return KeyedLog::open_by(identity, key.as_ref(), |stored| {
                Log::open_index(disk, stored, options)
            });
        }
        let (log, recovery) = KeyedLog::open(disk, identity, options, keys)?;
        let index = log.log.index(recovery);
        Ok((log, index))
    }
}

impl<D: Disk> KeyedLog<D> {
    /// Opens or creates a log that is known to be encrypted with `key`, or not to be encrypted.
    ///
    /// # Errors
    /// [`OpenKeyedLogError`].
    pub fn open_with(
        disk: D,
        identity: Identity,
        options: LogOptions,
        key: Option<&Key>,
    ) -> Result<(KeyedLog<D>, Recovery), OpenKeyedLogError> {
        let (log, mut recovery) =
            KeyedLog::open_by(identity, key, |stored| Log::open(disk, stored, options))?;
        log.decrypt_records(&mut recovery)?;
        Ok((log, recovery))
    }

    /// Reads the records from `first` on, before anything is appended. One that can no longer be read is damaged.
    ///
    /// # Errors
    /// A record fails authentication.
    pub fn load(&self, index: Recovery<u32>, first: Slot) -> Result<Recovery, OpenKeyedLogError> {
        let read = |slot| {
            self.log
                .read(Slot(slot), Slot(slot), 0)
                .ok()
                .and_then(|mut one| one.pop())
                .map_or(SlotState::Damaged, SlotState::Ok)
        };
        let mut recovery = index.with_records(first, (first.0..=self.log.last().0).map(read).collect());
        self.decrypt_records(&mut recovery).map(|()| recovery)
    }

    fn decrypt_records(&self, recovery: &mut Recovery) -> Result<(), OpenKeyedLogError> {
        let Some(cipher) = &self.cipher else { return Ok(()) };
        for (slot, record) in (recovery.first.0..).zip(&mut recovery.records) {
            decrypt(cipher, &slot.to_le_bytes(), record).map_err(|_| OpenKeyedLogError::Unauthentic {
                record: format!("the record of slot {slot}"),
            })?;
        }
        Ok(())
    }

    /// Decrypts only the meta record.
    fn open_by<R>(
        identity: Identity,
        key: Option<&Key>,
        open: impl FnOnce(Identity) -> Result<(Log<D>, Recovery<R>), OpenLogError>,
    ) -> Result<(KeyedLog<D>, Recovery<R>), OpenKeyedLogError> {
        let flag = if key.is_some() { ENCRYPTED } else { 0 };
        let stored = Identity { protocol: identity.protocol | flag, ..identity };
        let (log, mut recovery) = open(stored).map_err(|error| match error {
            OpenLogError::OtherProtocol { found, .. } if found & ENCRYPTED != flag => {
                OpenKeyedLogError::Marker
            }
            OpenLogError::OtherProtocol { found, .. } => {
                OpenLogError::OtherProtocol { found: found & !ENCRYPTED, expected: identity.protocol }.into()
            }
            other => other.into(),
        })?;
        let context = [&b"log"[..], &identity.cluster.to_le_bytes(), &identity.node.0.to_le_bytes()].concat();
        let cipher = key.map(|key| Cipher::new(key, &context));
        if let Some(cipher) = &cipher {
            decrypt(cipher, META_PLACE, &mut recovery.meta)
                .map_err(|_| OpenKeyedLogError::Unauthentic { record: "the meta record".to_owned() })?;
        }
        Ok((KeyedLog { log, cipher }, recovery))
    }

    /// As [`Log::append`].
    ///
    /// # Errors
    /// As there; likewise below.
    pub fn append(&mut self, ops: &[LogOp]) -> Result<(), WriteLogError> {
        let Some(cipher) = &self.cipher else { return self.log.append(ops) };
        let seal = |op: &LogOp| match op {
            LogOp::SetMeta(meta) => LogOp::SetMeta(cipher.seal(META_PLACE, meta).into()),
            LogOp::Put(slot, record) => {
                LogOp::Put(*slot, cipher.seal(&slot.0.to_le_bytes(), &record.joined()).into())
            }
            LogOp::TruncateFrom(_) | LogOp::CompactTo(_) | LogOp::ResetTo { .. } => op.clone(),
        };
        self.log.append(&ops.iter().map(seal).collect::<Vec<_>>())
    }

    /// As [`Log::sync`].
    pub fn sync(&mut self) -> Result<(), WriteLogError> {
        self.log.sync()
    }

    /// As [`Log::sync_with`].
    pub fn sync_with(&mut self, mark: Option<JournalMark>) -> Result<(), WriteLogError> {
        self.log.sync_with(mark)
    }

    /// As [`Log::journal_entry`]. Its records are sealed, so the journal needs no key.
    pub fn journal_entry(&mut self) -> JournalEntry {
        self.log.journal_entry()
    }

    /// As [`Log::set_meta_lazily`].
    pub fn set_meta_lazily(&mut self, meta: Bytes) {
        let sealed = self.cipher.as_ref().map(|cipher| cipher.seal(META_PLACE, &meta).into());
        self.log.set_meta_lazily(sealed.unwrap_or(meta));
    }

    /// As [`Log::read`].
    pub fn read(&self, first: Slot, last: Slot, bytes_max: u64) -> Result<Vec<Bytes>, ReadLogError> {
        let records = self.log.read(first, last, bytes_max)?;
        let Some(cipher) = &self.cipher else { return Ok(records) };
        let open = |(slot, record): (u64, Bytes)| {
            cipher.open(&slot.to_le_bytes(), record.into()).map_err(|error| {
                let source = DiskError::new("decrypt", "the record", std::io::Error::other(error));
                ReadLogError::Damaged { slot: Slot(slot), source: Some(source) }
            })
        };
        (first.0..).zip(records).map(open).collect()
    }

    /// The log as it is stored: for its bounds, its size and its scrub.
    pub fn stored(&self) -> &Log<D> {
        &self.log
    }

    /// Durably writes all of an undamaged log into this empty one.
    fn fill(&mut self, from: &Recovery) -> Result<(), WriteLogError> {
        self.append(&[LogOp::ResetTo { at: from.first.prev() }])?;
        if let SlotState::Ok(meta) = &from.meta {
            self.append(&[LogOp::SetMeta(meta.clone())])?;
        }
        let mut unsynced_bytes = 0;
        for (slot, record) in (from.first.0..).zip(from.records.iter().cloned().map_while(SlotState::ok)) {
            unsynced_bytes += record.len();
            self.append(&[LogOp::Put(Slot(slot), record.into())])?;
            if unsynced_bytes >= COPY_BATCH_BYTES {
                self.sync()?;
                unsynced_bytes = 0;
            }
        }
        self.sync()?;
        // A batch without effect. It proves that the one before was synced, so that a sector lost there is damage and no torn write.
        self.append(&[LogOp::CompactTo(from.first.prev())])?;
        self.sync()
    }
}

fn decrypt(cipher: &Cipher, place: &[u8], record: &mut SlotState<Bytes>) -> Result<(), Unauthentic> {
    if let SlotState::Ok(bytes) = record {
        *bytes = cipher.open(place, std::mem::take(bytes).into())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
