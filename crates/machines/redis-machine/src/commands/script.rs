//! `EVAL` and `SCRIPT`, and what scripts and functions may do.

use state_machine::Feature;

use super::program::{Program, admit_from_script, is_wait};
use super::server::accept_flush_mode;
use crate::args::{integer, is};
use crate::context::Context;
use crate::error::{Error, Result, excerpt};
use crate::execute::execute;
use crate::legacy;
use crate::limits::{SCRIPT_GROWTH_MAX, redis_version};
use crate::local_notes::ScriptKey;
use crate::long_script::{command_fuel, fuel_after};
use crate::lua::{Entry, Host, HostReply, MEMORY_MAX, Source, Stop};
use crate::output::Output;
use crate::script_cache::Scripts;
use crate::spec::flag::{ADMIN, ALL_SHARDS, GROWS, NO_SCRIPT, READ, WRITE};
use crate::spec::{Keys, Route, Spec};
use crate::trial;
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::logged("eval", -3, Keys::Counted(2), NO_SCRIPT, |cx, args, out| eval(cx, args, out, false)),
    Spec::logged("eval_ro", -3, Keys::Counted(2), NO_SCRIPT | READ, |cx, args, out| {
        eval(cx, args, out, true)
    }),
    Spec::logged("evalsha", -3, Keys::Counted(2), NO_SCRIPT, |cx, args, out| evalsha(cx, args, out, false)),
    Spec::logged("evalsha_ro", -3, Keys::Counted(2), NO_SCRIPT | READ, |cx, args, out| {
        evalsha(cx, args, out, true)
    }),
    Spec::subcommands("script"),
    Spec::logged("script|load", 3, Keys::None, NO_SCRIPT | ALL_SHARDS, load),
    Spec::logged("script|flush", -2, Keys::None, NO_SCRIPT | ALL_SHARDS | ADMIN, flush),
    Spec::query("script|exists", -3, NO_SCRIPT, exists),
    Spec::query("script|kill", 2, NO_SCRIPT, kill),
    Spec::front_end("script|help", 2, 0),
];

pub(super) const FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// Splits off a first line that starts with `#!`. The line break stays, so that line numbers do.
pub(super) fn split_shebang(body: &[u8]) -> (Option<String>, &[u8]) {
    let Some(rest) = body.strip_prefix(b"#!") else { return (None, body) };
    let (line, text) = rest.split_at(rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len()));
    (Some(String::from_utf8_lossy(line).trim_end().to_owned()), text)
}

/// The flags in a script's `#!` line.
pub(super) fn parse_flags(shebang: &str) -> Result<Vec<String>> {
    let mut words = shebang.split_ascii_whitespace();
    if words.next() != Some("lua") {
        return Err(Error::new(format_args!(
            "Unexpected engine in script shebang: #!{}",
            excerpt(shebang.as_bytes())
        )));
    }
    let mut flags = Vec::new();
    for word in words {
        let list = word
            .strip_prefix("flags=")
            .ok_or_else(|| Error::new(format_args!("Unknown lua shebang option: {word}")))?;
        flags.extend(list.split(',').filter(|flag| !flag.is_empty()).map(str::to_owned));
    }
    match flags.iter().find(|flag| !FLAGS.contains(&flag.as_str())) {
        Some(flag) => Err(Error::new(format_args!("Unexpected flag in script shebang: {flag}"))),
        None => Ok(flags),
    }
}

/// Caches a script if it compiles, and returns its SHA-1.
fn remember(cx: &mut Context<'_>, body: &[u8]) -> Result<String> {
    let sha = cx.engine.sha_of(body);
    if cx.state.scripts.get(sha.as_bytes()).is_none() {
        cx.state.check_hard_limit()?;
        let (shebang, text) = split_shebang(body);
        shebang.as_deref().map(parse_flags).transpose()?;
        cx.engine.check_syntax(Source { sha: &sha, text, is_library: false })?;
        cx.state.scripts.insert(&sha, body);
    }
    Ok(sha)
}

/// As [`remember`], for a script that may be evicted unless `SCRIPT LOAD` has named it.
pub(crate) fn remember_evaluated(cx: &mut Context<'_>, body: &[u8]) -> Result<String> {
    let count = cx.state.scripts.bodies().len();
    let sha = remember(cx, body)?;
    if cx.state.scripts.bodies().len() > count && cx.at.has(Feature::LongScripts) {
        cx.state.scripts.allow_eviction(&sha);
        cx.effects.script.record(&mut cx.caller, &[b"eval", body]);
    }
    Ok(sha)
}

