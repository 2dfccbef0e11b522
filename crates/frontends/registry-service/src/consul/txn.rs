//! `/v1/txn`: several KV operations, all or none.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use etcd_machine::Revision;
use http::StatusCode;
use registry_catalog::Stored;
use serde_json::{Value, json};
use service_kit::ApiError;

use super::call::{Call, Reply};
use super::entries::validate_key;
use super::fields::{Fields, parse_json};
use super::records;
use crate::rights::Scope;
use crate::state::entries::{self, Content};
use crate::state::{Entry, Transaction};

/// Consul's limit.
const OPERATIONS_MAX: usize = 128;
/// Every operation may return all entries, so the response could be far larger than the registry.
const RESULTS_BYTES_MAX: usize = 32 << 20;
/// The JSON around one result's key and value.
const RESULT_OVERHEAD_BYTES: usize = 128;

#[derive(PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Verb {
    Set,
    Cas,
    Lock,
    Unlock,
    Delete,
    DeleteTree,
    DeleteCas,
    Get,
    GetOrEmpty,
    GetTree,
    CheckIndex,
    CheckSession,
    CheckNotExists,
    #[serde(untagged)]
    Unknown(String),
}

struct Operation {
    verb: Verb,
    key: String,
    content: Content,
    index: Revision,
    session: String,
}

/// One key of the response.
struct Found {
    key: String,
    entry: Option<Stored<Entry>>,
    shows_value: bool,
}

pub(super) async fn run(call: &Call<'_>) -> Reply {
    let operations = parse(&call.body)?;
    for operation in &operations {
        operation.authorize(call)?;
    }
    let plan = |txn: &mut Transaction<'_>| {
        let (mut results, mut errors) = (Vec::new(), Vec::new());
        let mut results_bytes = 0;
        for (index, operation) in operations.iter().enumerate() {
            match operation.plan(txn) {
                Ok(found) => {
                    results_bytes += found.iter().map(Found::size).sum::<usize>();
                    results.extend(found);
                }
                Err(reason) => errors.push(json!({ "OpIndex": index, "What": reason })),
            }
            if results_bytes > RESULTS_BYTES_MAX {
                let message = format!("the transaction's results exceed {} MiB", RESULTS_BYTES_MAX >> 20);
                return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message));
            }
        }
        if !errors.is_empty() {
            *txn = Transaction::new(txn.state());
        }
        Ok((results, errors))
    };
    let (revision, (results, errors)) = call.registry.update_with_revision(plan).await?;
    if !errors.is_empty() {
        let mut response = call.json(&json!({ "Results": null, "Errors": errors }));
        *response.status_mut() = StatusCode::CONFLICT;
        return Ok(response);
    }
    let results: Vec<Value> = results.iter().map(|found| found.record(revision)).collect();
    Ok(call.indexed(revision, call.json(&json!({ "Results": results, "Errors": null }))))
}

fn parse(body: &[u8]) -> Result<Vec<Operation>, ApiError> {
    let Value::Array(items) = parse_json(body)? else {
        return Err(ApiError::invalid("the body must be a JSON list of operations"));
    };
    if items.len() > OPERATIONS_MAX {
        let message =
            format!("Transaction contains too many operations ({} > {OPERATIONS_MAX})", items.len());
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message));
    }
    let operation = |(index, item)| {
        let mut fields = Fields::new(&format!("[{index}]"), item)?;
        fields.refuse(&["Node", "Service", "Check", "Session"])?;
        let operation = fields.object("KV")?.ok_or_else(|| fields.invalid("KV", "is required"))?;
        fields.finish()?;
        Operation::parse(operation)
    };
    items.into_iter().enumerate().map(operation).collect()
}

impl Operation {
    fn has_key(&self) -> bool {
        !self.key.is_empty() || self.scope() == Scope::Prefix
    }

    fn parse(mut fields: Fields) -> Result<Operation, ApiError> {
        fields.refuse_tenancy()?;
        let value = STANDARD
            .decode(fields.get::<String>("Value")?)
            .map_err(|_| fields.invalid("Value", "is not base64"))?;
        let operation = Operation {
            verb: fields.optional("Verb")?.ok_or_else(|| fields.invalid("Verb", "is required"))?,
            key: fields.get("Key")?,
            content: Content { value: STANDARD.encode(value), flags: fields.get("Flags")? },
            index: fields.get("Index")?,
            session: fields.get("Session")?,
        };
        validate_key(&operation.key, Scope::Prefix).map_err(|error| fields.invalid("Key", error))?;
        fields.finish()?;
        Ok(operation)
    }

