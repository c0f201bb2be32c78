//! Compiles `redis-machine` as the shared library that a node carries inside it, so that there is no file to install or to mismatch.

use std::env::var;
use std::error::Error;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../machine/src");
    let output = var("OUT_DIR")? + "/machine.so";
    // Clippy never loads the library, and has its own output directory.
    if cfg!(clippy) {
        return Ok(std::fs::write(output, [])?);
    }
    let mut rustc = Command::new(var("RUSTC")?);
    rustc.args([
        "../machine/src/lib.rs",
        "--edition=2024",
        "--crate-name=redis_machine",
        "--crate-type=cdylib",
        "--cfg=preloaded",
    ]);
    rustc.args([
        "-Cpanic=abort",
        "-Coverflow-checks",
        "-Cstrip=debuginfo",
        "--target",
        &var("TARGET")?,
    ]);
    if var("OPT_LEVEL")? != "0" {
        rustc.args(["-Copt-level=3", "-Ccodegen-units=1"]);
    }
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let status = rustc.arg("-o").arg(output).status()?;
    if status.success() { Ok(()) } else { Err(format!("rustc: {status}").into()) }
}
