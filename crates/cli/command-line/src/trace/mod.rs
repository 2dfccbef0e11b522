//! `althing trace`: lists the kept traces, or shows one as a waterfall.

mod waterfall;

use std::time::{Duration, SystemTime};

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use http::StatusCode;
use serde_json::json;
use trace_service::{LIMIT_MAX, TRACES_PATH, TraceList, is_trace_id};
use trace_spans::{Context, Reach, Reason, Summary, Trace};

use self::waterfall::Waterfall;
pub(crate) use self::waterfall::duration;
use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};
use client::Client;
use client::api::ApiFailure;

/// `althing trace`.
#[derive(Debug, Args)]
pub struct TraceArgs {
    /// A trace id or its first digits, a traceparent or an X-Request-Id; without it, the kept traces are listed
    #[arg(conflicts_with = "Filter")]
    id: Option<String>,
    /// Show each span's attributes, events, links and resource too
    #[arg(long, requires = "id")]
    attributes: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(subcommand)]
    command: Option<TraceCommand>,
}

#[derive(Debug, Subcommand)]
enum TraceCommand {
    /// List the kept traces; with a filter, search all traces that the members hold
    List(Filter),
    /// Show a trace as a waterfall, with its critical path
    Show {
        /// A trace id or its first digits, a traceparent or an X-Request-Id
        id: String,
        /// Show each span's attributes, events, links and resource too
        #[arg(long)]
        attributes: bool,
    },
}

#[derive(Debug, Args)]
struct Filter {
    /// List only the traces that are kept for this reason
    #[arg(long, value_parser = PossibleValuesParser::new(Reason::ALL.map(Reason::name)))]
    reason: Option<String>,
    /// List only the traces with a span of this service, such as gateway, etcd or an application's name
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// List only the traces with a span at least this long, such as 250ms
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    min_duration: Option<Duration>,
    /// List only the traces with a span whose name contains this text
    #[arg(long, value_name = "TEXT")]
    operation: Option<String>,
    /// List only the traces with this attribute on a span, resource or event, or in an array there; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    tag: Vec<String>,
    /// List only the traces after this time: an age such as 15m, or UTC such as 2026-03-01T14:00:00Z
    #[arg(long, value_name = "TIME", value_parser = unix_ms)]
    since: Option<u64>,
    /// List only the traces before this time
    #[arg(long, value_name = "TIME", value_parser = unix_ms)]
    until: Option<u64>,
    /// Maximum number of traces to list, up to 500
    #[arg(long, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=LIMIT_MAX as u64))]
    limit: u64,
}

/// # Errors
/// There is no such trace, or the cluster cannot be asked.
pub async fn run(client: &Client, args: &TraceArgs) -> Outcome {
    let (id, shows_attributes) = match (&args.command, &args.id) {
        (Some(TraceCommand::List(filter)), _) => return list(client, filter).await,
        (None, None) => return list(client, &args.filter).await,
        (Some(TraceCommand::Show { id, attributes }), _) => (id, *attributes),
        (None, Some(id)) => (id, args.attributes),
    };
    let trace = find(client, id.trim()).await?;
    warn_of(&trace.unreachable);
    if client.json {
        return output::json(&json!(trace));
    }
    let columns = console::Term::stdout().size_checked().map(|(_, columns)| usize::from(columns));
    output::line(Waterfall { trace: &trace, columns, shows_attributes })
}

/// The gateway's request ids look like trace ids, so both are tried.
async fn find(client: &Client, id: &str) -> Result<Trace, Failure> {
    let get = async |id: String| client.api_get::<Trace>(&format!("{TRACES_PATH}/{id}")).await;
    let mut missing =
        format!("{id:?} is neither a trace id (6 to 32 hex digits) nor the id of a recorded request");
    if let Some(id) =
        is_trace_id(id).then(|| id.to_owned()).or_else(|| Some(Context::parse(id)?.trace_id.to_string()))
    {
        match get(id).await {
            Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, message, .. }) => missing = message,
            found => return Ok(found?),
        }
    }
    let mut found = Vec::new();
    if !id.is_empty() {
        found = search(client, &[("request_id", Some(id.to_owned()))]).await?.traces;
    }
    match found.as_slice() {
        [] => Err(Failure::new(missing).next("althing trace")),
        [newest, older @ ..] => {
            for older in older {
                output::warning(format_args!("an earlier trace has the same request id: {}", older.trace_id));
            }
            Ok(get(newest.trace_id.to_string()).await?)
        }
    }
}

