//! The `lancet` binary. See the crate documentation and `lancet --help`.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    lancet_rs::program::main()
}
