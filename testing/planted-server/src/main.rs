//! `althing` with the bug that `ALTHING_PLANT` names. It is a program of its own, so that nothing can switch a bug on in `althing`.

use std::process::ExitCode;

use allocator as _;

fn main() -> ExitCode {
    if let Ok(bug) = std::env::var("ALTHING_PLANT") {
        sim_hooks::simulated::plant(&bug);
    }
    command_line::main()
}