async fn list(client: &Client, args: &Filter) -> Outcome {
    let mut parameters = vec![
        ("limit", Some(args.limit.to_string())),
        ("reason", args.reason.clone()),
        ("service", args.service.clone()),
        ("operation", args.operation.clone()),
        ("from_ms", args.since.map(|time| time.to_string())),
        ("to_ms", args.until.map(|time| time.to_string())),
        ("min_duration_ms", args.min_duration.map(|least| (least.as_secs_f64() * 1000.0).to_string())),
    ];
    let is_search =
        !args.tag.is_empty() || parameters.iter().any(|(name, value)| *name != "limit" && value.is_some());
    parameters.extend(args.tag.iter().map(|tag| ("attribute", Some(tag.clone()))));
    let list = search(client, &parameters).await?;
    warn_of(&list.unreachable);
    if client.json {
        return output::json(&json!(list));
    }
    if list.traces.is_empty() {
        output::line(
            "no traces match: members keep errors, slow requests and those with a sampled traceparent",
        )?;
    } else {
        output::line(table(&list.traces))?;
    }
    if list.traces.len() as u64 == args.limit {
        eprintln!("these are the newest {}, and more may match: use --limit or --until", args.limit);
    }
    // Not on standard output, where scripts expect only the table.
    eprintln!("{}", describe_reach(list.reach, is_search && args.reason.is_none()));
    Ok(())
}

fn describe_reach(reach: Reach, has_recent: bool) -> String {
    let now = timing::unix_now();
    let age = |unix_us| {
        let age = now.saturating_sub(Duration::from_micros(unix_us));
        humantime::format_duration(Duration::from_secs(age.as_secs()))
    };
    let kept = format!(
        "searched back {} for errors, {} for slow traces, {} for sampled ones",
        age(reach.error_unix_us),
        age(reach.slow_unix_us),
        age(reach.sampled_unix_us)
    );
    if has_recent { format!("{kept}, {} for the rest", age(reach.recent_unix_us)) } else { kept }
}

fn table(traces: &[Summary]) -> Table {
    let mut table = Table::new(&["trace", "started", "duration", "spans", "kept", "request"]);
    for trace in traces {
        let reason = trace.reason.map_or("no", Reason::name);
        table.add_row([
            Cell::new(trace.trace_id),
            Cell::new(started(trace)),
            Cell::new(duration(trace.duration_us)),
            Cell::new(trace.span_count),
            if trace.reason == Some(Reason::Error) {
                Cell::verdict(reason, false)
            } else {
                Cell::new(reason)
            },
            Cell::new(format_args!("{}: {}", trace.service, trace.name)),
        ]);
    }
    table
}

async fn search(client: &Client, parameters: &[(&str, Option<String>)]) -> Result<TraceList, ApiFailure> {
    let given = parameters.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    client.api_get(&format!("{TRACES_PATH}?{query}")).await
}

fn unix_ms(text: &str) -> Result<u64, &'static str> {
    let ago = || SystemTime::now().checked_sub(crate::duration::parse(text).ok()?);
    let time = humantime::parse_rfc3339_weak(text).ok().or_else(ago);
    let time = time.ok_or("expected an age such as 15m, or a time in UTC such as 2026-03-01T14:00:00Z")?;
    Ok(timing::unix_time(time).as_millis() as u64)
}

fn warn_of(unreachable: &[String]) {
    if !unreachable.is_empty() {
        output::warning(format_args!("spans may be missing: no answer from {}", unreachable.join(", ")));
    }
}

fn started(trace: &Summary) -> humantime::Rfc3339Timestamp {
    // Spans count nanoseconds in 64 bits, which end long before the formatter's year 9999.
    let since_epoch = Duration::from_nanos(trace.start_unix_us.saturating_mul(1000));
    humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + since_epoch)
}
