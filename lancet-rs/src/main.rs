//! The `lancet` binary. See the crate documentation and `lancet --help`.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    if !cfg!(feature = "dpdk") {
        dataplane::dpdk_build::exec_if_requested();
    }
    lancet_rs::program::main()
}
