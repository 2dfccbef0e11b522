//! The binary. Link-time optimisation runs at this crate's level, so it stays at level 3 and holds no code of its own.

use std::process::ExitCode;

use workspace_hack as _;

fn main() -> ExitCode {
    allocator::configure();
    command_line::main()
}
