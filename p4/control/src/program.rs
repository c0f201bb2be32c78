//! The P4 program for BMv2, embedded at build time, and its compiler.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// p4c's back end for BMv2.
pub const COMPILER: &str = "p4c-bm2-ss";

const FILES: [(&str, &str); 8] = [
    ("hovercraft_v1model.p4", include_str!("../../hovercraft_v1model.p4")),
    ("v1model/registers.p4", include_str!("../../v1model/registers.p4")),
    ("common/admission.p4", include_str!("../../common/admission.p4")),
    ("common/aggregator.p4", include_str!("../../common/aggregator.p4")),
    ("common/constants.p4", include_str!("../../common/constants.p4")),
    ("common/headers.p4", include_str!("../../common/headers.p4")),
    ("common/parser.p4", include_str!("../../common/parser.p4")),
    ("common/switch.p4", include_str!("../../common/switch.p4")),
];

/// Writes the sources into a directory and compiles them.
///
/// # Errors
///
/// The sources cannot be written, or compilation fails.
pub fn compile(sources: &Path, to: &Path) -> Result<()> {
    for (name, text) in FILES {
        let file = sources.join(name);
        fs::create_dir_all(file.parent().unwrap_or(sources))?;
        fs::write(&file, text)?;
    }
    compile_file(&sources.join(FILES[0].0), to)
}

/// Compiles a program with the compiler's default include path. Warnings are errors.
///
/// # Errors
///
/// The compiler's output.
pub fn compile_file(source: &Path, to: &Path) -> Result<()> {
    let done = Command::new(COMPILER).arg(source).arg("-o").arg(to).output().context(COMPILER)?;
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success() && said.is_empty(), "{COMPILER} {}: {said}", source.display());
    Ok(())
}