    fn scope(&self) -> Scope {
        if matches!(self.verb, Verb::GetTree | Verb::DeleteTree) { Scope::Prefix } else { Scope::Key }
    }

    fn authorize(&self, call: &Call<'_>) -> Result<(), ApiError> {
        use Verb::{Cas, Delete, DeleteCas, DeleteTree, Lock, Set, Unlock};
        if matches!(self.verb, Set | Cas | Lock | Unlock | Delete | DeleteTree | DeleteCas) {
            call.rights.write_entries(&self.key, self.scope())
        } else {
            call.rights.read_entries(&self.key, self.scope())
        }
    }

    /// The keys to return, or why the transaction fails.
    fn plan(&self, txn: &mut Transaction<'_>) -> Result<Vec<Found>, String> {
        let Operation { verb, key, content, index, session } = self;
        let require = |holds: bool, reason: &str| {
            if holds { Ok(()) } else { Err(reason.replace("KEY", &format!("key {key:?}"))) }
        };
        require(self.has_key(), "Must provide key")?;
        match verb {
            Verb::Unknown(verb) => return Err(format!("unknown KV verb {verb:?}")),
            Verb::Set => entries::set(txn, key, content),
            Verb::Cas => {
                require(entries::has_index(txn, key, *index), "failed to set KEY, index is stale")?;
                entries::set(txn, key, content);
            }
            Verb::Lock => {
                let is_free = txn.lock_delay(key).is_none();
                require(is_free, "failed to lock KEY due to lock delay")?;
                let acquired = entries::acquire(txn, key, content, session).map_err(|error| error.message)?;
                require(acquired, "failed to lock KEY, lock is already held")?;
            }
            Verb::Unlock if session.is_empty() => return Err("missing session".to_owned()),
            Verb::Unlock => require(
                entries::release(txn, key, content, session),
                "failed to unlock KEY, lock isn't held, or is held by another session",
            )?,
            Verb::Delete => entries::delete(txn, key),
            Verb::DeleteCas => {
                require(entries::delete_at_index(txn, key, *index), "failed to delete KEY, index is stale")?
            }
            Verb::DeleteTree => txn.delete_entries_with_prefix(key),
            Verb::Get => require(txn.entry(key).is_some(), "KEY doesn't exist")?,
            Verb::GetOrEmpty => {}
            Verb::GetTree => {
                let found = txn.entries_with_prefix(key).into_iter();
                return Ok(found
                    .map(|(key, entry)| Found { key, entry: Some(entry), shows_value: true })
                    .collect());
            }
            Verb::CheckIndex => {
                let entry = txn
                    .entry(key)
                    .ok_or_else(|| format!("failed to check index, key {key:?} doesn't exist"))?;
                let current = entry.mod_revision;
                if *index == 0 || current != *index {
                    return Err(format!(
                        "failed index check for key {key:?}, current modify index {current} != {index}"
                    ));
                }
            }
            Verb::CheckSession => {
                let entry = txn
                    .entry(key)
                    .ok_or_else(|| format!("failed to check session, key {key:?} doesn't exist"))?;
                let holder = entry.session.as_deref().unwrap_or_default();
                if holder != session {
                    return Err(format!(
                        "failed session check for key {key:?}, current session {holder:?} != {session:?}"
                    ));
                }
            }
            Verb::CheckNotExists => require(txn.entry(key).is_none(), "KEY exists")?,
        }
        let entry = txn.entry(key);
        let is_returned = entry.is_some() || *verb == Verb::GetOrEmpty;
        let shows_value = matches!(verb, Verb::Get | Verb::GetOrEmpty);
        Ok(Vec::from_iter(is_returned.then(|| Found { key: key.clone(), entry, shows_value })))
    }
}

impl Found {
    fn size(&self) -> usize {
        let shown = self.entry.as_ref().filter(|_| self.shows_value);
        RESULT_OVERHEAD_BYTES + self.key.len() + shown.map_or(0, |entry| entry.value.value.len())
    }

    fn record(&self, commit: Revision) -> Value {
        let mut record = match &self.entry {
            Some(entry) => records::entry(&self.key, entry, commit),
            None => records::entry(
                &self.key,
                &Stored { mod_revision: 0, create_revision: 0, value: Default::default() },
                0,
            ),
        };
        if !self.shows_value {
            record["Value"] = Value::Null;
        }
        json!({ "KV": record })
    }
}
