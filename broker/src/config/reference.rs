//! Generates `docs/flags.md` from the command line definition. Run `make generate` to update it.

use std::fmt::Write as _;

use clap::{Arg, Command, CommandFactory};
use expect_test::expect_file;

use super::Arguments;
use crate::inspect::InspectArguments;

const HEAD: &str = "<!-- Generated from broker/src by `make generate`; do not edit. -->

# Broker flags

`understudy-broker` runs one replica. In Kubernetes, the operator sets its flags from the
[BrokerCluster](reference.md). With `understudy dev`, pass a flag as `--broker-arg=--FLAG=VALUE`. A flag takes
precedence over its environment variable. The flags of the [gateway](gateway.md) are [listed last](#understudy-gateway).
";

const TABLE_HEAD: &str = "\n| Flag | Environment variable | Default | Description |\n| --- | --- | --- | --- |\n";

#[test]
fn the_flag_reference_is_current() {
    let mut text = HEAD.to_owned();
    tables(&mut text, Arguments::command(), "General");
    tables(&mut text, InspectArguments::command(), "understudy-broker inspect");
    tables(&mut text, understudy_gateway::Arguments::command(), "understudy-gateway");
    expect_file!["../../../docs/flags.md"].assert_eq(&text);
}

/// Appends one table for each heading of `--help`. Flags without a heading go under `title`.
fn tables(text: &mut String, mut command: Command, title: &str) {
    command.build();
    let is_listed = |flag: &&Arg| !flag.is_hide_set() && !["help", "version"].contains(&flag.get_id().as_str());
    let flags: Vec<&Arg> = command.get_arguments().filter(is_listed).collect();
    for group in flags.chunk_by(|a, b| a.get_help_heading() == b.get_help_heading()) {
        write!(text, "\n## {}\n", group[0].get_help_heading().unwrap_or(title)).unwrap();
        if let Some(about) = command.get_long_about() {
            write!(text, "\n{about}\n").unwrap();
        }
        text.push_str(TABLE_HEAD);
        for flag in group {
            let line = row(flag, text);
            text.push_str(&line);
        }
    }
}

/// Formats one flag. If a row of `page` already has its description or its values, it refers to that row.
fn row(flag: &Arg, page: &str) -> String {
    let help = flag.get_help().unwrap_or_else(|| panic!("{flag} has no help")).to_string();
    // A default that is computed at startup is the last sentence of the help.
    let (help, computed_default) = help.rsplit_once(". Default: ").unwrap_or((&help, ""));
    let mut values = String::new();
    for value in flag.get_possible_values() {
        let help = value.get_help().unwrap_or_else(|| panic!("{flag}: {} has no help", value.get_name()));
        write!(values, "<br>`{}`: {help}.", value.get_name()).unwrap();
    }
    let earlier = |end: String| {
        let line = page.lines().find(|line| line.ends_with(end.as_str()))?;
        line.split(['`', ' ']).find(|word| word.starts_with("--"))
    };
    let description = match (earlier(format!("| {help}.{values} |")), earlier(format!("{values} |"))) {
        (Some(other), _) => format!("As the broker's `{other}`."),
        (None, Some(other)) if !values.is_empty() => format!("{help}. See the broker's `{other}` for values."),
        _ => format!("{help}.{values}"),
    };
    let default = match flag.get_default_values() {
        _ if flag.is_required_set() => "required".to_owned(),
        [value] if flag.get_action().takes_values() => format!("`{}`", value.display()),
        _ => computed_default.to_owned(),
    };
    let variable = flag.get_env().map(|name| format!("`{}`", name.display())).unwrap_or_default();
    format!("| `{flag}` | {variable} | {default} | {description} |\n")
}
