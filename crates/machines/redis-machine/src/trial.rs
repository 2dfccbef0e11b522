//! Trials: a command that may write is first asked whether it would change anything. If it would not, it is answered like a read.
//!
//! **Invariant** `SameAsInLog`: a trial gives a reply only if the command's own code would give that reply, and would change no key.
//! A trial may always decline. It declines every error, so errors are worded in one place.

use crate::args::is;
use crate::long_script::is_script_call;
use crate::output::Output;
use crate::spec::{Handler, Spec, flag};
use crate::view::{Caller, View};

/// `None` if the command must run in the log.
pub(crate) type TrialFn = for<'a> fn(View<'a>, &[&[u8]]) -> Option<NoChange<'a>>;

/// The reply to a command that has changed nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NoChange<'a> {
    Ok,
    Zero,
    Null,
    NullArray,
    EmptyArray,
    EmptySet,
    /// What `GET` would answer. It counts as a hit or a miss.
    Lookup(Option<&'a [u8]>),
}

impl<'a> NoChange<'a> {
    /// This reply, if `condition` holds.
    pub(crate) fn when(self, condition: bool) -> Option<NoChange<'a>> {
        if condition { Some(self) } else { None }
    }

    /// This reply, if none of `keys` exists.
    pub(crate) fn if_missing(self, view: View<'_>, keys: &[&[u8]]) -> Option<NoChange<'a>> {
        self.when(keys.iter().all(|key| view.entry(key).is_none()))
    }

    pub(crate) fn write(self, caller: &Caller<'_>, out: &mut Output) {
        match self {
            NoChange::Ok => out.ok(),
            NoChange::Zero => out.count(0),
            NoChange::Null => out.null(),
            NoChange::NullArray => out.null_array(),
            NoChange::EmptyArray => out.array(0),
            NoChange::EmptySet => out.set(0),
            NoChange::Lookup(value) => {
                let counter = if value.is_some() { &caller.hits } else { &caller.misses };
                counter.set(counter.get() + 1);
                out.optional(value);
            }
        }
    }
}

/// The reply to a command that is logged by its name, if it would change nothing in `view`.
pub(crate) fn attempt<'a>(view: View<'a>, spec: &Spec, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let trial = spec.trial?;
    let View { state, caller, .. } = view;
    // These states refuse a write whatever it would do.
    if state.is_fenced() || state.following.is_some() {
        return None;
    }
    if spec.has(flag::GROWS | flag::MAY_GROW) && state.check_room().and(state.check_hard_limit()).is_err() {
        return None;
    }
    // As in Redis, the keys that a write checks count as neither a hit nor a miss.
    let hits = caller.hits.get();
    let misses = caller.misses.get();
    let reply = trial(view, args);
    caller.hits.set(hits);
    caller.misses.set(misses);
    let reply = reply?;
    // Last, so that a command that does write has its rights checked only once.
    reply.when(caller.rights.is_none_or(|rights| spec.authorise(rights, args).is_ok()))
}

impl Spec {
    /// Whether `args` must run in the log whatever the state is. A front-end then need not look at the state.
    #[inline]
    pub fn always_needs_log(&self, args: &[&[u8]]) -> bool {
        match self.handler {
            Handler::Logged(_) if self.name == "set" => !args[3..].iter().any(|option| is_condition(option)),
            Handler::Logged(_) => self.trial.is_none() && !is_script_call(args[0]),
            Handler::Read(_) | Handler::FrontEnd | Handler::Subcommands => false,
        }
    }
}

fn is_condition(option: &[u8]) -> bool {
    ["nx", "xx", "ifeq", "ifne", "ifdeq", "ifdne"].into_iter().any(|name| is(option, name))
}
