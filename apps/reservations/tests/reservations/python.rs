//! The tests of the Python package `hovercraft.typed`. `HOVERCRAFT_PYTHON` can name an interpreter that has cbor2.

use std::env;
use std::path::Path;
use std::process::Command;

use hovercraft_testkit::os::run;

#[test]
fn python_calls_methods_by_name() {
    let interpreter = env::var_os("HOVERCRAFT_PYTHON").unwrap_or_else(|| "python3".into());
    let import = Command::new(&interpreter).args(["-c", "import cbor2"]).output();
    if !import.is_ok_and(|output| output.status.success()) {
        testing::skip("Python with the package cbor2 is not installed");
        return;
    }
    let cluster = super::cluster();
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../hovercraft/client/python");
    for tests in ["tests/test_typed_values.py", "tests/test_typed.py"] {
        let mut python = cluster.command(&interpreter, "-B");
        python.arg(package.join(tests)).env("PYTHONPATH", &package);
        python.env("HOVERCRAFT_LIBRARY", testing::shared_library("hovercraft-c").unwrap());
        run(&mut python).succeeds();
    }
}
