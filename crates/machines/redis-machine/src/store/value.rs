//! What a key holds.

use std::sync::Arc;

use super::blob::{Blob, heap_size, heap_slack};
use super::relocation::Walk;
use super::size::Size;
use super::stream::Stream;
use super::{Hash, List, Set, SortedSet};

#[derive(Clone, Debug)]
pub(crate) enum Value {
    String(Blob),
    List(List),
    Hash(Hash),
    Set(Set),
    SortedSet(SortedSet),
    Stream(Arc<Stream>),
}

// Every key has one.
const _: () = assert!(size_of::<Value>() <= 24);

impl Value {
    pub(crate) fn string(bytes: &[u8]) -> Value {
        Value::String(Blob::new(bytes))
    }

    /// As `TYPE` prints it.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) => "string",
            Value::List(_) => "list",
            Value::Hash(_) => "hash",
            Value::Set(_) => "set",
            Value::SortedSet(_) => "zset",
            Value::Stream(_) => "stream",
        }
    }

    /// Whether this is a collection without elements, which no key may hold. Strings and streams may be empty.
    pub(crate) fn is_vacant(&self) -> bool {
        match self {
            Value::String(_) | Value::Stream(_) => false,
            Value::List(list) => list.len() == 0,
            Value::Hash(hash) => hash.len() == 0,
            Value::Set(set) => set.len() == 0,
            Value::SortedSet(set) => set.len() == 0,
        }
    }

    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        match self {
            Value::String(bytes) => {
                bytes.relocate(walk);
                None
            }
            Value::List(list) => list.relocate(from, walk),
            Value::Hash(hash) => hash.relocate(from, walk),
            Value::Set(set) => set.relocate(from, walk),
            Value::SortedSet(set) => set.relocate(from, walk),
            Value::Stream(stream) => walk.node(stream, from)?.entries.relocate(from, walk),
        }
    }

    pub(crate) fn size(&self) -> Size {
        match self {
            Value::String(bytes) => Size { slack: heap_slack(bytes), ..Size::uniform(heap_size(bytes)) },
            Value::List(list) => list.size(),
            Value::Hash(hash) => hash.size(),
            Value::Set(set) => set.size(),
            Value::SortedSet(set) => set.size(),
            Value::Stream(stream) => stream.size(),
        }
    }
}

/// One of the types that a [`Value`] can have.
pub(crate) trait Kind: Default + 'static {
    fn of(value: &Value) -> Option<&Self>;
    fn of_mut(value: &mut Value) -> Option<&mut Self>;
    fn into_value(self) -> Value;
}

impl Kind for Blob {
    fn of(value: &Value) -> Option<&Blob> {
        if let Value::String(bytes) = value { Some(bytes) } else { None }
    }

    fn of_mut(value: &mut Value) -> Option<&mut Blob> {
        if let Value::String(bytes) = value { Some(bytes) } else { None }
    }

    fn into_value(self) -> Value {
        Value::String(self)
    }
}

impl Kind for Stream {
    fn of(value: &Value) -> Option<&Stream> {
        if let Value::Stream(stream) = value { Some(stream) } else { None }
    }

    fn of_mut(value: &mut Value) -> Option<&mut Stream> {
        if let Value::Stream(stream) = value { Some(Arc::make_mut(stream)) } else { None }
    }

    fn into_value(self) -> Value {
        Value::Stream(Arc::new(self))
    }
}

macro_rules! collection_kinds {
    ($($kind:ident),+) => {$(
        impl Kind for $kind {
            fn of(value: &Value) -> Option<&$kind> {
                if let Value::$kind(inner) = value { Some(inner) } else { None }
            }

            fn of_mut(value: &mut Value) -> Option<&mut $kind> {
                if let Value::$kind(inner) = value { Some(inner) } else { None }
            }

            fn into_value(self) -> Value {
                Value::$kind(self)
            }
        }
    )+};
}

collection_kinds!(List, Hash, Set, SortedSet);