fn eval(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, is_read_only: bool) -> Result {
    let sha = remember_evaluated(cx, args[1])?;
    run_script(cx, &sha, args[1], args, out, is_read_only)
}

fn evalsha(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, is_read_only: bool) -> Result {
    let sha = excerpt(args[1]).to_ascii_lowercase();
    let body = cx.state.scripts.get(sha.as_bytes()).cloned();
    run_script(
        cx,
        &sha,
        &body.ok_or(Error::fixed("NOSCRIPT No matching script. Please use EVAL."))?,
        args,
        out,
        is_read_only,
    )
}

fn run_script(
    cx: &mut Context<'_>,
    sha: &str,
    body: &[u8],
    args: &[&[u8]],
    out: &mut Output,
    is_read_only: bool,
) -> Result {
    let (shebang, text) = split_shebang(body);
    let flags = shebang.as_deref().map(parse_flags).transpose()?;
    cx.state.scripts.note_use(sha);
    let source = Source { sha, text, is_library: false };
    invoke(cx, Program { source, entry: Entry::Script, flags: flags.as_deref(), is_read_only }, args, out)
}

/// Runs a script or function. `args` continue with the number of keys, the keys and the other arguments.
pub(super) fn invoke(cx: &mut Context<'_>, program: Program<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let call = program.invocation(args, 0, out.is_resp3)?;
    let room = if program.has_flag("allow-oom") { Ok(()) } else { cx.caller.room.clone() };
    if program.declares_writes() {
        room.clone()?;
    }
    let call = crate::lua::Invocation { seed: cx.caller.rng.get_mut().next_u64(), ..call };
    let (mut engine, db, was_nested) = (std::mem::take(cx.engine), cx.caller.db, cx.caller.is_nested);
    (cx.caller.is_nested, cx.caller.is_in_script) = (true, true);
    let memory_before = cx.state.used_memory();
    cx.caller.has_drawn.set(false);
    let mut host = ScriptHost {
        may_write: !program.only_reads(),
        needs_log: false,
        room,
        memory_before,
        bytes_sent: 0,
        cx,
    };
    let result = engine.run(call, &mut host);
    let has_drawn = engine.has_drawn || host.cx.caller.has_drawn.get();
    let needs_log = host.needs_log || (host.may_write && has_drawn);
    // A run that is too long for the log says nothing about the next one, unless it has written.
    let is_long = cx.effects.script.is_recording() || matches!(result, Err(Stop::CutShort(_)));
    if needs_log {
        cx.state.notes.note_needed_log(ScriptKey::of(args));
    } else if !is_long {
        cx.state.notes.note_changed_nothing(ScriptKey::of(args));
    }
    (*cx.engine, cx.caller.db, cx.caller.is_nested, cx.caller.is_in_script) = (engine, db, was_nested, false);
    match result {
        Ok(reply) => {
            out.append(&reply);
            Ok(())
        }
        Err(Stop::Failed(error)) => Err(error),
        Err(Stop::CutShort(error)) => {
            cx.effects.script.cut_short(&error);
            Err(error)
        }
    }
}

struct ScriptHost<'a, 'b> {
    cx: &'a mut Context<'b>,
    may_write: bool,
    /// It has called a command that could not have run beside the log.
    needs_log: bool,
    /// An error if there was no room at the start, and nothing has been written. After a write the script must be allowed to finish.
    room: Result,
    memory_before: u64,
    /// The arguments of all commands so far.
    bytes_sent: u64,
}

impl ScriptHost<'_, '_> {
    fn run(&mut self, args: &[&[u8]], out: &mut Output, fuel: &mut u64) -> Result {
        let spec = admit_from_script(self.cx.view(), args, self.may_write)?;
        self.cx.view().note_script_call(self.cx.caller.db, args);
        if spec.name == "info" || is_wait(spec) {
            self.cx.caller.rights.map_or(Ok(()), |rights| spec.authorise(rights, args))?;
            if is_wait(spec) {
                self.needs_log = true;
                return wait(spec, args, out);
            }
            out.text(&replicated_info(self.cx.view(), &args[1..]));
            return Ok(());
        }
        self.cx.caller.note_script_read(spec, args);
        if !self.needs_log && spec.route() == Route::Log && spec.name != "select" {
            self.needs_log = trial::attempt(self.cx.view(), spec, args).is_none();
        }
        if spec.has(GROWS) {
            self.room.clone()?;
        }
        if spec.has(WRITE) {
            self.room = Ok(());
        }
        if !self.cx.at.has(Feature::LongScripts) {
            *fuel = legacy::command_fuel(self.cx.view(), spec, args);
            return execute(self.cx, spec, args, out);
        }
        let memory_before = self.cx.state.used_memory();
        *fuel = command_fuel(self.cx.view(), spec, args);
        self.cx.caller.work.set(0);
        let result = execute(self.cx, spec, args, out);
        *fuel += fuel_after(self.cx.view(), memory_before);
        result
    }
}

