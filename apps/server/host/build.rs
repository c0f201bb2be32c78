//! Compiles `server-runtime` as the static program that this crate embeds. It exists only for x86-64.

use std::env::var;
use std::error::Error;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../runtime");
    let (output, target) = (var("OUT_DIR")? + "/runtime", var("TARGET")?);
    // Clippy never runs the program, and has its own output directory.
    if cfg!(clippy) || !target.starts_with("x86_64-") {
        return Ok(std::fs::write(output, [])?);
    }
    let mut rustc = Command::new(var("RUSTC")?);
    rustc.args(["../runtime/src/lib.rs", "--edition=2024", "--crate-name=server_runtime"]);
    rustc.args(["--crate-type=bin", "--cfg=standalone", "--target", &target, "-o", &output]);
    // It is optimized in all profiles, because every system call of a server passes through it.
    rustc.args(["-Copt-level=2", "-Cpanic=abort", "-Clto", "-Cstrip=debuginfo"]);
    for argument in ["-nostdlib", "-static", "-no-pie", "-Wl,--no-relax,-T,../runtime/layout.ld"] {
        rustc.arg(format!("-Clink-arg={argument}"));
    }
    rustc
        .args(["-Crelocation-model=pic", "-Clink-arg=-Wl,--no-pie,--no-dynamic-linker,-z,norelro"]);
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let status = rustc.status()?;
    if status.success() { Ok(()) } else { Err(format!("rustc: {status}").into()) }
}
