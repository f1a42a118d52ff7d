//! Splits the command line of a RabbitMQ tool into options and words.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};

const WITH_VALUE: &str = "-p -V --vhost -t --timeout -n --node -u --username --password -H --host -P --port --pid --priority \
                          --apply-to --erlang-cookie";
/// These change nothing here.
const WITHOUT_VALUE: [&str; 9] =
    ["-q", "--quiet", "-s", "--silent", "-l", "--longnames", "--offline", "--online", "--no-table-headers"];

#[derive(Default)]
pub(super) struct Line {
    /// By the name that was written.
    options: BTreeMap<String, String>,
    words: Vec<String>,
}

impl Line {
    pub(super) fn parse(mut arguments: impl Iterator<Item = String>) -> anyhow::Result<Self> {
        let mut line = Self::default();
        while let Some(argument) = arguments.next() {
            if argument == "--" {
                line.words.extend(&mut arguments);
            } else if !argument.starts_with('-') {
                line.words.push(argument);
            } else if !WITHOUT_VALUE.contains(&argument.as_str()) {
                let (name, value) =
                    argument.split_once('=').map_or((&*argument, None), |(name, it)| (name, Some(it.to_owned())));
                let is_known: bool = WITH_VALUE.split(' ').any(|known| known == name);
                ensure!(is_known, "the option {name} is not supported; see `understudy --help`");
                let value: String =
                    value.or_else(|| arguments.next()).with_context(|| format!("{name} needs a value"))?;
                line.options.insert(name.to_owned(), value);
            }
        }
        line.check_host()?;
        Ok(line)
    }

    /// A command that is meant for another container must not act on this one.
    fn check_host(&self) -> anyhow::Result<()> {
        let of_node: Option<&str> = self.option(&["-n", "--node"]).and_then(|node| Some(node.split_once('@')?.1));
        let own: String = std::env::var("HOSTNAME").unwrap_or_default();
        for host in of_node.into_iter().chain(self.option(&["-H", "--host"])) {
            ensure!(
                ["localhost", "127.0.0.1", "::1", &own].contains(&host),
                "this command reaches only the broker in its own container, not {host}; omit the host, or use the HTTP API"
            );
        }
        Ok(())
    }

    pub(super) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    /// The value of the first of these spellings that was given.
    pub(super) fn option(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.options.get(*name)).map(String::as_str)
    }
}
