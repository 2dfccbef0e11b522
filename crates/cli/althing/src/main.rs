//! The binary. Link-time optimisation runs at this crate's level, so it stays at level 3 and holds no code of its own.

use std::process::ExitCode;

use allocator as _;
use workspace_hack as _;

fn main() -> ExitCode {
    command_line::main()
}
