//! A port's record of its commands, and the figures that Redis derives from it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis_machine::{Spec, table};
use serving::failures::{Reason, RequestKind, Tally};
use serving::health::{ErrorKind, Report};
use serving::requests::{Client, Meter, Record, Totals};
use trace_spans::{Span, TraceId};
use types::sync::lock;

use crate::statistics::Count;
use crate::unknown_commands::UnknownCommands;

/// Scripts can make up error codes, so only this many are counted apart. The others count as `ERR`.
const ERROR_CODES_MAX: usize = 128;

/// The member's health depends on these, so they always have a place.
const FIRST_ERROR_CODES: [&str; 6] = ["ERR", "OOM", "CLUSTERDOWN", "BUSY", "NOAUTH", "WRONGPASS"];

/// A [`Record::code`] has this bit if the command was not seen to run. Its other bits number the error code from 1, or are 0.
const NOT_RUN: u16 = 1 << 15;

/// The last bucket of `LATENCY HISTOGRAM` ends at about a minute, and takes whatever is longer.
const POWER_MAX: u32 = 26;

/// The operation of requests that name no command. It follows those of the table.
const UNKNOWN: &str = "(unknown)";

#[derive(Debug)]
pub(crate) struct CommandMeter {
    meter: Arc<Meter>,
    error_codes: Mutex<Vec<String>>,
    /// The totals at the last `CONFIG RESETSTAT`.
    baseline: Mutex<BTreeMap<(usize, bool), Totals>>,
    /// Their sums.
    baseline_counts: Mutex<Totals>,
    pub(crate) unknown: UnknownCommands,
    pub(crate) denials: Denials,
}

/// What was denied since `CONFIG RESETSTAT`.
#[derive(Debug, Default)]
pub(crate) struct Denials {
    pub(crate) logins: Count,
    pub(crate) commands: Count,
    pub(crate) keys: Count,
    pub(crate) channels: Count,
}

/// A command that has ended, or a run of successful commands of one name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    /// `None` for an unknown command, or for input that is no command.
    pub(crate) spec: Option<&'a Spec>,
    pub(crate) ending: Ending<'a>,
    pub(crate) count: u64,
    /// Of each.
    pub(crate) duration: Duration,
    pub(crate) bytes_in: usize,
    pub(crate) bytes_out: usize,
    /// It has waited on purpose.
    pub(crate) is_blocking: bool,
}

/// Errors are given without their `-`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ending<'a> {
    Succeeded,
    /// It ran, and was answered with this error.
    Failed(&'a [u8]),
    /// It was answered with this error instead of being run.
    Refused(&'a [u8]),
    /// The connection ended first. Without a reason, its client had left.
    Unanswered(Option<Reason>),
}

/// The commands so far, or since `CONFIG RESETSTAT`.
#[derive(Debug)]
pub(crate) struct Figures {
    /// By operation, and by whether they waited on purpose.
    totals: BTreeMap<(usize, bool), Totals>,
    error_codes: Vec<String>,
}

/// A line of `INFO commandstats`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandFigures {
    pub(crate) calls: u64,
    pub(crate) rejected: u64,
    pub(crate) failed: u64,
    /// As in Redis, without waits on purpose.
    pub(crate) time: Duration,
}

/// A command's name in metrics, listings and traces.
#[inline]
pub(crate) fn operation_name(spec: Option<&Spec>) -> &'static str {
    spec.map_or(UNKNOWN, |spec| spec.name)
}

#[inline]
fn operation(spec: Option<&Spec>) -> usize {
    spec.map_or_else(|| table().specs().len(), |spec| spec.index)
}

impl<'a> Call<'a> {
    /// One command that has run.
    #[inline]
    pub(crate) fn answered(spec: &'a Spec, bytes_in: usize, reply: &'a [u8], duration: Duration) -> Call<'a> {
        let ending = reply.strip_prefix(b"-").map_or(Ending::Succeeded, Ending::Failed);
        Call { bytes_out: reply.len(), duration, ..Call::new(Some(spec), bytes_in, ending) }
    }

    /// One command that took no time.
    #[inline]
    pub(crate) fn new(spec: Option<&'a Spec>, bytes_in: usize, ending: Ending<'a>) -> Call<'a> {
        let bytes_out = match ending {
            Ending::Failed(error) | Ending::Refused(error) => error.len() + "-\r\n".len(),
            Ending::Succeeded | Ending::Unanswered(_) => 0,
        };
        Call { spec, ending, count: 1, duration: Duration::ZERO, bytes_in, bytes_out, is_blocking: false }
    }

    fn failure(&self) -> Option<Reason> {
        match self.ending {
            Ending::Succeeded => None,
            Ending::Failed(error) | Ending::Refused(error) => crate::failures::reason(self.spec, error),
            Ending::Unanswered(reason) => reason,
        }
    }
}

