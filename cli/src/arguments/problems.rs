//! Arguments of `understudy problems`, `failovers` and `standbys`.

use clap::Args;

use super::administration::TargetOptions;

#[derive(Debug, Args)]
pub(crate) struct HealthOptions {
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}
