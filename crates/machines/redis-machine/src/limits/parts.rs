//! A command or transaction that is too large for one log entry.
//!
//! ```text
//!   Part ──▶ Part ──▶ … ──▶ Assembled: it runs, in one entry
//!     └── its client leaves, or sends nothing more ──▶ dropped; nothing has run
//! ```
//!
//! The unit is a step of a batch. Parts are state, and each is a record of a snapshot. From `Feature::BufferedParts` on, they do not
//! count as used memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use state_machine::Feature;

use crate::commands::table;
use crate::context::Context;
use crate::error::{self, Error};
use crate::limits::{COMMAND_BYTES_MAX, ENTRY_BYTES_MAX};
use crate::long_script::is_script_call;
use crate::request::{Batch, ClientId, Commands, Cursor, Outcome, Refusal};
use crate::state::State;

/// Parts are dropped if none has followed for this long. It is longer than a proposal may take.
const KEPT_MS: i64 = 60_000;

const NO_ROOM: Error =
    Error::fixed("OOM the request exceeds the keyspace's quota, or its share of the memory");

/// The reply to a step whose parts were dropped.
pub const INTERRUPTED: Error = Error::fixed("TRYAGAIN the request was interrupted, and has had no effect");

/// The next bytes of a client's step. [`Outcome::replies`] is empty, or the text of an error. It is [`Refusal::Outdated`] without
/// `Feature::LargeRedisRequests`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Whose step it is. A client has one at a time.
    pub client: ClientId,
    /// A random number that all parts of one attempt share. A part whose proposal timed out may still be applied during the next attempt.
    pub upload: u64,
    /// Where these bytes belong. 0 begins another step.
    pub offset: u64,
    /// The length of the whole step.
    pub step_len: u64,
    /// Of the step's [`Commands`].
    pub bytes: Bytes,
    /// As in a [`Batch`].
    pub quota_bytes: u64,
}

/// Runs the step whose parts have all been logged. If they are gone, its outcome has neither a reply nor a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assembled {
    /// Its caller, without commands.
    pub batch: Batch,
    /// As in its parts.
    pub upload: u64,
    /// As in its parts.
    pub step_len: u64,
    /// Whether it calls a script, and so may hold the shard.
    pub has_script: bool,
}

/// A stretch of a batch's commands.
#[derive(Clone, Copy, Debug)]
pub enum Stretch<'a> {
    /// Steps that fit into one entry together.
    Small(Cursor<'a>),
    /// One step that must be logged in parts.
    Large(Cursor<'a>),
}

/// The parts that wait for their [`Assembled`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Uploads {
    by_client: BTreeMap<ClientId, Upload>,
    size: u64,
}

#[derive(Clone, Debug, Default)]
struct Upload {
    id: u64,
    parts: Vec<Bytes>,
    len: u64,
    renewed_ms: i64,
}

/// A record of a snapshot.
pub(crate) struct StoredPart {
    client: ClientId,
    upload: u64,
    renewed_ms: i64,
    bytes: Bytes,
}

types::wire_fields! {
    Part { client, upload, offset, step_len, bytes, quota_bytes }
    Assembled { batch, upload, step_len, has_script }
    StoredPart { client, upload, renewed_ms, bytes }
}

impl Uploads {
    #[inline]
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn stored(&self) -> impl Iterator<Item = StoredPart> {
        self.by_client.iter().flat_map(|(&client, Upload { id, parts, renewed_ms, .. })| {
            parts.iter().map(move |bytes| StoredPart {
                client,
                upload: *id,
                renewed_ms: *renewed_ms,
                bytes: bytes.clone(),
            })
        })
    }

    pub(crate) fn append(&mut self, StoredPart { client, upload: id, renewed_ms, bytes }: StoredPart) {
        let upload = self.by_client.entry(client).or_default();
        self.size += bytes.len() as u64;
        upload.len += bytes.len() as u64;
        upload.id = id;
        upload.renewed_ms = renewed_ms;
        upload.parts.push(bytes);
    }

    pub(crate) fn discard(&mut self, client: ClientId) {
        self.take(client);
    }

    /// When [`discard_abandoned`](Self::discard_abandoned) next has something to do.
    pub(crate) fn next_deadline_ms(&self) -> Option<i64> {
        self.by_client.values().map(|upload| upload.renewed_ms + KEPT_MS).min()
    }

    pub(crate) fn discard_abandoned(&mut self, now_ms: i64) {
        self.by_client.retain(|_, upload| now_ms <= upload.renewed_ms + KEPT_MS);
        self.size = self.by_client.values().map(|upload| upload.len).sum();
    }

    /// How much of an upload has arrived.
    fn len_of(&self, client: ClientId, id: u64) -> u64 {
        self.by_client.get(&client).filter(|upload| upload.id == id).map_or(0, |upload| upload.len)
    }