impl Denials {
    fn note(&self, error: &[u8]) {
        let mentions = |word: &[u8]| error.windows(word.len()).any(|part| part == word);
        if error.starts_with(b"WRONGPASS") {
            self.logins.add(1);
        } else if error.starts_with(b"NOPERM") {
            let kind = match (mentions(b"' command"), mentions(b" channel"), mentions(b" key")) {
                (false, true, _) => &self.channels,
                (false, false, true) => &self.keys,
                _ => &self.commands,
            };
            kind.add(1);
        }
    }
}

impl CommandMeter {
    pub(crate) fn new(keyspace: &str) -> CommandMeter {
        let names = table().specs().iter().map(|spec| spec.name).chain([UNKNOWN]);
        CommandMeter {
            meter: Meter::new(redis_store::MODEL, Some(keyspace), names.map(str::to_owned).collect()),
            error_codes: Mutex::new(FIRST_ERROR_CODES.map(str::to_owned).into()),
            baseline: Mutex::default(),
            baseline_counts: Mutex::default(),
            unknown: UnknownCommands::default(),
            denials: Denials::default(),
        }
    }

    #[inline]
    pub(crate) fn record(&self, client: Client<'_>, call: &Call<'_>, trace: Option<TraceId>) {
        let (code, failure) = match call.ending {
            Ending::Succeeded => (0, None),
            _ => (self.code_of(call.ending), call.failure()),
        };
        let record = Record {
            operation: operation(call.spec),
            client,
            count: call.count,
            duration: call.duration,
            bytes_in: call.bytes_in as u64,
            bytes_out: call.bytes_out as u64,
            code,
            failure: failure.as_ref(),
            is_blocking: call.is_blocking,
        };
        self.meter.record_with_trace(&record, trace);
    }

    /// Ends the span of `commands` commands, of which `call` has fared worst. Returns its trace, if that is recorded.
    /// Only then is `scripts` asked for their names.
    pub(crate) fn end_span(
        &self,
        span: &mut Span,
        client: Client<'_>,
        call: &Call<'_>,
        commands: usize,
        scripts: impl FnOnce() -> Option<String>,
    ) -> Option<TraceId> {
        let failure = call.failure();
        if let Some(reason) = failure.filter(|reason| !reason.is_rejection) {
            span.fail(reason.error);
        }
        if call.is_blocking {
            span.quiet();
        }
        let mut trace = None;
        span.end_with(|own, _| {
            own.set("keyspace", self.meter.keyspace().unwrap_or_default());
            own.set("client", client);
            if commands > 1 {
                own.set("commands", commands);
            }
            if let Some(names) = scripts() {
                own.set("script", names);
            }
            trace = Some(own.trace_id);
        });
        trace
    }

    #[cold]
    fn code_of(&self, ending: Ending<'_>) -> u16 {
        if let Ending::Failed(error) | Ending::Refused(error) = ending {
            self.denials.note(error);
        }
        match ending {
            Ending::Succeeded => 0,
            Ending::Failed(error) => self.number_of(error),
            Ending::Refused(error) => NOT_RUN | self.number_of(error),
            Ending::Unanswered(_) => NOT_RUN,
        }
    }

    fn number_of(&self, error: &[u8]) -> u16 {
        let len = error.iter().take(32).take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_');
        let code = &error[..len.count()];
        let mut codes = lock(&self.error_codes);
        let position = codes.iter().position(|known| known.as_bytes() == code).unwrap_or_else(|| {
            if code.is_empty() || codes.len() >= ERROR_CODES_MAX {
                return 0;
            }
            codes.push(String::from_utf8_lossy(code).into_owned());
            codes.len() - 1
        });
        position as u16 + 1
    }

    /// For metrics and health, whose counters never fall.
    pub(crate) fn since_start(&self) -> Figures {
        // In this order, so that each code in the totals has its name.
        let totals = self.meter.totals_by_blocking();
        Figures { totals, error_codes: lock(&self.error_codes).clone() }
    }

