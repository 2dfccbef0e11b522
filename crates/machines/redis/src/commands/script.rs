//! `EVAL` and `SCRIPT`, and what scripts and functions may do.

use super::server::accept_flush_mode;
use crate::args::integer;
use crate::context::Context;
use crate::error::{Error, Result, excerpt};
use crate::execute::execute;
use crate::limits::SCRIPT_GROWTH_MAX;
use crate::lua::{Entry, Host, HostReply, Invocation, Source, sha1_hex};
use crate::output::Output;
use crate::spec::flag::{ADMIN, ALL_SHARDS, GROWS, NO_SCRIPT, READ, WRITE};
use crate::spec::{Keys, Spec};
use crate::state::Scripts;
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

/// Commands that may go through the whole values of their keys for a short reply. A script is charged for that.
const SCANNING: [&str; 25] = [
    "bitcount",
    "bitop",
    "bitpos",
    "lcs",
    "linsert",
    "lpos",
    "lrem",
    "pfcount",
    "pfmerge",
    "sort",
    "sort_ro",
    "sdiff",
    "sdiffstore",
    "sinter",
    "sintercard",
    "sinterstore",
    "sunion",
    "sunionstore",
    "zdiff",
    "zdiffstore",
    "zinter",
    "zintercard",
    "zinterstore",
    "zunion",
    "zunionstore",
];

/// Splits off a first line that starts with `#!`. The line break stays, so that line numbers do.
pub(super) fn split_shebang(body: &[u8]) -> (Option<String>, &[u8]) {
    let Some(rest) = body.strip_prefix(b"#!") else { return (None, body) };
    let (line, text) = rest.split_at(rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len()));
    (Some(String::from_utf8_lossy(line).trim_end().to_owned()), text)
}

/// The flags in a script's `#!` line.
fn parse_flags(shebang: &str) -> Result<Vec<String>> {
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
    let sha = sha1_hex(body);
    if cx.state.scripts.get(sha.as_bytes()).is_none() {
        cx.state.check_hard_limit()?;
        let (shebang, text) = split_shebang(body);
        shebang.as_deref().map(parse_flags).transpose()?;
        cx.engine.check_syntax(Source { sha: &sha, text, is_library: false })?;
        cx.state.scripts.insert(&sha, body);
    }
    Ok(sha)
}

fn eval(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, is_read_only: bool) -> Result {
    let sha = remember(cx, args[1])?;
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
    let source = Source { sha, text, is_library: false };
    invoke(cx, Program { source, entry: Entry::Script, flags: flags.as_deref(), is_read_only }, args, out)
}

pub(super) struct Program<'a> {
    pub(super) source: Source<'a>,
    pub(super) entry: Entry<'a>,
    /// `None` for a script without a `#!` line.
    pub(super) flags: Option<&'a [String]>,
    /// Whether it was called by a command that ends in `_RO`.
    pub(super) is_read_only: bool,
}

/// Runs a script or function. `args` continue with the number of keys, the keys and the other arguments.
pub(super) fn invoke(cx: &mut Context<'_>, program: Program<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let key_count =
        usize::try_from(integer(args[2])?).map_err(|_| Error::new("Number of keys can't be negative"))?;
    let (keys, arguments) = args[3..]
        .split_at_checked(key_count)
        .ok_or(Error::fixed("ERR Number of keys can't be greater than number of args"))?;
    let has_flag = |name: &str| program.flags.is_some_and(|flags| flags.iter().any(|flag| flag == name));
    let declares_writes = program.flags.is_some() && !has_flag("no-writes");
    if declares_writes && program.is_read_only {
        return Err(Error::new("Can not execute a script with write flag using *_ro command."));
    }
    let room = if has_flag("allow-oom") { Ok(()) } else { cx.caller.room.clone() };
    if declares_writes {
        room.clone()?;
    }
    let seed = cx.caller.rng.get_mut().next_u64();
    let call = Invocation {
        source: program.source,
        entry: program.entry,
        keys,
        arguments,
        seed,
        is_resp3: out.is_resp3,
    };
    let (mut engine, db, was_nested) = (std::mem::take(cx.engine), cx.caller.db, cx.caller.is_nested);
    (cx.caller.is_nested, cx.caller.is_in_script) = (true, true);
    let memory_max = cx.state.used_memory() + SCRIPT_GROWTH_MAX;
    let result = engine.run(
        call,
        &mut ScriptHost {
            may_write: !program.is_read_only && !has_flag("no-writes"),
            room,
            memory_max,
            bytes_sent: 0,
            cx,
        },
    );
    (*cx.engine, cx.caller.db, cx.caller.is_nested, cx.caller.is_in_script) = (engine, db, was_nested, false);
    out.append(&result?);
    Ok(())
}

