//! The binary. All that it does stands in the library beside it, where fuzz targets reach it too.

use std::process::ExitCode;

use allocator as _;

fn main() -> ExitCode {
    #[cfg(feature = "planted")]
    if let Ok(bug) = std::env::var("ALTHING_PLANT") {
        env::simulated::plant(&bug);
    }
    althing::main()
}