    /// For `INFO` and `LATENCY`.
    pub(crate) fn since_reset(&self) -> Figures {
        let baseline = lock(&self.baseline);
        let mut figures = self.since_start();
        for (key, earlier) in baseline.iter() {
            figures.totals.entry(*key).and_modify(|totals| *totals = std::mem::take(totals).since(earlier));
        }
        figures
    }

    /// The same with all commands taken as unknown ones, and without times. That is much cheaper, and has the same sums.
    pub(crate) fn sums_since_reset(&self) -> Figures {
        let baseline = lock(&self.baseline_counts);
        let totals = [((operation(None), false), self.meter.counts().since(&baseline))].into();
        Figures { totals, error_codes: lock(&self.error_codes).clone() }
    }

    pub(crate) fn reset(&self) {
        let Denials { logins, commands, keys, channels } = &self.denials;
        [logins, commands, keys, channels].into_iter().for_each(|count| count.set(0));
        *lock(&self.baseline_counts) = self.meter.counts();
        *lock(&self.baseline) = self.meter.totals_by_blocking();
    }

    /// Adds the commands so far to the requests of `service`, and their failures.
    pub(crate) fn report_as(&self, service: &str, report: &mut Report) {
        let total = self.meter.total();
        for (reason, count) in total.failures().iter().filter(|(reason, _)| reason.is_server_error()) {
            report.count_error(service, reason.error, ErrorKind::Server, *count);
        }
        report.count(total.requests(service));
        self.report_failures(report);
    }

    /// Adds the failures so far, by command.
    pub(crate) fn report_failures(&self, report: &mut Report) {
        let by_operation = self.meter.totals();
        let all_commands = by_operation.values().map(Totals::count).sum();
        for (index, totals) in by_operation {
            // Unknown commands always fail, so only their share of all commands says anything.
            let (name, all) = match table().specs().get(index) {
                Some(spec) => (format!("Redis {} commands", spec.name.to_uppercase()), totals.count()),
                None => ("Redis commands".to_owned(), all_commands),
            };
            let kind = RequestKind::named(name).in_keyspace(self.meter.keyspace().unwrap_or_default());
            for &(reason, failed) in totals.failures() {
                report.failures.insert((kind.clone(), reason), Tally { failed, all: Some(all) });
            }
        }
    }
}

impl Figures {
    /// The commands that have run.
    pub(crate) fn calls(&self) -> u64 {
        self.with_code(|code| code & NOT_RUN == 0)
    }

    /// The time of all commands, without waits on purpose.
    pub(crate) fn time(&self) -> Duration {
        self.totals.iter().filter(|((_, is_blocking), _)| !is_blocking).map(|(_, totals)| totals.time()).sum()
    }

    /// The commands that `doctor` and the listing of operations count as failed or rejected.
    pub(crate) fn failures(&self) -> u64 {
        self.totals.values().map(Totals::errors).sum()
    }

    pub(crate) fn error_replies(&self) -> u64 {
        self.with_code(|code| code & !NOT_RUN != 0)
    }

    /// The error replies that begin with `word`.
    pub(crate) fn errors_with(&self, word: &str) -> u64 {
        let Some(position) = self.error_codes.iter().position(|known| known == word) else { return 0 };
        self.with_code(|code| usize::from(code & !NOT_RUN) == position + 1)
    }

    /// The same, without the answers to `PING`. A replica begins each handshake with one, before it logs in, and expects `NOAUTH`.
    pub(crate) fn errors_besides_pings(&self, word: &str) -> u64 {
        let Some(position) = self.error_codes.iter().position(|known| known == word) else { return 0 };
        let ping = operation(table().named(b"ping"));
        let others = self.totals.iter().filter(|((operation, _), _)| *operation != ping);
        others.map(|(_, totals)| totals.with_code(|code| usize::from(code & !NOT_RUN) == position + 1)).sum()
    }

