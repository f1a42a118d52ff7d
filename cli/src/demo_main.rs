//! `understudy demo` as a program of its own, which `make demo` builds without the Kubernetes, object store and terminal
//! libraries. It is not installed.

#![allow(dead_code, unused_imports, reason = "the modules also serve the other commands")]

mod arguments {
    mod local;
    pub(crate) use local::*;
}
mod commands {
    pub(crate) mod demo;
}
mod control;
mod local;
mod output;
mod private_file;
mod progress;

use std::process::ExitCode;

use clap::Parser;

/// Freeze and kill the primary of a local cluster under load
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: arguments::DemoOptions,
}

#[tokio::main]
async fn main() -> ExitCode {
    commands::demo::run(Arguments::parse().options).await.unwrap_or_else(|error| {
        eprintln!("understudy-demo: {}", understudy_text::escape(&format!("{error:#}")));
        ExitCode::FAILURE
    })
}
