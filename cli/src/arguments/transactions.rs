//! Arguments of `understudy transaction`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use understudy_record::branch::Xid;

use super::administration::TargetOptions;
use super::queues::ListOptions;

#[derive(Debug, Args)]
pub(crate) struct TransactionOptions {
    #[command(subcommand)]
    pub(crate) command: TransactionCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TransactionCommand {
    /// List the branches that are in doubt or were decided by hand, oldest first
    List(ListOptions),
    /// Commit a branch without its transaction manager; the transaction's other resources may still roll back
    Commit(OneBranch),
    /// Roll back a branch without its transaction manager; the transaction's other resources may still commit
    Rollback(OneBranch),
    /// Delete the record of a decision by hand, so that the transaction manager no longer learns of it
    Forget(OneBranch),
}

#[derive(Debug, Args)]
pub(crate) struct OneBranch {
    /// XID of the branch, as `transaction list` prints it
    #[arg(value_parser = xid, allow_hyphen_values = true)]
    pub(crate) xid: Xid,
    /// Virtual host of the branch
    #[arg(long, value_name = "VHOST", default_value = "/", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) vhost: String,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

fn xid(text: &str) -> Result<Xid, &'static str> {
    Xid::parse(text).ok_or("expected FORMAT:GLOBAL:QUALIFIER, with the last two in hexadecimal")
}
