//! The binary. All that it does stands in the library beside it, where fuzz targets reach it too.

use std::process::ExitCode;

use allocator as _;

fn main() -> ExitCode {
    althing::main()
}
