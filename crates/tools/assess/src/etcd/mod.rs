//! etcd: its keys over gRPC, and what its clients use from its HTTP endpoints.

mod compare;
mod usage;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::{CallError, Cause, Client, Credentials};
use etcd_proto::Unary;
use etcd_proto::etcdserverpb as pb;
use etcd_proto::mvccpb::KeyValue;
use migrate::Endpoint;
use pb::watch_request::RequestUnion;
use report::escape::shell_word;
use report::failure::Failure;
use report::output;
use tokio::time::{Instant, timeout_at};
use tokio_stream::StreamExt;

use crate::Options;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::guard::Guard;
use crate::pace::Pace;
use crate::sizing::{Data, Needs, Storage};
pub(crate) use compare::Sides;

/// A page grows and shrinks towards this size.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_KEYS_FIRST: i64 = 8;
const PAGE_KEYS_MAX: i64 = 2_000;

/// An assessment reads no more than this of the keys, and of the changes.
const READ_KEYS_MAX: u64 = 100_000;
const READ_BYTES_MAX: usize = 256 << 20;

/// What a put takes besides its key and value.
const REQUEST_OVERHEAD_BYTES: usize = 64;

/// Only etcd's file tells the size of the history, and its pages are about this full.
const PAGE_FILL_PERCENT: u64 = 80;

/// One member of an etcd.
pub(crate) struct Etcd {
    pub(crate) address: String,
    credentials: Arc<Credentials>,
    client: Client,
    /// `None` for a Unix socket.
    http: Option<Endpoint>,
}

/// A listing of all keys, page by page. Each page is from the latest revision.
struct Pages {
    /// `None` after the last page.
    next_key: Option<Bytes>,
    limit: i64,
    pace: Pace,
}

/// What has been read of keys and changes.
#[derive(Default)]
struct Sizes {
    keys: u64,
    bytes: usize,
    request_bytes_max: usize,
}

impl Etcd {
    /// `address` is as [`client::authority`] returns it.
    pub(crate) fn new(address: &str, credentials: &Arc<Credentials>) -> Result<Etcd, Failure> {
        let host_and_port = address.rsplit_once(':').filter(|_| !client::is_unix(address));
        let http = host_and_port.and_then(|(host, port)| {
            Some(Endpoint::new(host, port.parse().ok()?, credentials.tls.is_some(), credentials))
        });
        Ok(Etcd {
            address: address.to_owned(),
            credentials: credentials.clone(),
            client: Client::new(&[address.to_owned()], credentials.clone(), false),
            http: http.transpose()?,
        })
    }

    /// etcd 3.4 does not say whether authentication is on.
    pub(crate) async fn guard(&self) -> Guard {
        let transport = Guard::of_transport(self.http.as_ref(), &self.credentials);
        let has_user = self.credentials.user.is_some();
        let requires_login = (has_user || transport.requires_certificate)
            && self.read(&pb::AuthStatusRequest {}).await.map_or(has_user, |status| status.enabled);
        Guard { requires_login, ..transport }
    }

    async fn read<R: Unary>(&self, request: &R) -> Result<R::Response, Failure> {
        self.client.try_read(request).await.map_err(|error| self.failure(error))
    }

    /// The client's own advice is about `--endpoints` and `--user`, which name Althing here.
    fn failure(&self, error: CallError) -> Failure {
        let advice = match error.cause {
            Cause::Credentials => "--source-user root:PASSWORD, or another user who may read all keys",
            Cause::Tls => "check the scheme, --source-cacert, --source-cert and --source-key",
            _ => "check that this is the client port of an etcd that has a leader",
        };
        Failure::new(format_args!("cannot read from etcd at {}: {}", self.address, error.detail)).next(advice)
    }

    fn import_command(&self, keyspace: Option<&str>) -> String {
        let scheme = match (&self.http, &self.credentials.tls) {
            (None, _) => "",
            (_, None) => "http://",
            (_, Some(_)) => "https://",
        };
        let keyspace = keyspace.map(|name| format!(" --keyspace {name}")).unwrap_or_default();
        let user = if self.credentials.user.is_some() { " --source-user root:PASSWORD" } else { "" };
        format!(
            "althing import{keyspace} --follow {}{user}",
            shell_word(format_args!("{scheme}{}", self.address))
        )
    }
}

