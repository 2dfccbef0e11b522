//! Reading an etcd database file: a snapshot, or a copy of `member/snap/db`.
//!
//! ```text
//!   key        revision _ number [t]   a pair, a tombstone, or nothing     meta       compacted revision
//!   lease      id                      its time to live                    auth       authEnabled, authRevision
//!   authUsers  name                    password and roles                  authRoles  name: permissions
//! ```
//!
//! # Source
//! etcd `server/storage/schema`, `server/storage/mvcc/revision.go`, `etcdutl/snapshot/v3_snapshot.go`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use backup_files::file::unreadable;
use backup_files::format::Auth;
use bbolt::{BboltError, Database, Row};
use bytes::Bytes;
use encryption::{FileReader, Keyring};
use etcd_proto::althingpb::ImportRequest;
use etcd_proto::authpb::{Role, User};
use etcd_proto::leasepb::Lease;
use etcd_proto::mvccpb::{Event, KeyValue, event::EventType};
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::batch::{delete_event, of_revision};
use report::failure::Failure;
use types::with_sources;

/// `etcdctl snapshot save` puts a digest behind whole sectors.
const SECTOR_LEN: u64 = 512;
const DIGEST_LEN: u64 = 32;

/// A revision is imported in one request. Only the deletion of a range or a lease makes one that is larger than this.
const REVISION_BYTES_MAX: usize = 32 << 20;

/// The revision of a store that nobody has written to.
pub(super) const EMPTY_REVISION: i64 = 1;

/// Stands for a key or a value, whatever its size.
pub(super) type Digest = [u8; 16];

/// A file that has been read once, whole, without an error.
pub(super) struct Snapshot {
    /// What messages call it.
    name: String,
    database: Database,
    pub summary: Summary,
    pub leases: Vec<Lease>,
    pub auth: Auth,
    /// The last revision that is too large to import, or 0. The file is read as if it had been compacted there.
    pub oversized: i64,
    /// The revision of each key that exists at `oversized`, by its digest.
    surviving: BTreeMap<Digest, i64>,
}

/// What a file, or an import, amounts to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// Puts and deletes.
    pub changes: u64,
    /// The revision of the last one, or of the compaction after it; 0 if there is neither.
    pub revision: i64,
    /// The compacted revision; 0: none.
    pub compacted: i64,
    pub leases: usize,
    pub roles: usize,
    pub users: usize,
    /// Whether the file had a digest. A wrong digest is an error.
    pub is_verified: bool,
}

/// A file's contents, decrypted as they are read.
#[derive(Debug)]
pub(super) struct Contents(pub FileReader);

impl bbolt::Source for Contents {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.size())
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }
}

impl Snapshot {
    /// Reads a file whole, and compares its digest if it has one.
    ///
    /// # Errors
    /// It cannot be read, is damaged, or is not an etcd database.
    pub(super) fn read(path: &Path, name: &str, keys: Option<&Keyring>) -> Result<Snapshot, Failure> {
        let mut file = FileReader::open(path, keys).map_err(|error| unreadable(name, error))?;
        let digest_matches = digest_matches(&mut file).map_err(|error| unreadable(name, error))?;
        if digest_matches == Some(false) {
            return Err(Failure::new(format_args!("{name} is damaged: its digest does not match"))
                .next("althing snapshot save FILE"));
        }
        let database = Database::from_source(Box::new(Contents(file)))
            .map_err(|error| invalid(name, with_sources(&error)))?;
        let summary = Summary { is_verified: digest_matches.is_some(), ..Summary::default() };
        let mut snapshot = Snapshot {
            name: name.to_owned(),
            database,
            summary,
            leases: Vec::new(),
            auth: Auth::default(),
            oversized: 0,
            surviving: BTreeMap::new(),
        };
        if !snapshot.checked(snapshot.database.has_bucket("key"))? {
            return Err(invalid(name, "it has no bucket \"key\""));
        }
        snapshot.leases = snapshot.messages("lease")?;
        snapshot.auth = snapshot.read_auth()?;
        snapshot.summary.compacted = snapshot.read_compacted()?;
        let oversized;
        (snapshot.summary, oversized) = snapshot.summarize()?;
        if oversized > 0 {
            snapshot.compact(oversized)?;
        }
        Ok(snapshot)
    }

