//! Gives the shared library its soname.

use std::os::unix::fs::symlink;
use std::path::PathBuf;

/// The number changes only with a change of the ABI, which the compatibility promise rules out.
const SONAME: &str = "libhovercraft_c.so.0";

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-cdylib-link-arg=-Wl,-soname,{SONAME}");
    // A program that is linked against the library in Cargo's output directory loads it from there by its soname.
    let out = PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default());
    // That is PROFILE/build/PACKAGE/HASH/out.
    let Some(profile) = out.ancestors().nth(4) else { return };
    let link = profile.join(SONAME);
    if let Err(error) = symlink("libhovercraft_c.so", &link)
        && error.kind() != std::io::ErrorKind::AlreadyExists
    {
        println!("cargo:warning=cannot create the link {}: {error}", link.display());
    }
}