pub(crate) async fn examine(
    etcd: &Etcd,
    options: &Options,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    let status = etcd.read(&pb::StatusRequest {}).await?;
    assessment.version = Some(excerpt(&status.version));
    match etcd.read(&pb::MemberListRequest::default()).await {
        Ok(list) if list.members.len() <= 1 => {}
        Ok(_) => assessment.not_seen("calls to the other members, and their flags: assess those too"),
        Err(_) => assessment.not_seen("whether there are other members: their list cannot be read"),
    }
    let mut changes = Sizes::default();
    if let Some(duration) = options.watch {
        if let Err(failure) = watch(etcd, duration, &mut changes, assessment).await {
            assessment.not_seen(format_args!("changes: {}", failure.what()));
        }
        // The token may have expired meanwhile.
        etcd.client.disconnect();
    }
    let flags = usage::examine(etcd, assessment).await;

    let (mut pages, mut sizes, mut total) = (Pages::new(), Sizes::default(), None);
    while !sizes.is_full()
        && let Some(page) = pages.next(&etcd.client).await.map_err(|error| etcd.failure(error))?
    {
        total.get_or_insert(page.count.unsigned_abs());
        page.kvs.iter().for_each(|pair| sizes.check(pair, assessment));
    }
    if pages.next_key.is_some() {
        assessment.not_seen(format_args!("the keys after the first {}", sizes.keys));
    }
    assessment
        .not_seen("the sizes of earlier versions of keys, and of large deletes, which an import copies too");

    let needs = Needs::of(Data {
        noun: "key",
        items: total.unwrap_or(0),
        bytes: (status.db_size_in_use.unsigned_abs() / 100 * PAGE_FILL_PERCENT).max(sizes.bytes as u64),
        limit_bytes: flags.quota_bytes,
        storage: Storage::Disk,
    });
    let request_bytes = sizes.request_bytes_max.max(changes.request_bytes_max).max(flags.request_bytes);
    if request_bytes > etcd_port::ServerConfig::default().max_request_bytes {
        assessment
            .member_flags
            .push(format!("--max-request-bytes {}", request_bytes.min(etcd_port::REQUEST_BYTES_MAX)));
    }
    let keyspace = options.keyspace.as_deref().filter(|name| *name != keyspaces::DEFAULT);
    let guard = etcd.guard().await;
    // The import brings the users, but turns authentication on only for `default`.
    Guard { requires_login: guard.requires_login && keyspace.is_some(), ..guard }
        .plan_client_port(assessment);
    match keyspace {
        Some(name) => {
            assessment.member_flags.push(guard.listen_flag(name, 2479));
            assessment.commands.push(needs.keyspace_command(name, keyspaces::ETCD, &[]));
        }
        None => assessment.member_flags.push(format!("--quota-backend-bytes {}", needs.quota_bytes)),
    }
    assessment.commands.push(etcd.import_command(keyspace));
    assessment.needs = Some(needs);
    Ok(())
}

async fn watch(
    etcd: &Etcd,
    duration: Duration,
    sizes: &mut Sizes,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    let deadline = Instant::now() + duration;
    let create = pb::WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::iter([request]).chain(tokio_stream::pending());
    let channel = etcd.client.live_channel().await.map_err(|error| etcd.failure(error))?;
    let mut client = pb::WatchClient::new(channel).max_decoding_message_size(READ_BYTES_MAX);
    let read = async {
        let mut responses =
            client.watch(requests).await.map_err(|status| client::refused(&status))?.into_inner();
        while !sizes.is_full() {
            let response = responses.message().await.map_err(|status| client::refused(&status))?;
            let response =
                response.filter(|it| !it.canceled).ok_or_else(|| Failure::new("etcd ended the watch"))?;
            response.events.iter().flat_map(|event| &event.kv).for_each(|pair| sizes.check(pair, assessment));
        }
        Ok::<(), Failure>(())
    };
    timeout_at(deadline, read).await.unwrap_or(Ok(()))?;
    assessment.not_seen(format_args!("other changes than the {} that were watched", sizes.keys));
    Ok(())
}

impl Pages {
    fn new() -> Pages {
        Pages { next_key: Some("\0".into()), limit: PAGE_KEYS_FIRST, pace: Pace::default() }
    }

    async fn next(&mut self, client: &Client) -> Result<Option<pb::RangeResponse>, CallError> {
        let Some(key) = self.next_key.take() else { return Ok(None) };
        let request =
            pb::RangeRequest { key, range_end: "\0".into(), limit: self.limit, ..Default::default() };
        let page = self.pace.run(client.try_read(&request)).await?;
        let bytes: usize = page.kvs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
        let fitting = PAGE_BYTES * page.kvs.len() / bytes.max(1);
        self.limit = (fitting as i64).clamp(1, (2 * self.limit).min(PAGE_KEYS_MAX));
        self.next_key =
            page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], b"\0"].concat().into());
        Ok(Some(page))
    }
}

impl Sizes {
    fn is_full(&self) -> bool {
        self.keys >= READ_KEYS_MAX || self.bytes >= READ_BYTES_MAX
    }

    fn check(&mut self, pair: &KeyValue, assessment: &mut Assessment) {
        let bytes = pair.key.len() + pair.value.len();
        self.keys += 1;
        self.bytes += bytes;
        self.request_bytes_max = self.request_bytes_max.max(bytes + REQUEST_OVERHEAD_BYTES);
        if pair.key.len() > etcd_machine::KEY_LEN_MAX {
            let detail = format!("a key has at most {} bytes", etcd_machine::KEY_LEN_MAX);
            assessment.block(Finding::new("size", "of a key", detail).at(&pair.key));
        }
        if bytes + REQUEST_OVERHEAD_BYTES > etcd_port::REQUEST_BYTES_MAX {
            let detail = format!("a write has at most {}", output::size(etcd_port::REQUEST_BYTES_MAX as u64));
            assessment.block(Finding::new("size", "of a value", detail).at(&pair.key));
        }
    }
}
