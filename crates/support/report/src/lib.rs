//! What commands read and show: text files, sizes, tables, progress, errors, plots and ledger lines.

pub mod campaign;
pub mod escape;
pub mod failure;
pub mod input;
pub mod output;
pub mod plot;
pub mod size;
pub mod table;
