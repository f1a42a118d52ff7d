//! The shell commands of a page of the manual.

use std::cell::Cell;

struct Command {
    text: String,
    was_taken: Cell<bool>,
}

pub(super) struct Page {
    name: &'static str,
    commands: Vec<Command>,
}

impl Page {
    pub(super) fn read(name: &'static str) -> Self {
        let text = std::fs::read_to_string(format!("{}/../docs/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let blocks = text.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("sh\n"));
        let joined: String = blocks.map(|block| block.replace("\\\n", "").replace("|\n", "|")).collect();
        let lines = joined.lines().map(|line| line.split(" # ").next().unwrap().trim()).filter(|line| !line.is_empty());
        let texts = lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        Self { name, commands: texts.map(|text| Command { text, was_taken: Cell::new(false) }).collect() }
    }

    /// The only command that contains `part`. A `$` at the end of `part` matches the end of the command.
    #[track_caller]
    pub(super) fn command(&self, part: &str) -> &str {
        let found: Vec<_> = self.commands.iter().filter(|it| format!("{}$", it.text).contains(part)).collect();
        let [only] = found[..] else { panic!("{} commands of {} contain {part:?}", found.len(), self.name) };
        only.was_taken.set(true);
        &only.text
    }

    /// The commands for Kubernetes. Fails if any other command was not taken.
    #[track_caller]
    pub(super) fn rest(&self) -> Vec<&str> {
        let rest: Vec<_> = self.commands.iter().filter(|it| !it.was_taken.get()).map(|it| it.text.as_str()).collect();
        for command in &rest {
            // The manual's BrokerCluster is named `orders`.
            let is_for_kubernetes = command.starts_with("kubectl ")
                || command.starts_with("velero ")
                || command.split(' ').any(|word| word == "orders");
            assert!(is_for_kubernetes, "no test runs this command of {}: {command}", self.name);
        }
        rest
    }
}
