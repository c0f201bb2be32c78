//! The `lancet` binary. See the crate documentation and `lancet --help`.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    if !cfg!(feature = "dpdk") {
        dataplane::dpdk_build::exec_if_requested();
    }
    hovercraft_config::disable_core_dumps();
    lancet_rs::program::main()
}