struct ScriptHost<'a, 'b> {
    cx: &'a mut Context<'b>,
    may_write: bool,
    /// An error if there was no room at the start, and nothing has been written. After a write the script must be allowed to finish.
    room: Result,
    memory_max: u64,
    /// The arguments of all commands so far.
    bytes_sent: u64,
}

impl ScriptHost<'_, '_> {
    fn run(&mut self, args: &[&[u8]], out: &mut Output, scanned_bytes: &mut u64) -> Result {
        const NOT_ALLOWED: Error = Error::fixed("ERR This Redis command is not allowed from script");
        let table = self.cx.table;
        let unknown = |_| {
            table
                .named(args[0])
                .map_or(Error::new("Unknown Redis command called from script"), |_| NOT_ALLOWED)
        };
        let spec = table.identify(args).map_err(unknown)?;
        if !spec.accepts(args.len()) {
            return Err(Error::new("Wrong number of args calling Redis command from script"));
        }
        if spec.has(NO_SCRIPT) {
            return Err(NOT_ALLOWED);
        }
        if !self.may_write && (spec.has(WRITE) || spec.name.ends_with("publish")) {
            return Err(Error::new("Write commands are not allowed from read-only scripts."));
        }
        if !self.has_keys_of(spec, args) {
            return Err(Error::new("Script attempted to access a non local key in a cluster node"));
        }
        if spec.has(GROWS) {
            self.room.clone()?;
        }
        if spec.has(WRITE) {
            self.room = Ok(());
        }
        *scanned_bytes = self.scanned_bytes(spec, args);
        execute(self.cx, spec, args, out)
    }

    /// Whether this shard may run a command. A script can name keys that it has not declared.
    fn has_keys_of(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        let (state, position) = (&self.cx.state, self.cx.caller.shard);
        match state.ownership {
            Some(_) => state.check_routing(position, spec, args).is_ok(),
            None => position.is_none_or(|position| spec.keys_of(args).all(|key| position.holds(key))),
        }
    }

    /// How much data a command may go through, if its reply does not tell.
    fn scanned_bytes(&self, spec: &Spec, args: &[&[u8]]) -> u64 {
        let database = self.cx.view().database();
        match spec.name {
            "keys" => database.size(),
            "publish" => self.cx.state.clients.size(),
            name if SCANNING.contains(&name) => {
                spec.keys_of(args).filter_map(|key| Some(database.get(key)?.size(key))).sum()
            }
            _ => 0,
        }
    }
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, args: &[&[u8]], is_resp3: bool) -> Option<HostReply> {
        let (mut out, mut scanned_bytes) = (Output::new(is_resp3), 0);
        out.reply(|out| self.run(args, out, &mut scanned_bytes));
        self.bytes_sent += args.iter().map(|arg| arg.len() as u64).sum::<u64>();
        (self.cx.state.used_memory() <= self.memory_max && self.bytes_sent <= SCRIPT_GROWTH_MAX)
            .then_some(HostReply { bytes: out.bytes, scanned_bytes })
    }

    fn may_call(&self, args: &[&[u8]]) -> Option<bool> {
        let spec = self.cx.table.resolve(args).ok()?;
        Some(self.cx.caller.rights.is_none_or(|rights| spec.authorise(rights, args).is_ok()))
    }
}

fn load(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.text(&remember(cx, args[2])?);
    Ok(())
}

fn flush(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    accept_flush_mode(&args[2..]).map_err(|_| Error::new("SCRIPT FLUSH only support SYNC|ASYNC option"))?;
    cx.state.scripts = Scripts::default();
    out.ok();
    Ok(())
}

fn exists(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.array(args.len() - 2);
    args[2..].iter().for_each(|sha| out.flag(view.state.scripts.get(&sha.to_ascii_lowercase()).is_some()));
    Ok(())
}

/// A script cannot be interrupted, since replicas would stop at different places. This runs after it has ended.
pub(super) fn kill(_: View<'_>, _: &[&[u8]], _: &mut Output) -> Result {
    Err(Error::fixed("NOTBUSY No scripts in execution right now."))
}
