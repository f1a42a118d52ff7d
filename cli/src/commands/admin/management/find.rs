//! `queue find`: requests one slice of a search after another, then downloads, moves, redrives or deletes the matches.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use understudy_text::escape;

use super::api::{Api, QueueName, Refusal, Request, Transport, encode};
use super::format::{count, items};
use super::grpc::Grpc;
use super::transfer::Report;
use super::{details, open, print};
use crate::arguments::{FindOptions, OneQueue};
use crate::progress::Progress;
use crate::{output, prompt};

/// The most matches that the API returns at once.
const PAGE_SIZE: u64 = 500;

/// The matches that are printed before an action without `--limit`.
const SHOWN_BEFORE_ACTION: usize = 100;

/// One answer of the API. Its IDs are valid only in its numbering.
#[derive(Deserialize)]
struct Slice {
    items: Vec<Value>,
    scanned: u64,
    partial: u64,
    /// Absent if the broker ignores `exact`.
    inexact: Option<u64>,
    cursor: Option<String>,
    #[serde(default)]
    numbering: String,
    note: Option<String>,
}

struct Search<T> {
    api: Api<T>,
    queue: QueueName,
    /// Those with matches.
    slices: Vec<Slice>,
    matches: u64,
    scanned: u64,
    partial: u64,
    inexact: u64,
    is_complete: bool,
    note: Option<String>,
}

