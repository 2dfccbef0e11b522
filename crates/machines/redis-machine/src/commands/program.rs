//! A script or function that is about to run, and which commands it may call, in the log or beside it.

use std::borrow::Cow;

use state_machine::Feature;

use super::script::{parse_flags, split_shebang};
use super::{function, table_of};
use crate::args::integer;
use crate::error::{Error, Result, excerpt};
use crate::legacy;
use crate::lua::{Entry, Invocation, Source, sha1_hex};
use crate::spec::Spec;
use crate::spec::flag::{NO_SCRIPT, READ, WRITE};
use crate::state::State;
use crate::view::View;

pub(crate) struct Program<'a> {
    pub(super) source: Source<'a>,
    pub(super) entry: Entry<'a>,
    /// `None` for a script without a `#!` line.
    pub(super) flags: Option<&'a [String]>,
    /// Whether it was called by a command that ends in `_RO`.
    pub(super) is_read_only: bool,
}

impl<'a> Program<'a> {
    pub(super) fn has_flag(&self, name: &str) -> bool {
        self.flags.is_some_and(|flags| flags.iter().any(|flag| flag == name))
    }

    pub(crate) fn only_reads(&self) -> bool {
        self.is_read_only || self.has_flag("no-writes")
    }

    pub(crate) fn declares_writes(&self) -> bool {
        self.flags.is_some() && !self.has_flag("no-writes")
    }

    /// `args` continue with the number of keys, the keys and the other arguments.
    pub(crate) fn invocation(
        &self,
        args: &'a [&'a [u8]],
        seed: u64,
        is_resp3: bool,
    ) -> Result<Invocation<'a>> {
        let key_count =
            usize::try_from(integer(args[2])?).map_err(|_| Error::new("Number of keys can't be negative"))?;
        let (keys, arguments) = args[3..]
            .split_at_checked(key_count)
            .ok_or(Error::fixed("ERR Number of keys can't be greater than number of args"))?;
        if self.declares_writes() && self.is_read_only {
            return Err(Error::new("Can not execute a script with write flag using *_ro command."));
        }
        Ok(Invocation { source: self.source, entry: self.entry, keys, arguments, seed, is_resp3 })
    }
}

/// A program that the state holds.
pub(crate) struct Callable<'a> {
    sha: Cow<'a, str>,
    text: &'a [u8],
    /// `None` for a script.
    function: Option<&'a str>,
    flags: Option<Cow<'a, [String]>>,
    is_read_only: bool,
}

impl<'a> Callable<'a> {
    /// What a command of the `EVAL` or `FCALL` family calls. `None` leaves storing the script, or an error, to the log.
    pub(crate) fn stored(state: &'a State, spec: &Spec, args: &[&[u8]]) -> Option<Callable<'a>> {
        let is_read_only = spec.has(READ);
        integer(args[2]).ok()?;
        if spec.name.starts_with("fcall") {
            let (library, function) = function::find(state.libraries(), args[1])?;
            let (sha, text, flags) = (
                library.sha.as_str().into(),
                split_shebang(&library.code).1,
                Some(function.flags[..].into()),
            );
            return Some(Callable { sha, text, function: Some(&function.name), flags, is_read_only });
        }
        let sha = if spec.name.starts_with("evalsha") {
            excerpt(args[1]).to_ascii_lowercase()
        } else {
            sha1_hex(args[1])
        };
        if state.scripts.needs_logged_use(&sha) {
            return None;
        }
        let (shebang, text) = split_shebang(state.scripts.get(sha.as_bytes())?);
        let flags = shebang.as_deref().map(parse_flags).transpose().ok()?.map(Cow::Owned);
        Some(Callable { sha: sha.into(), text, function: None, flags, is_read_only })
    }

    pub(crate) fn program(&self) -> Program<'_> {
        Program {
            source: Source { sha: &self.sha, text: self.text, is_library: self.function.is_some() },
            entry: self.function.map_or(Entry::Script, Entry::Function),
            flags: self.flags.as_deref(),
            is_read_only: self.is_read_only,
        }
    }
}

pub(super) fn is_wait(spec: &Spec) -> bool {
    matches!(spec.name, "wait" | "waitaof")
}

/// The command that a script calls with `args`, if it may. Only an `ACL` user's rights are checked here.
pub(crate) fn admit_from_script(view: View<'_>, args: &[&[u8]], may_write: bool) -> Result<&'static Spec> {
    const NOT_ALLOWED: Error = Error::fixed("ERR This Redis command is not allowed from script");
    let table = table_of(view.state.version());
    let unknown = |_| {
        table.named(args[0]).map_or(Error::new("Unknown Redis command called from script"), |_| NOT_ALLOWED)
    };
    let spec = table.identify(args).map_err(unknown)?;
    if !spec.accepts(args.len()) {
        return Err(Error::new("Wrong number of args calling Redis command from script"));
    }
    let is_emulated = (spec.name == "info" && view.state.version().has(Feature::LongScripts))
        || (is_wait(spec) && view.has_7_4_results());
    if !is_emulated
        && (spec.has(NO_SCRIPT) || (!view.has_7_4_results() && legacy::is_refused_in_scripts(spec)))
    {
        return Err(NOT_ALLOWED);
    }
    if let Some(rights) = view.caller.rights.filter(|rights| rights.acl.is_some()) {
        spec.authorise(rights, args).map_err(|denial| {
            Error::new(format_args!("ACL failure in script: {}", denial.0.trim_start_matches("NOPERM ")))
        })?;
    }
    if is_emulated {
        return Ok(spec);
    }
    if !may_write && (spec.has(WRITE) || spec.name.ends_with("publish")) {
        return Err(Error::new("Write commands are not allowed from read-only scripts."));
    }
    // A script can name keys that it has not declared.
    let has_keys = match view.state.ownership {
        Some(_) => view.state.check_routing(view.caller.shard, spec, args).is_ok(),
        None => view.caller.shard.is_none_or(|position| spec.keys_of(args).all(|key| position.holds(key))),
    };
    if has_keys {
        Ok(spec)
    } else {
        Err(Error::new("Script attempted to access a non local key in a cluster node"))
    }
}
