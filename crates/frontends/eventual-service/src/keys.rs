//! Reads, writes and lists keys.

use anti_entropy::{Record, Request, Update, VALUE_BYTES_MAX, Value};
use api_types::eventual::{Blob, Contents, Entry, KeyPage, Written};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use etcd_machine::{Need, Scope, Verb};
use eventual_store::{Row, Source};
use http::Response;
use service_kit::{ApiError, json};
use serving::http::Body;

use crate::api::Call;
use crate::refusal;

pub(crate) async fn get(call: Call<'_>, key: Bytes) -> Result<Response<Body>, ApiError> {
    call.query.allow_only(&["r", "local"])?;
    require(&call, Verb::Read, &key)?;
    call.note_read(&key, 1);
    let (record, context) = if is_local(&call)? {
        (call.store.read_local(&key).map_err(refusal::of_request)?, None)
    } else {
        let request = Request { r: call.query.value("r")?, ..Request::read(key.clone()) };
        let response = call.store.request(request).await.map_err(refusal::of_request)?;
        (response.record, Some(response.context))
    };
    if record.is_empty() {
        return Err(ApiError::not_found(format_args!("there is no key {:?}", String::from_utf8_lossy(&key))));
    }
    Ok(json::ok(&entry(key, &record, context)))
}

pub(crate) async fn put(call: Call<'_>, key: Bytes, body: Body) -> Result<Response<Body>, ApiError> {
    call.query.allow_only(&["context", "w"])?;
    require(&call, Verb::Write, &key)?;
    let context = context(&call)?;
    let value = json::read_bytes(body, VALUE_BYTES_MAX).await?;
    write(call, key, Update::Put { value, context }).await
}

pub(crate) async fn delete(call: Call<'_>, key: Bytes) -> Result<Response<Body>, ApiError> {
    call.query.allow_only(&["context", "r", "w"])?;
    require(&call, Verb::Write, &key)?;
    let context = context(&call)?;
    write(call, key, Update::Delete { context }).await
}

pub(crate) async fn list(call: Call<'_>) -> Result<Response<Body>, ApiError> {
    call.query.allow_only(&["prefix", "cursor", "local"])?;
    let prefix = call.query.bytes("prefix").cloned().unwrap_or_default();
    let source = if is_local(&call)? { Source::Local } else { Source::Reachable };
    let cursor = call.query.value("cursor")?.unwrap_or_default();
    let page = call.store.list(cursor, source).await.map_err(refusal::of_request)?;
    let wanted = page.rows.into_iter().filter(|row| row.key.starts_with(&prefix) && !row.record.is_empty());
    let mut entries = Vec::new();
    for Row { key, record } in wanted {
        if may_read(&call, &key)? {
            entries.push(entry(key, &record, None));
        }
    }
    call.note_read(&prefix, entries.len());
    Ok(json::ok(&KeyPage {
        entries,
        next: page.next.map(|next| next.to_string()),
        unreachable: page.unreachable,
    }))
}

async fn write(call: Call<'_>, key: Bytes, update: Update) -> Result<Response<Body>, ApiError> {
    let (r, w) = (call.query.value("r")?, call.query.value("w")?);
    let request = Request { r, w, ..Request::update(key.clone(), update) };
    // The siblings are other clients' values, and the context covers them. A failure to check must come before the write.
    let may_read = may_read(&call, &key)?;
    let response = call.store.request(request).await.map_err(refusal::of_request)?;
    let entry = may_read.then(|| entry(key, &response.record, Some(response.context)));
    Ok(json::ok(&Written { changed: response.changed > 0, entry }))
}

fn require(call: &Call<'_>, verb: Verb, key: &[u8]) -> Result<(), ApiError> {
    call.identity.require(&[Need::In(&Scope::Keyspace(call.store.name().to_owned()), verb, key, b"")])
}

fn may_read(call: &Call<'_>, key: &[u8]) -> Result<bool, ApiError> {
    call.identity.allows(&[Need::In(&Scope::Keyspace(call.store.name().to_owned()), Verb::Read, key, b"")])
}

fn entry(key: Bytes, record: &Record, context: Option<Bytes>) -> Entry {
    let context = context.map(|context| URL_SAFE_NO_PAD.encode(context));
    Entry { key: Blob(key), contents: contents(record), context }
}

fn contents(record: &Record) -> Contents {
    match record.value() {
        None => Contents::None,
        Some(Value::String(_)) => {
            Contents::String { values: record.siblings().into_iter().map(Blob).collect() }
        }
        Some(Value::Set(members)) => Contents::Set { members: members.into_iter().map(Blob).collect() },
        Some(Value::Hash(fields)) => Contents::Hash {
            fields: fields.into_iter().map(|(name, value)| (Blob(name), Blob(value))).collect(),
        },
    }
}

fn context(call: &Call<'_>) -> Result<Option<Bytes>, ApiError> {
    let decoded = call.query.bytes("context").map(|text| URL_SAFE_NO_PAD.decode(text).map(Bytes::from));
    decoded
        .transpose()
        .map_err(|_| ApiError::invalid("the context is damaged: pass it as a read returned it"))
}

fn is_local(call: &Call<'_>) -> Result<bool, ApiError> {
    Ok(call.query.value("local")?.unwrap_or(false))
}