    fn compact(&mut self, revision: i64) -> Result<(), Failure> {
        let mut surviving = BTreeMap::new();
        // Row by row, since the oversized revision may not fit into memory.
        for row in self.checked(self.database.bucket("key"))? {
            let (changed, event) = self.change(&self.checked(row)?)?;
            if changed > revision {
                break;
            }
            let Some(event) = event else { continue };
            let (kind, id) = (event.r#type(), digest(&event.kv.unwrap_or_default().key));
            match kind {
                EventType::Put => surviving.insert(id, changed),
                EventType::Delete => surviving.remove(&id),
            };
        }
        (self.oversized, self.surviving) = (revision, surviving);
        // A watch may start at the compacted revision.
        self.summary.compacted = self.summary.compacted.max(self.revision().min(revision.saturating_add(1)));
        Ok(())
    }

    /// The revision that a store restored from this file has.
    pub(super) fn revision(&self) -> i64 {
        self.summary.revision.max(EMPTY_REVISION)
    }

    /// The history, one request for each revision. The last one is of [`Summary::revision`].
    ///
    /// # Errors
    /// The file cannot be read; each item may fail likewise.
    pub(super) fn revisions(&self) -> Result<impl Iterator<Item = Result<ImportRequest, Failure>>, Failure> {
        self.revisions_with(|revision, event| {
            let survives = |kv: &KeyValue| self.surviving.get(&digest(&kv.key)) == Some(&revision);
            revision > self.oversized || event.kv.as_ref().is_some_and(survives)
        })
    }

    /// The same, one put or delete at a time.
    pub(super) fn changes(
        &self,
    ) -> Result<impl Iterator<Item = Result<(EventType, KeyValue), Failure>>, Failure> {
        Ok(self.revisions()?.flat_map(|revision| {
            let (events, failure) = match revision {
                Ok(revision) => (revision.events, None),
                Err(failure) => (Vec::new(), Some(Err(failure))),
            };
            events.into_iter().map(|event| Ok((event.r#type(), event.kv.unwrap_or_default()))).chain(failure)
        }))
    }

    /// Only the events that `is_wanted` accepts are held in memory.
    fn revisions_with(
        &self,
        mut is_wanted: impl FnMut(i64, &Event) -> bool,
    ) -> Result<impl Iterator<Item = Result<ImportRequest, Failure>>, Failure> {
        let rows = self.checked(self.database.bucket("key"))?;
        let mut changes = rows.map(|row| self.change(&self.checked(row)?)).peekable();
        let (mut last, compacted) = (0, self.summary.compacted);
        Ok(std::iter::from_fn(move || {
            let (revision, event) = match changes.next() {
                Some(Ok(change)) => change,
                Some(Err(failure)) => return Some(Err(failure)),
                // The last changes were deletes, and are compacted away.
                None if compacted > last => (compacted, None),
                None => return None,
            };
            let mut events = Vec::from_iter(event.filter(|event| is_wanted(revision, event)));
            while let Some(Ok((_, event))) =
                changes.next_if(|next| matches!(next, Ok((r, _)) if *r == revision))
            {
                events.extend(event.filter(|event| is_wanted(revision, event)));
            }
            last = revision;
            Some(Ok(of_revision(revision, events)))
        }))
    }

    fn change(&self, (key, value): &Row) -> Result<(i64, Option<Event>), Failure> {
        decode_change(key, value)
            .ok_or_else(|| invalid(&self.name, format!("the change at {key:02x?} cannot be decoded")))
    }

    /// Returns the last oversized revision too.
    fn summarize(&self) -> Result<(Summary, i64), Failure> {
        let mut oversized = 0;
        let (leases, roles, users) = (self.leases.len(), self.auth.roles.len(), self.auth.users.len());
        let mut summary = Summary { leases, roles, users, ..self.summary };
        // Of the revision that is being read.
        let (bytes, skipped) = (Cell::new(0), Cell::new(0));
        let fits = |_, event: &Event| {
            let had_room = bytes.replace(bytes.get() + event.encoded_len()) <= REVISION_BYTES_MAX;
            skipped.set(skipped.get() + u64::from(!had_room));
            had_room
        };
        for revision in self.revisions_with(fits)? {
            let ImportRequest { events, revision, .. } = revision?;
            let is_oversized = bytes.take() > REVISION_BYTES_MAX;
            // Every revision of etcd changes a key. Without a digest, a gap is the only trace of a lost row.
            let expected = summary.revision.max(summary.compacted).max(EMPTY_REVISION).saturating_add(1);
            if revision > expected && !summary.is_verified {
                return Err(invalid(&self.name, format!("revision {expected} is missing")));
            }
            summary.changes += events.len() as u64 + skipped.take();
            summary.revision = revision;
            if is_oversized
                || (ImportRequest { events, revision, compacted: 0 }).encoded_len() > REVISION_BYTES_MAX
            {
                oversized = revision;
            }
        }
        Ok((summary, oversized))
    }

    /// A compaction takes effect when it is scheduled, and `--mark-compacted` can schedule one below the last that finished.
    fn read_compacted(&self) -> Result<i64, Failure> {
        let revision = |key| self.number("meta", key).map(|bytes| bytes.map_or(0, i64::from_be_bytes));
        Ok(revision("scheduledCompactRev")?.max(revision("finishedCompactRev")?))
    }

    fn read_auth(&self) -> Result<Auth, Failure> {
        let (roles, users) = (self.messages::<Role>("authRoles")?, self.messages::<User>("authUsers")?);
        let mut names = roles.iter().map(|role| &role.name).chain(users.iter().map(|user| &user.name));
        if let Some(name) = names.find(|name| str::from_utf8(name).is_err()) {
            let (file, name) = (&self.name, name.escape_ascii());
            return Err(Failure::new(format_args!(
                "{file} has a user or role whose name is not UTF-8: {name}"
            ))
            .next("delete it in etcd, and take a new snapshot"));
        }
        let revision = self.number("auth", "authRevision")?.unwrap_or_default();
        Ok(Auth {
            // etcd carries this bucket along, and does not update it.
            stored: self.value("althingAuth", revision)?.map(Bytes::from),
            is_enabled: self.value("auth", "authEnabled")?.is_some_and(|value| value == [1]),
            revision: u64::from_be_bytes(revision),
            roles,
            users,
        })
    }

    fn messages<M: Message + Default>(&self, bucket: &str) -> Result<Vec<M>, Failure> {
        let decode = |row| {
            let (_, value): Row = self.checked(row)?;
            M::decode(&value[..]).map_err(|error| invalid(&self.name, format!("a row of {bucket}: {error}")))
        };
        self.checked(self.database.bucket(bucket))?.map(decode).collect()
    }

    /// The first eight bytes of a value.
    fn number(&self, bucket: &str, key: &str) -> Result<Option<[u8; 8]>, Failure> {
        let short = || invalid(&self.name, format!("its {key} is too short"));
        self.value(bucket, key)?.map(|value| value.first_chunk().copied().ok_or_else(short)).transpose()
    }

    fn value(&self, bucket: &str, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, Failure> {
        for row in self.checked(self.database.bucket(bucket))? {
            let (found, value) = self.checked(row)?;
            if found == key.as_ref() {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    fn checked<T>(&self, result: Result<T, BboltError>) -> Result<T, Failure> {
        result.map_err(|error| invalid(&self.name, with_sources(&error)))
    }
}

/// A row's revision and event. `etcdutl snapshot restore --bump-revision` leaves an empty row, which only raises the revision.
fn decode_change(key: &[u8], value: &[u8]) -> Option<(i64, Option<Event>)> {
    let (revision, rest) = key.split_first_chunk::<8>()?;
    let revision = i64::from_be_bytes(*revision);
    let kv = KeyValue::decode(value).ok()?;
    let event = match rest.get(9..)? {
        [] if value.is_empty() => None,
        _ if kv.key.is_empty() => return None,
        [] if kv.mod_revision == revision => {
            Some(Event { r#type: EventType::Put.into(), kv: Some(kv), prev_kv: None })
        }
        b"t" => Some(delete_event(kv.key, revision)),
        _ => return None,
    };
    Some((revision, event))
}

pub(super) fn digest(bytes: &[u8]) -> Digest {
    *Sha256::digest(bytes).first_chunk().expect("SHA-256 has 32 bytes")
}

/// `None` if the file has no digest.
fn digest_matches(file: &mut FileReader) -> io::Result<Option<bool>> {
    let len = file.size();
    if len % SECTOR_LEN != DIGEST_LEN {
        return Ok(None);
    }
    let mut hasher = Sha256::new();
    let mut body = BufReader::with_capacity(1 << 16, file.by_ref().take(len - DIGEST_LEN));
    while let part = body.fill_buf()?
        && !part.is_empty()
    {
        hasher.update(part);
        let taken = part.len();
        body.consume(taken);
    }
    let mut digest = Vec::new();
    file.read_to_end(&mut digest)?;
    Ok(Some(hasher.finalize()[..] == digest[..]))
}

fn invalid(name: &str, why: impl std::fmt::Display) -> Failure {
    Failure::new(format_args!("{name} is not a valid etcd database: {why}"))
        .next("althing snapshot save FILE")
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use bbolt::{Layout, Writer};

    use super::*;

    #[test]
    fn a_bumped_revision_is_kept_and_is_no_key() {
        let rows = vec![put(2), (row_key(1002), Vec::new()), put(1003)];
        let snapshot = read(&file(&[("key", rows), compacted("scheduledCompactRev", 1002)])).unwrap();
        assert_eq!(history(&snapshot), [(2, 1), (1002, 0), (1003, 1)]);
    }

    #[test]
    fn the_revision_is_at_least_the_compacted_one() {
        for key in ["finishedCompactRev", "scheduledCompactRev"] {
            let snapshot = read(&file(&[("key", vec![put(2)]), compacted(key, 9)])).unwrap();
            assert_eq!((history(&snapshot), snapshot.revision()), (vec![(2, 1), (9, 0)], 9), "{key}");
        }
    }

    /// etcd keeps it since 3.5.16, without the put that it deletes.
    #[test]
    fn a_tombstone_at_the_compacted_revision_is_a_delete() {
        let value = KeyValue { key: "k".into(), ..KeyValue::default() }.encode_to_vec();
        let rows = vec![([row_key(5), b"t".into()].concat(), value)];
        let snapshot = read(&file(&[("key", rows), compacted("finishedCompactRev", 5)])).unwrap();
        let revisions: Vec<_> = snapshot.revisions().unwrap().map(Result::unwrap).collect();
        assert_eq!(revisions, [of_revision(5, vec![delete_event("k".into(), 5)])]);
    }

    #[test]
    fn an_empty_store_is_read_but_another_programs_database_is_not() {
        assert_eq!(read(&file(&[("key", vec![])])).unwrap().revision(), EMPTY_REVISION);
        assert!(failure(&file(&[("sessions", vec![put(2)])])).contains("no bucket \"key\""));
    }

    #[test]
    fn only_a_file_with_the_right_digest_is_verified() {
        let bare = file(&[("key", vec![put(2)])]);
        let mut signed = [&bare[..], &Sha256::digest(&bare)].concat();
        assert!(!read(&bare).unwrap().summary.is_verified);
        assert!(read(&signed).unwrap().summary.is_verified);
        assert!(!read(&signed[..signed.len() - 1]).unwrap().summary.is_verified);
        signed[bare.len() - 1] ^= 1;
        assert!(failure(&signed).contains("its digest does not match"));
    }

    #[test]
    fn a_lost_row_is_noticed_without_a_digest() {
        assert!(failure(&file(&[("key", vec![put(2), put(4)])])).contains("revision 3 is missing"));
    }

    #[test]
    fn history_up_to_a_revision_that_is_too_large_to_import_is_compacted() {
        let key = Bytes::from(vec![b'x'; REVISION_BYTES_MAX]);
        let tombstone =
            ([row_key(4), b"t".into()].concat(), KeyValue { key, ..KeyValue::default() }.encode_to_vec());
        let snapshot = read(&file(&[("key", vec![put(2), put(3), tombstone, put(5)])])).unwrap();
        assert_eq!(
            (history(&snapshot), snapshot.summary.compacted),
            (vec![(2, 0), (3, 1), (4, 0), (5, 1)], 5)
        );
    }

    #[test]
    fn stored_users_are_ignored_once_etcd_has_changed_its_own() {
        for (revision, is_used) in [(7_u64, true), (8, false)] {
            let stored = ("althingAuth", vec![(7_u64.to_be_bytes().into(), b"rows".into())]);
            let auth = ("auth", vec![("authRevision".into(), revision.to_be_bytes().into())]);
            assert_eq!(read(&file(&[("key", vec![]), stored, auth])).unwrap().auth.stored.is_some(), is_used);
        }
    }

    fn row_key(revision: i64) -> Vec<u8> {
        [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
    }

    fn put(revision: i64) -> Row {
        let kv = KeyValue { key: "k".into(), mod_revision: revision, ..KeyValue::default() };
        (row_key(revision), kv.encode_to_vec())
    }

    fn compacted(key: &str, revision: i64) -> (&'static str, Vec<Row>) {
        ("meta", vec![(key.into(), row_key(revision))])
    }

    fn file(buckets: &[(&str, Vec<Row>)]) -> Vec<u8> {
        let write = |layout| {
            let mut bytes = Vec::new();
            let mut writer = Writer::new(&mut bytes, layout).unwrap();
            for (name, rows) in buckets {
                writer.bucket(name, rows.iter().cloned().map(Ok::<_, io::Error>)).unwrap();
            }
            (writer.finish().unwrap(), bytes)
        };
        write(write(Layout::default()).0).1
    }

    fn read(bytes: &[u8]) -> Result<Snapshot, Failure> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(bytes).unwrap();
        Snapshot::read(file.path(), "the file", None)
    }

    fn failure(bytes: &[u8]) -> String {
        read(bytes).err().unwrap().to_string()
    }

    /// Each revision with its number of events.
    fn history(snapshot: &Snapshot) -> Vec<(i64, usize)> {
        snapshot
            .revisions()
            .unwrap()
            .map(Result::unwrap)
            .map(|one| (one.revision, one.events.len()))
            .collect()
    }
}
