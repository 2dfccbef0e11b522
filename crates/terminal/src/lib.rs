//! Input and output of commands: text files, sizes, tables, progress and errors.

pub mod escape;
pub mod failure;
pub mod input;
pub mod output;
pub mod size;
pub mod table;
