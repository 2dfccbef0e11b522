//! A variable number of arguments or results.
//!
//! `mlua` can hold only a few thousand Lua values at a time. So they follow a nil on Lua's stack if they are few, and come in a table with
//! their number `n` otherwise. The legacy sandbox always uses the table.

use either::Either;
use mlua::{IntoLua, Lua, MultiValue, Result, Table, Value};

use super::meter::has_direct_calls;

pub(super) const STACK_VALUES_MAX: usize = 64;

pub(super) type Varargs = (Option<Table>, MultiValue);

/// The arguments of a call.
pub(super) fn values(
    table: Option<&Table>,
    stack: MultiValue,
) -> Result<impl Iterator<Item = Result<Value>>> {
    Ok(match table {
        None => Either::Left(stack.into_iter().map(Ok)),
        Some(table) => Either::Right((1..=table.raw_get::<usize>("n")?).map(|index| table.raw_get(index))),
    })
}

/// The results of a call.
pub(super) struct Results<'a> {
    lua: &'a Lua,
    stack: MultiValue,
    table: Option<Table>,
    len: usize,
}

impl<'a> Results<'a> {
    pub(super) fn new(lua: &'a Lua) -> Result<Results<'a>> {
        let table = if has_direct_calls() { None } else { Some(lua.create_table()?) };
        Ok(Results { lua, stack: MultiValue::new(), table, len: 0 })
    }

    pub(super) fn push(&mut self, value: impl IntoLua) -> Result<()> {
        if self.stack.len() == STACK_VALUES_MAX {
            self.table = Some(self.lua.create_sequence_from(self.stack.drain(..))?);
        }
        self.len += 1;
        match &self.table {
            Some(table) => table.raw_seti(self.len, value)?,
            None => self.stack.push_back(value.into_lua(self.lua)?),
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Varargs> {
        if let Some(table) = &self.table {
            table.raw_set("n", self.len)?;
        }
        Ok((self.table, self.stack))
    }
}
