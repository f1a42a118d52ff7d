//! The operator's process: arguments, logging, then [`understudy_operator::run`].

use clap::{CommandFactory, FromArgMatches};
use tracing_subscriber::EnvFilter;
use understudy_allocator as _;
use understudy_operator::config::Config;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().json().with_env_filter(filter).init();
    let version = option_env!("UNDERSTUDY_BUILD_VERSION").unwrap_or(env!("CARGO_PKG_VERSION"));
    let matches = Config::command().version(version).get_matches();
    understudy_operator::run(Config::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())).await
}