pub(super) async fn run(queue: OneQueue, options: FindOptions) -> anyhow::Result<ExitCode> {
    if let Some(file) = &options.download {
        ensure!(!file.exists(), "{} exists already; choose another name", file.display());
    }
    let (api, queue, as_json): (Api<Grpc>, QueueName, bool) = open(queue)?;
    let mut search: Search<Grpc> = Search::new(api, queue);
    search.scan(&options).await?;
    let (mut result, found): (Value, u64) = (search.to_json(), search.matches);
    let listing = || search.listing(if options.limit.is_some() { usize::MAX } else { SHOWN_BEFORE_ACTION });
    if !as_json {
        output::print(&listing())?;
    } else if options.delete && !options.yes {
        eprint!("{}", listing());
    }
    if let Some(file) = &options.download {
        search.download(file).await.with_context(|| format!("cannot save {}; nothing was changed", file.display()))?;
        eprintln!("saved {} in {}", count(search.matches, "message"), file.display());
    }
    let gone: u64 = found - search.matches;
    if gone > 0 {
        output::warn(&format!("{} had left the queue before the download", count(gone, "message")));
    }
    let report: Option<Report> = search.act(&options).await?;
    result["action"] = serde_json::to_value(&report)?;
    print(as_json, &result, || report.as_ref().map(Report::to_text).unwrap_or_default())?;
    let unfinished: Option<&str> = search.unfinished(&options);
    unfinished.into_iter().for_each(output::warn);
    let is_clean: bool = gone == 0 && unfinished.is_none() && report.as_ref().is_none_or(Report::is_clean);
    Ok(if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// A page of messages as text, with their decoded bodies.
pub(super) fn readable(page: &Value) -> String {
    let decoded = |item: &Value| {
        let (mut shown, decoded): (Value, &Value) = (item.clone(), &item["decoded"]);
        if decoded.is_object() {
            (shown["payload"], shown["truncated"]) = (decoded["text"].clone(), decoded["truncated"].clone());
            shown["payload_encoding"] = "string".into();
        }
        shown
    };
    details::messages(
        &json!({"items": Value::from_iter(items(&page["items"]).iter().map(decoded)), "next": page["next"]}),
    )
}

impl<T: Transport> Search<T> {
    fn new(api: Api<T>, queue: QueueName) -> Self {
        Self {
            api,
            queue,
            slices: Vec::new(),
            matches: 0,
            scanned: 0,
            partial: 0,
            inexact: 0,
            is_complete: false,
            note: None,
        }
    }

    async fn scan(&mut self, options: &FindOptions) -> anyhow::Result<()> {
        let FindOptions { text, place, truncate, .. } = options;
        let (limit, is_exact): (u64, bool) = (options.most_matches(), options.has_action() && !options.substring);
        let queue: Value = self.api.read(&self.queue.path()).await.map_err(|error| self.queue.explain(error))?;
        let path: String = format!(
            "{}/search?text={}&in={place}&truncate={truncate}&decode=true{}",
            self.queue.path(),
            encode(text),
            if is_exact { "&exact=true" } else { "" }
        );
        let (mut progress, mut cursor): (Progress, String) = (Progress::new(), String::new());
        while !self.is_complete && self.matches < limit {
            let path: String =
                format!("{path}&count={}&cursor={}", PAGE_SIZE.min(limit - self.matches), encode(&cursor));
            let answer: Value = self.api.read(&path).await.map_err(|error| match Refusal::is_not_found(&error) {
                true => anyhow!("the queue has been deleted, or the broker's release cannot search"),
                false => error,
            })?;
            let mut slice: Slice = serde_json::from_value(answer).context("cannot understand the broker's response")?;
            ensure!(
                !is_exact || place == "id" || slice.inexact.is_some() || slice.items.is_empty(),
                "the broker's release cannot match exactly, and nothing was changed; upgrade it, or check the matches without \
                 an action and then pass --substring"
            );
            self.inexact += slice.inexact.unwrap_or(0);
            self.matches += slice.items.len() as u64;
            self.scanned += slice.scanned;
            self.partial += slice.partial;
            self.note = slice.note.take().or(self.note.take());
            self.is_complete = slice.cursor.is_none();
            cursor = slice.cursor.take().unwrap_or_default();
            self.slices.extend((!slice.items.is_empty()).then_some(slice));
            progress.show(&format!("searching: {} of {}, {} found", self.scanned, queue["messages"], self.matches));
        }
        progress.finish();
        Ok(())
    }

    fn to_json(&self) -> Value {
        let items: Value = self.slices.iter().flat_map(|slice| &slice.items).cloned().collect();
        json!({
            "items": items, "scanned": self.scanned, "partial": self.partial, "complete": self.is_complete,
            "inexact": self.inexact, "note": self.note,
        })
    }

    /// Up to `most` matches, and the summary.
    fn listing(&self, most: usize) -> String {
        let shown: Vec<&Value> = self.slices.iter().flat_map(|slice| &slice.items).take(most).collect();
        match self.matches - shown.len() as u64 {
            _ if shown.is_empty() => self.summary(),
            0 => format!("{}\n{}", readable(&json!({"items": shown})), self.summary()),
            others => {
                format!("{}\n{others} more are not shown\n{}", readable(&json!({"items": shown})), self.summary())
            }
        }
    }

    /// Why an action may have left matches in the queue, although the user set no limit that explains it.
    fn unfinished(&self, options: &FindOptions) -> Option<&'static str> {
        match options.has_action() {
            true if !self.is_complete && options.limit.is_none() => {
                Some("more messages may match; run the command again")
            }
            true if self.partial > 0 => {
                Some("the messages that were searched only in part may match, and stay in the queue")
            }
            _ => None,
        }
    }

    fn summary(&self) -> String {
        let mut text: String = format!("found {} among {}\n", self.matches, count(self.scanned, "message"));
        if self.partial > 0 {
            text += &format!("searched only in part, as too large or damaged: {}\n", count(self.partial, "message"));
        }
        if self.inexact > 0 {
            let others: String = count(self.inexact, "message");
            text += &format!(
                "left out, as only a part of a word or a nested field matches: {others}; --substring includes them\n"
            );
        }
        if !self.is_complete {
            text += "stopped at --limit; more messages may match\n";
        }
        text.extend(self.note.iter().map(|note| escape(note) + "\n"));
        text
    }

    /// The file appears only once it is complete and on disk, because the messages may be deleted next. For the same
    /// reason, only the saved messages remain matches.
    async fn download(&mut self, path: &Path) -> anyhow::Result<()> {
        let directory: &Path = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        let (mut file, mut progress): (NamedTempFile, Progress) = (NamedTempFile::new_in(directory)?, Progress::new());
        let found: u64 = std::mem::take(&mut self.matches);
        for mut slice in std::mem::take(&mut self.slices) {
            for item in std::mem::take(&mut slice.items) {
                progress.show(&format!("downloading: {} of {found}", self.matches));
                let whole: Value = match self.fetch(&slice, &item).await {
                    Err(error) if Refusal::is_not_found(&error) => continue,
                    fetched => fetched?,
                };
                file.write_all(format!("{whole}\n").as_bytes())?;
                slice.items.push(item);
                self.matches += 1;
            }
            self.slices.extend((!slice.items.is_empty()).then_some(slice));
        }
        progress.finish();
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        Ok(std::fs::File::open(directory)?.sync_all()?)
    }

    /// Joins the pieces of one message.
    async fn fetch(&self, slice: &Slice, item: &Value) -> anyhow::Result<Value> {
        let [id, numbering]: [String; 2] =
            [item["id"].as_str().unwrap_or_default(), slice.numbering.as_str()].map(encode);
        let (mut payload, mut from): (String, u64) = (String::new(), 0);
        loop {
            let path: String = format!("{}/message?id={id}&numbering={numbering}&from={from}", self.queue.path());
            let mut piece: Value = self.api.read(&path).await?;
            payload.push_str(piece["payload"].as_str().context("the broker's response has no body")?);
            let Some(next) = piece.as_object_mut().and_then(|fields| fields.remove("next")?.as_u64()) else {
                (piece["payload"], piece["truncated"]) = (payload.into(), false.into());
                return Ok(piece);
            };
            from = next;
        }
    }

    async fn act(&self, options: &FindOptions) -> anyhow::Result<Option<Report>> {
        let (route, mut body): (&str, Value) = match &options.move_to {
            Some(destination) => ("move", json!({"destination": destination})),
            None if options.redrive => ("redrive", json!({})),
            None if options.delete => ("delete-messages", json!({})),
            None => return Ok(None),
        };
        if options.delete && !options.yes && self.matches > 0 {
            let what: String = format!("{} from {}", count(self.matches, "message"), escape(&self.queue.to_string()));
            prompt::confirm(
                &format!("Permanently delete {what}?"),
                &format!("nothing was changed: pass --yes to delete {what}"),
            )?;
        }
        let (mut report, mut progress): (Report, Progress) = (Report::new(options.delete), Progress::new());
        for slice in &self.slices {
            body["ids"] = slice.items.iter().map(|item| item["id"].clone()).collect();
            body["numbering"] = slice.numbering.as_str().into();
            let path: String = format!("{}/{route}", self.queue.path());
            let request: Request = Request { method: Method::POST, path, body: Some(body.clone()) };
            let show = |done: u64, _: u64| progress.show(&format!("processing: {done} of {}", self.matches));
            report.follow(&self.api, &self.queue, request, show).await?;
        }
        progress.finish();
        Ok(Some(report))
    }
}

#[cfg(test)]
mod tests {
    use super::super::script::{answer, ok, orders, scripted};
    use super::*;

    fn options(arguments: &str) -> FindOptions {
        let command = <FindOptions as clap::Args>::augment_args(clap::Command::new("find").no_binary_name(true));
        clap::FromArgMatches::from_arg_matches(&command.get_matches_from(arguments.split(' '))).unwrap()
    }

    #[tokio::test]
    async fn an_action_is_refused_if_the_broker_cannot_match_exactly() {
        for (arguments, is_refused) in
            [("a --delete", true), ("a --delete --substring", false), ("a --in id --redrive", false), ("a", false)]
        {
            let slice = json!({"items": [{"id": "1"}], "scanned": 1, "partial": 0});
            let mut search = Search::new(scripted([ok(json!({})), ok(slice)]), orders());
            let error = search.scan(&options(arguments)).await.err();
            assert_eq!(error.is_some_and(|error| error.to_string().contains("upgrade it")), is_refused, "{arguments}");
            assert_eq!(search.matches, u64::from(!is_refused), "{arguments}");
        }
    }

    #[test]
    fn an_action_that_may_have_left_matches_fails_unless_a_limit_was_given() {
        for (arguments, is_complete, partial, fails) in [
            ("a --delete", true, 0, false),
            ("a --delete", false, 0, true),
            ("a --delete --limit 5", false, 0, false),
            ("a --redrive", true, 1, true),
            ("a", false, 1, false),
        ] {
            let search = Search { is_complete, partial, ..Search::new(scripted([]), orders()) };
            assert_eq!(search.unfinished(&options(arguments)).is_some(), fails, "{arguments}");
        }
    }

    #[tokio::test]
    async fn a_download_skips_a_consumed_match_and_leaves_it_out_of_the_action() {
        let mut search = Search::new(scripted([answer(404, Value::Null), ok(json!({"payload": "kept"}))]), orders());
        let slice = json!({"items": [{"id": "1"}, {"id": "2"}], "scanned": 2, "partial": 0});
        search.slices.push(serde_json::from_value(slice).unwrap());
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("saved");
        search.download(&file).await.unwrap();
        assert!(std::fs::read_to_string(file).unwrap().contains("kept"));
        assert_eq!((search.matches, &search.to_json()["items"]), (1, &json!([{"id": "2"}])));
    }
}