/// `WAIT` and `WAITAOF` cannot wait in a script, so they confirm no copy of its writes.
fn wait(spec: &Spec, args: &[&[u8]], out: &mut Output) -> Result {
    args[1..].iter().try_for_each(|number| integer(number).map(drop))?;
    if spec.name == "waitaof" {
        out.array(2);
        out.count(0);
    }
    out.count(0);
    Ok(())
}

/// The part of `INFO` that is the same on every replica.
pub(crate) fn replicated_info(view: View<'_>, wanted: &[&[u8]]) -> String {
    let (state, is_cluster) = (view.state, view.caller.shard.is_some());
    let mode = if is_cluster { "cluster" } else { "standalone" };
    let (used, limit, policy) =
        (state.used_memory(), state.settings.memory_max, state.settings.text("maxmemory-policy"));
    let databases = state.databases.iter().enumerate().filter(|(_, database)| !database.entries().is_empty());
    let databases = databases.map(|(db, it)| {
        format!("db{db}:keys={},expires={},avg_ttl=0\r\n", it.entries().len(), it.expiring_len())
    });
    let sections = [
        ("Server", format!("redis_version:{}\r\nredis_mode:{mode}\r\n", redis_version(view.is_redis_7_4()))),
        ("Memory", format!("used_memory:{used}\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n")),
        ("Replication", "role:master\r\n".to_owned()),
        ("Cluster", format!("cluster_enabled:{}\r\n", u8::from(is_cluster))),
        ("Keyspace", databases.collect()),
    ];
    let is_named = |name: &str| wanted.iter().any(|word| is(word, name));
    let wants_all = wanted.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let chosen = sections.iter().filter(|(name, _)| wants_all || is_named(name));
    chosen.map(|(name, lines)| format!("# {name}\r\n{lines}")).collect::<Vec<_>>().join("\r\n")
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, args: &[&[u8]], is_resp3: bool) -> Option<HostReply> {
        let (mut out, mut fuel) = (Output::new(is_resp3), 0);
        out.reply(|out| self.run(args, out, &mut fuel));
        self.bytes_sent += args.iter().map(|arg| arg.len() as u64).sum::<u64>();
        let growth = self.cx.state.used_memory().saturating_sub(self.memory_before);
        let has_room = growth.max(self.bytes_sent) <= SCRIPT_GROWTH_MAX
            && self.cx.effects.script.recorded_bytes() <= MEMORY_MAX as u64 + growth;
        has_room.then_some(HostReply { bytes: out.bytes, fuel })
    }

    fn may_call(&self, args: &[&[u8]]) -> Option<bool> {
        let spec = self.cx.table.resolve(args).ok()?;
        Some(self.cx.caller.rights.is_none_or(|rights| spec.authorise(rights, args).is_ok()))
    }
}

fn load(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let sha = remember(cx, args[2])?;
    cx.state.scripts.pin(&sha);
    out.text(&sha);
    Ok(())
}

fn flush(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    accept_flush_mode(&args[2..]).map_err(|_| Error::new("SCRIPT FLUSH only support SYNC|ASYNC option"))?;
    let evicted = cx.state.scripts.evicted;
    cx.state.scripts = Scripts::default();
    cx.state.scripts.evicted = evicted;
    out.ok();
    Ok(())
}

fn exists(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.array(args.len() - 2);
    args[2..].iter().for_each(|sha| out.flag(view.state.scripts.get(&sha.to_ascii_lowercase()).is_some()));
    Ok(())
}

/// While a script holds the shard, `long_script` answers this in the log.
pub(super) fn kill(view: View<'_>, _: &[&[u8]], _: &mut Output) -> Result {
    if view.state.hold.is_some() {
        view.caller.needs_log.set(true);
    }
    Err(Error::fixed("NOTBUSY No scripts in execution right now."))
}