    fn take(&mut self, client: ClientId) -> Upload {
        let upload = self.by_client.remove(&client).unwrap_or_default();
        self.size -= upload.len;
        upload
    }
}

/// Divides `commands` so that no [`Stretch::Small`] exceeds `bytes_max`.
pub fn stretches(commands: &Commands, bytes_max: usize) -> Vec<Stretch<'_>> {
    let mut rest = commands.cursor();
    let mut stretches = Vec::new();
    while rest.peek_name().is_some() {
        let small = rest.take_steps_within(bytes_max);
        stretches.push(if small.as_bytes().is_empty() {
            Stretch::Large(rest.take_step())
        } else {
            Stretch::Small(small)
        });
    }
    stretches
}

/// Checks that what a large step stores can be saved again. A snapshot splits strings and collections, but no key, element, stream
/// entry or step of a long script, and a backup takes no longer key than a command could bring before.
///
/// # Errors
/// The step has one that is too large.
pub fn check_step(mut step: Cursor<'_>) -> error::Result {
    let too_large = |what: &str, bytes_max: usize| {
        Err(Error::new(format_args!("{what} exceeds {} MiB", bytes_max >> 20)))
    };
    let step_len = step.as_bytes().len();
    let mut args = Vec::new();
    while step.read(&mut args) {
        let Ok(spec) = table().resolve(&args) else { continue };
        if spec.keys_of(&args).any(|key| key.len() > COMMAND_BYTES_MAX) {
            return too_large("a key's name", COMMAND_BYTES_MAX);
        }
        if step_len <= ENTRY_BYTES_MAX {
            continue;
        }
        let exceeds = |args: &[&[u8]]| {
            args.iter().map(|arg| arg.len() + size_of::<u32>()).sum::<usize>() > ENTRY_BYTES_MAX
        };
        match spec.name {
            _ if is_script_call(args[0]) => {
                return too_large("a request that calls a script", ENTRY_BYTES_MAX);
            }
            "xadd" if exceeds(&args) => return too_large("a stream entry", ENTRY_BYTES_MAX),
            // `RESTORE` checks the elements of its payload itself.
            _ if spec.group == "string" || spec.name == "restore" => {}
            _ if args.windows(2).any(exceeds) => return too_large("an element or message", ENTRY_BYTES_MAX),
            _ => {}
        }
    }
    Ok(())
}

pub(crate) fn apply_part(cx: &mut Context<'_>, part: &Part, outcome: &mut Outcome) {
    if !cx.at.has(Feature::LargeRedisRequests) {
        outcome.refusal = Some(Refusal::Outdated);
        return;
    }
    cx.state.quota_bytes = part.quota_bytes;
    // The time of the state stands still during a long script, and no tick comes while another server is followed.
    let now_ms = cx.state.now_ms.max(cx.at.wall.0);
    cx.state.uploads.discard_abandoned(now_ms);
    if part.offset == 0 {
        cx.state.uploads.discard(part.client);
    }
    let len = cx.state.uploads.len_of(part.client, part.upload);
    let fits = fits(cx.state, part);
    if len == part.offset && fits {
        // A copy, which does not hold on to the whole entry.
        let bytes = Bytes::copy_from_slice(&part.bytes);
        cx.state.uploads.append(StoredPart {
            client: part.client,
            upload: part.upload,
            renewed_ms: now_ms,
            bytes,
        });
    } else {
        cx.state.uploads.discard(part.client);
        outcome.replies = if fits { INTERRUPTED } else { NO_ROOM }.0.as_bytes().to_vec();
    }
}

/// Whether the data would stay within the hard limit if every waiting step stored all its bytes. A step that can never fit is refused
/// at its first part.
fn fits(state: &State, part: &Part) -> bool {
    let parts_bytes = state.buffered_part_bytes() + part.bytes.len() as u64;
    // A cache makes room once the step has run, so only the parts themselves must fit.
    let evicts_later = state.version().has(Feature::BufferedParts) && state.is_cache();
    let data_bytes = if evicts_later { 0 } else { state.used_memory() };
    part.step_len.max(data_bytes + parts_bytes) <= state.hard_limit()
}

/// Takes the parts out of the state. `None` if some are missing.
pub(crate) fn assemble(cx: &mut Context<'_>, assembled: &Assembled) -> Option<Batch> {
    let client = assembled.batch.client;
    (cx.state.uploads.len_of(client, assembled.upload) == assembled.step_len).then(|| {
        let upload = cx.state.uploads.take(client);
        let mut encoded = Vec::with_capacity(upload.len as usize);
        upload.parts.into_iter().for_each(|part| encoded.extend_from_slice(&part));
        Batch { commands: Commands::from_encoded(encoded), ..assembled.batch.clone() }
    })
}
