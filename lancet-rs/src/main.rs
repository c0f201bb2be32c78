//! The `lancet` binary. See the crate documentation and `lancet --help`.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use lancet_rs::cli::{Arguments, Plan};
use lancet_rs::program::{End, load};
use lancet_rs::run::connect;
use lancet_rs::stop::Stop;
use stdio::eprintln;

fn main() -> ExitCode {
    stdio::run(Arguments::of(std::env::args_os()), 2, program)
}

fn program(arguments: Arguments) -> ExitCode {
    let plan = match Plan::new(&arguments) {
        Ok(plan) => plan,
        Err(error) => {
            eprintln!("lancet: {error}");
            return ExitCode::from(2);
        }
    };
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    match load(&arguments, &plan, words, &Stop::on_signals(), &connect) {
        Ok(End::Good) => ExitCode::SUCCESS,
        Ok(End::BadReplies) => ExitCode::FAILURE,
        // The shell convention: 128 plus the signal number.
        Ok(End::Interrupted(signal)) => ExitCode::from(signal.saturating_add(128)),
        Err(error) => {
            eprintln!("lancet: {error:#}");
            ExitCode::FAILURE
        }
    }
}
