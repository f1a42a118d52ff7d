//! Reads RabbitMQ's environment variables and configuration files into one table, with the keys of `rabbitmq.conf`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use regex::Regex;

use super::plugins;

pub(super) const MISSING_MOUNT: &str =
    "Docker creates a directory if the source of a mount does not exist, so check that path";

const CONFIG_DIR: &str = "/etc/rabbitmq";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The variables that set a key of the table, and override `rabbitmq.conf`. Each also has a form that ends in `_FILE`.
const OVERRIDES: [(&str, &str); 5] = [
    ("RABBITMQ_DEFAULT_USER", "default_user"),
    ("RABBITMQ_DEFAULT_PASS", "default_pass"),
    ("RABBITMQ_DEFAULT_VHOST", "default_vhost"),
    ("RABBITMQ_NODE_PORT", "RABBITMQ_NODE_PORT"),
    ("RABBITMQ_NODE_IP_ADDRESS", "RABBITMQ_NODE_IP_ADDRESS"),
];

/// Each setting is removed when it is used, so that the rest can be reported as ignored.
#[derive(Debug, Default)]
pub(super) struct Sources {
    keys: BTreeMap<String, String>,
    variables: BTreeMap<String, String>,
    /// Files and plugins that have no effect.
    unused: Vec<String>,
}

