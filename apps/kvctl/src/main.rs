//! The `kvctl` binary. See the crate documentation.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    kvctl::cli::main()
}