    /// The number of error replies for each code that has any.
    pub(crate) fn errors(&self) -> BTreeMap<&str, u64> {
        let counts = self.error_codes.iter().map(|word| (word.as_str(), self.errors_with(word)));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    pub(crate) fn of(&self, spec: &Spec) -> CommandFigures {
        let mut figures = CommandFigures::default();
        for (&(_, is_blocking), totals) in self.totals.range((spec.index, false)..=(spec.index, true)) {
            figures.calls += totals.with_code(|code| code & NOT_RUN == 0);
            figures.rejected += totals.with_code(|code| code > NOT_RUN);
            figures.failed += totals.with_code(|code| (1..NOT_RUN).contains(&code));
            if !is_blocking {
                figures.time = totals.time();
            }
        }
        figures
    }

    /// The calls of a command that did not wait on purpose, if there were any.
    pub(crate) fn timed(&self, spec: &Spec) -> Option<&Totals> {
        self.totals.get(&(spec.index, false)).filter(|totals| totals.count() > 0)
    }

    /// For each power of two, in microseconds, at which more calls had ended: that time, and the calls up to there.
    pub(crate) fn histogram(&self, spec: &Spec) -> Vec<(u64, u64)> {
        let calls = self.of(spec).calls;
        let timed = self.timed(spec);
        let mut buckets = Vec::new();
        for power in 0..=POWER_MAX {
            let bound = Duration::from_micros(1 << power);
            let slower =
                timed.filter(|_| power < POWER_MAX).map_or(0, |it| it.count() - it.count_up_to(bound));
            let total = calls.saturating_sub(slower);
            if total > buckets.last().map_or(0, |(_, before)| *before) {
                buckets.push((1 << power, total));
            }
        }
        buckets
    }

    fn with_code(&self, is_wanted: impl Fn(u16) -> bool) -> u64 {
        self.totals.values().map(|totals| totals.with_code(&is_wanted)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(meter: &CommandMeter, call: Call<'_>) {
        meter.record(Client::at([127, 0, 0, 1].into()), &call, None);
    }

    #[test]
    fn calls_refusals_errors_and_waits_are_told_apart_as_in_redis() {
        let meter = CommandMeter::new("figures");
        let pop = table().named(b"blpop").unwrap();
        let micros = Duration::from_micros;
        record(&meter, Call::answered(pop, 9, b"*2", micros(2)));
        record(&meter, Call::answered(pop, 9, b"-WRONGTYPE Operation", micros(7)));
        record(&meter, Call { is_blocking: true, ..Call::answered(pop, 9, b"*-1", Duration::from_secs(5)) });
        record(&meter, Call::new(Some(pop), 9, Ending::Refused(b"NOAUTH Authentication required.")));
        record(&meter, Call::new(Some(pop), 9, Ending::Unanswered(Some(crate::failures::IN_DOUBT))));
        record(&meter, Call::new(None, 9, Ending::Refused(b"ERR unknown command 'x'")));

        let figures = meter.since_reset();
        assert_eq!(figures.of(pop), CommandFigures { calls: 3, rejected: 1, failed: 1, time: micros(9) });
        assert_eq!(figures.histogram(pop), [(1, 1), (2, 2), (8, 3)]);
        assert_eq!(Vec::from_iter(figures.errors()), [("ERR", 1), ("NOAUTH", 1), ("WRONGTYPE", 1)]);
        assert_eq!((figures.calls(), figures.error_replies(), figures.time()), (3, 3, micros(9)));
        assert_eq!(meter.sums_since_reset().errors(), figures.errors());

        meter.reset();
        record(&meter, Call::answered(pop, 9, b"*2", micros(3)));
        let figures = meter.since_reset();
        assert_eq!(figures.of(pop), CommandFigures { calls: 1, rejected: 0, failed: 0, time: micros(3) });
        assert_eq!((figures.histogram(pop), figures.errors().len()), (vec![(4, 1)], 0));
        assert_eq!((meter.sums_since_reset().calls(), meter.sums_since_reset().error_replies()), (1, 0));
        assert_eq!(meter.since_start().calls(), 4);
    }

    #[test]
    fn the_ping_with_which_a_replica_begins_is_no_failed_login() {
        let meter = CommandMeter::new("logins");
        for name in ["ping", "ping", "get"] {
            record(&meter, Call::new(table().named(name.as_bytes()), 9, Ending::Refused(b"NOAUTH required")));
        }
        let figures = meter.since_start();
        assert_eq!((figures.errors_with("NOAUTH"), figures.errors_besides_pings("NOAUTH")), (3, 1));
    }

    #[test]
    fn codes_that_scripts_make_up_leave_room_for_those_of_the_server() {
        let meter = CommandMeter::new("codes");
        let eval = table().named(b"eval").unwrap();
        for reply in (0..1000).map(|number| format!("-CODE{number} x")).chain(["-OOM full".to_owned()]) {
            record(&meter, Call::answered(eval, 9, reply.as_bytes(), Duration::ZERO));
        }
        let figures = meter.since_start();
        assert!(figures.errors().len() <= ERROR_CODES_MAX);
        assert_eq!((figures.errors_with("OOM"), figures.errors().values().sum()), (1, 1001));
    }
}
