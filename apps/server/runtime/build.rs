//! Declares the configuration flag that the build script of `server-host` sets.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(standalone)");
}
