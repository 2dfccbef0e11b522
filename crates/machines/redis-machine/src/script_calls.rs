//! The commands that scripts have called, which a front-end shows in `MONITOR`. No effect depends on them.

use std::sync::atomic::Ordering::Relaxed;

use crate::reader::StateGuard;
use crate::request::Commands;
use crate::view::View;

/// A script may call commands without end, so those of a batch beyond this size are left out.
const BYTES_MAX: usize = 16 << 20;

/// The commands that the scripts of one batch have called, each with its database as an extra first argument.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptCalls(Option<Box<Commands>>);

impl ScriptCalls {
    /// Passes on each command with its database, in order.
    #[inline]
    pub fn for_each(&self, mut visit: impl FnMut(u8, &[&[u8]])) {
        let Some(commands) = &self.0 else { return };
        let (mut cursor, mut args) = (commands.cursor(), Vec::new());
        while cursor.read(&mut args) {
            visit(args[0][0], &args[1..]);
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.0.as_ref().map_or(0, |commands| commands.size())
    }

    /// Forgets the commands that were added since it had this [`size`](Self::size).
    pub(crate) fn truncate(&mut self, size: usize) {
        self.0.iter_mut().for_each(|commands| commands.truncate(size));
    }

    pub(crate) fn append(&mut self, later: &ScriptCalls) {
        later.for_each(|db, args| self.push(db, args));
    }

    #[cold]
    fn push(&mut self, db: u8, args: &[&[u8]]) {
        if self.size() < BYTES_MAX {
            self.0.get_or_insert_default().push(&[&[&[db][..]], args].concat());
        }
    }
}

impl View<'_> {
    /// Notes a command that a script calls in `db`, if this replica reports them.
    #[inline]
    pub(crate) fn note_script_call(self, db: u8, args: &[&[u8]]) {
        if self.state.reports_script_calls.load(Relaxed) {
            self.caller.script_calls.borrow_mut().push(db, args);
        }
    }
}

impl StateGuard<'_> {
    /// Turns [`Outcome::script_calls`](crate::Outcome::script_calls) on or off for this replica. Loading a checkpoint turns it off.
    pub fn report_script_calls(&self, is_wanted: bool) {
        self.0.reports_script_calls.store(is_wanted, Relaxed);
    }
}
