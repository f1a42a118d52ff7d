//! `understudy-gateway`: reads the command line and runs a gateway until SIGTERM or SIGINT.

use std::error::Error;
use std::process::ExitCode;

use clap::Parser;
use understudy_allocator as _;
use understudy_gateway::{Arguments, Config, Gateway};
use understudy_net::logging::init_logging_as;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    init_logging_as(arguments.log_format());
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: Arguments) -> Result<(), Box<dyn Error>> {
    Ok(Gateway::run(Config::try_from(arguments)?)?)
}
