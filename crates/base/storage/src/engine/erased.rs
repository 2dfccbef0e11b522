//! An engine and a view whose types are erased. A state machine that uses them is not generic, so it is compiled once, in its own
//! crate, instead of once for each engine in each crate that calls it.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::{Engine, EngineError, RowsAndTombstones, Scan, Space, Tally, View, WriteBatch};

/// Any [`View`].
#[derive(Clone)]
pub struct AnyView(Arc<dyn View>);

impl AnyView {
    /// Shares `view`, without an allocation.
    pub fn new(view: Arc<dyn View>) -> AnyView {
        AnyView(view)
    }
}

impl fmt::Debug for AnyView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AnyView")
    }
}

impl View for AnyView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.get(space, key)
    }

    fn get_uncached(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.get_uncached(space, key)
    }

    fn count(&self, scan: Scan, rows_max: usize) -> Result<Tally, EngineError> {
        self.0.count(scan, rows_max)
    }

    fn prefetch(&self, space: Space, keys: &[&[u8]]) {
        self.0.prefetch(space, keys);
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        self.0.scan(scan)
    }

    fn scan_with_tombstones(&self, scan: Scan) -> RowsAndTombstones<'_> {
        self.0.scan_with_tombstones(scan)
    }
}

/// Any [`Engine`].
#[derive(Clone)]
pub struct AnyEngine(Arc<dyn ErasedEngine>);

impl AnyEngine {
    /// Erases the type of `engine`.
    pub fn new(engine: impl Engine) -> AnyEngine {
        AnyEngine(Arc::new(Erased(engine)))
    }

    /// The engine that was given to [`new`](AnyEngine::new), if it is an `E`.
    pub fn downcast_ref<E: Engine>(&self) -> Option<&E> {
        let engine: &dyn Any = &*self.0;
        engine.downcast_ref().map(|Erased(engine)| engine)
    }
}

impl Engine for AnyEngine {
    type View = AnyView;

    fn view(&self) -> AnyView {
        self.0.view()
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        self.0.write(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.0.persist()
    }

    fn clear(&self) -> Result<(), EngineError> {
        self.0.clear()
    }

    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }
}

/// [`Engine`] in a form that can be a trait object.
trait ErasedEngine: Any + Send + Sync {
    fn view(&self) -> AnyView;
    fn write(&self, batch: WriteBatch) -> Result<(), EngineError>;
    fn persist(&self) -> Result<(), EngineError>;
    fn clear(&self) -> Result<(), EngineError>;
    fn size_bytes(&self) -> u64;
}

struct Erased<E>(E);

impl<E: Engine> ErasedEngine for Erased<E> {
    fn view(&self) -> AnyView {
        self.0.any_view()
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        self.0.write(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.0.persist()
    }

    fn clear(&self) -> Result<(), EngineError> {
        self.0.clear()
    }

    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }
}