impl Sources {
    pub(super) fn read(mut variables: BTreeMap<String, String>) -> anyhow::Result<Self> {
        variables.retain(|_, value| !value.is_empty());
        let mut sources = Self { variables, ..Self::default() };
        sources.add_shell_variables()?;
        for file in sources.config_files()? {
            let text: String = read_text(&file)?;
            match file.extension().is_some_and(|it| it == "config") {
                true => sources.add_erlang(&text, &file.display().to_string())?,
                false => sources.add_conf(&text).with_context(|| format!("{} is not valid", file.display()))?,
            }
        }
        if let Some(arguments) = sources.take_variable("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS") {
            sources.add_erlang(&arguments, "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS")?;
        }
        for (variable, key) in OVERRIDES {
            let in_file =
                sources.take_variable(&format!("{variable}_FILE")).map(|file| read_text(file.as_ref())).transpose()?;
            let in_file: Option<String> = in_file.map(|text| text.trim_end_matches(['\r', '\n']).to_owned());
            if let Some(value) = in_file.or(sources.take_variable(variable)) {
                sources.keys.insert(key.to_owned(), value);
            }
        }
        sources.note_plugins()?;
        Ok(sources)
    }

    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.keys.remove(key)
    }

    /// The keys that start with `prefix`, without it, and their values.
    pub(super) fn take_all(&mut self, prefix: &str) -> Vec<(String, String)> {
        let found = self.keys.extract_if(.., |key, _| key.starts_with(prefix));
        found.map(|(key, value)| (key[prefix.len()..].to_owned(), value)).collect()
    }

    pub(super) fn take_variable(&mut self, name: &str) -> Option<String> {
        self.variables.remove(name)
    }

    /// Only names, because the values may be secret.
    pub(super) fn ignored(self) -> Vec<String> {
        let variables = self.variables.into_keys().filter(|name| name.starts_with("RABBITMQ_"));
        variables.chain(self.keys.into_keys()).chain(self.unused).collect()
    }

    /// In the order in which they override each other.
    fn config_files(&mut self) -> anyhow::Result<Vec<PathBuf>> {
        let given: Option<String> = self.take_variable("RABBITMQ_CONFIG_FILE");
        let stem: String = given.clone().unwrap_or_else(|| format!("{CONFIG_DIR}/rabbitmq"));
        let candidates = [".conf", ".config", ""].map(|extension| PathBuf::from(format!("{stem}{extension}")));
        let main: Option<PathBuf> = candidates.into_iter().find(|path| path.exists());
        ensure!(main.is_some() || given.is_none(), "RABBITMQ_CONFIG_FILE names {stem}, which does not exist");
        let more: PathBuf = self.path_in("RABBITMQ_CONFIG_FILES", "conf.d");
        let more: &Path = more.parent().filter(|_| more.ends_with("*.conf") || more.ends_with("*")).unwrap_or(&more);
        ensure!(
            !more.to_string_lossy().contains(['*', '?', '[', '{']),
            "RABBITMQ_CONFIG_FILES has a pattern that is not supported; give a file, a directory or DIRECTORY/*.conf"
        );
        let more: Vec<PathBuf> = if more.is_file() { vec![more.to_owned()] } else { files_in(more, "conf")? };
        let advanced: PathBuf = self.path_in("RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config");
        Ok(main.into_iter().chain(more).chain(advanced.exists().then_some(advanced)).collect())
    }

    /// Reads the plain assignments of `rabbitmq-env.conf`. The environment overrides them.
    fn add_shell_variables(&mut self) -> anyhow::Result<()> {
        let file: PathBuf = self.path_in("RABBITMQ_CONF_ENV_FILE", "rabbitmq-env.conf");
        let text: String = if file.exists() { read_text(&file)? } else { String::new() };
        let assignment = Regex::new(
            r#"^(?:export\s+)?(?:RABBITMQ_)?(\w+)=(?:'([^']*)'|"([^"$`\\]*)"|([^\s"'$`\\;]*))(?:\s+#.*)?$"#,
        )?;
        for (number, line) in statements(&text) {
            let Some((_, [name, value])) = assignment.captures(line).map(|found| found.extract()) else {
                self.unused.push(format!("line {number} of {}", file.display()));
                continue;
            };
            if !value.is_empty() {
                self.variables.entry(format!("RABBITMQ_{name}")).or_insert_with(|| value.to_owned());
            }
        }
        Ok(())
    }

    fn path_in(&mut self, variable: &str, default: &str) -> PathBuf {
        self.take_variable(variable).map_or_else(|| Path::new(CONFIG_DIR).join(default), PathBuf::from)
    }

    fn add_conf(&mut self, text: &str) -> anyhow::Result<()> {
        for (number, line) in statements(text) {
            let is_key = |key: &str| !key.is_empty() && !key.contains(|it: char| it.is_whitespace() || it == '#');
            let pair =
                line.split_once('=').map(|(key, value)| (key.trim(), value.trim())).filter(|(key, _)| is_key(key));
            let (key, value) = pair.with_context(|| format!("line {number} is not of the form KEY = VALUE"))?;
            let value: String = self.value_of(value).with_context(|| format!("line {number}"))?;
            self.keys.insert(key.to_owned(), value);
        }
        Ok(())
    }

    /// Removes single quotes or a trailing comment, and replaces each `$(VARIABLE)`.
    fn value_of(&self, written: &str) -> anyhow::Result<String> {
        let mut rest: &str = match written.strip_prefix('\'').and_then(|quoted| quoted.rsplit_once('\'')) {
            Some((quoted, _)) => quoted,
            None => written.split('#').next().unwrap_or_default().trim_end(),
        };
        let mut value = String::new();
        while let Some((before, (name, after))) =
            rest.split_once("$(").and_then(|(before, it)| Some((before, it.split_once(')')?)))
        {
            let found: &String = self.variables.get(name).ok_or_else(|| anyhow!("the variable {name} is not set"))?;
            value.extend([before, found]);
            ensure!(value.len() as u64 <= MAX_FILE_BYTES, "the value is larger than 1 MiB");
            rest = after;
        }
        Ok(value + rest)
    }

    /// Takes the default user and the definitions from Erlang terms or `erl` arguments, and nothing else.
    fn add_erlang(&mut self, text: &str, origin: &str) -> anyhow::Result<()> {
        let setting = Regex::new(
            r#"(?x) %[^\n]* | (?<application>rabbitmq_management|rabbit)\b
            | (?<key>load_definitions|default_user|default_pass|default_vhost) [\s,<'\\]* "+ (?<value>[^"\\]+) (?<escape>\\[^"])?
            | (?<restriction>loopback_users [\s,'"]* \[ \s* < | auth_mechanisms | tcp_listeners [\s,'"]* \[ \s* [\]{]
                | rabbit_auth_backend_(?:ldap|http|oauth2|cache))"#,
        )?;
        let mut application: &str = "rabbit";
        for found in setting.captures_iter(text) {
            if let Some(restriction) = found.name("restriction") {
                let name = restriction.as_str().split(|it: char| !it.is_alphanumeric() && it != '_').next();
                bail!(
                    "{origin} has {}, which is not read there; remove it, or move it to rabbitmq.conf",
                    name.unwrap_or("")
                );
            }
            ensure!(found.name("escape").is_none(), "{origin} has a value with a backslash; move it to rabbitmq.conf");
            application = found.name("application").map_or(application, |it| it.as_str());
            if let (Some(key), Some(value)) = (found.name("key"), found.name("value")) {
                let prefix: &str = if application == "rabbit" { "" } else { "management." };
                self.keys.insert(format!("{prefix}{}", key.as_str()), value.as_str().to_owned());
            }
        }
        self.unused.push(format!("everything in {origin} except the default user and load_definitions"));
        Ok(())
    }

    fn note_plugins(&mut self) -> anyhow::Result<()> {
        let file: PathBuf = self.path_in("RABBITMQ_ENABLED_PLUGINS_FILE", "enabled_plugins");
        let text: String = if file.is_file() { read_text(&file)? } else { String::new() };
        let lines = text.lines().filter_map(|line| line.split('%').next());
        let names = lines.flat_map(|line| line.split(|it: char| !it.is_alphanumeric() && it != '_'));
        let missing = names.filter(|name| !name.is_empty() && !plugins::is_built_in(name));
        self.unused.extend(missing.map(|name| format!("the plugin {name}")));
        Ok(())
    }
}

/// The lines that are neither empty nor comments, with their numbers.
fn statements(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Sorted by name. Empty if the directory does not exist.
pub(super) fn files_in(dir: &Path, extension: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut files: Vec<PathBuf> = match fs::read_dir(dir).and_then(|it| it.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed.with_context(|| format!("cannot list {}", dir.display()))?,
    };
    files.retain(|path| path.extension().is_some_and(|it| it == extension));
    files.sort();
    Ok(files)
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    if path.is_dir() {
        bail!("{} is a directory; {MISSING_MOUNT}", path.display());
    }
    let (mut bytes, unreadable) = (Vec::new(), || format!("cannot read {}", path.display()));
    File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)).with_context(unreadable)?;
    ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "{} is larger than 1 MiB", path.display());
    understudy_text::decode(&bytes).with_context(unreadable)
}
