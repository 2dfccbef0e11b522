//! `althing` with the bug that `ALTHING_PLANT` names. It is a program of its own, so that nothing can switch a bug on in `althing`.

use std::process::ExitCode;

fn main() -> ExitCode {
    allocator::configure();
    if let Ok(bug) = std::env::var("ALTHING_PLANT") {
        sim_hooks::simulated::plant(&bug);
    }
    command_line::main()
}
