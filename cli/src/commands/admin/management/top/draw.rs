//! Renders the screen. All text from the broker passes through [`span`], which escapes it. No state is shown by colour
//! alone.

use std::time::Instant;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Borders, Row, Sparkline, Table, TableState};
use serde_json::Value;
use understudy_text::escape;

use super::screen::Screen;
use super::view::{self, Column, Format, Subject, View};
use crate::commands::admin::management::format::{cell, count, items, rate};

const PLAIN: Style = Style::new();
const BOLD: Style = PLAIN.add_modifier(Modifier::BOLD);
const DIM: Style = PLAIN.add_modifier(Modifier::DIM);
const SELECTED: Style = PLAIN.add_modifier(Modifier::REVERSED);
const GOOD: Style = PLAIN.fg(Color::Green);
const WARNING: Style = PLAIN.fg(Color::Yellow);
const CRITICAL: Style = BOLD.fg(Color::Red);

/// The Problems tab has the others.
const MAX_PROBLEM_LINES: usize = 3;
/// The panels above the table are left out if it would get fewer lines.
const MIN_VIEW_HEIGHT: u16 = 8;
/// The first column gets this much before others are left out, and no other column gets more than twice as much.
const NAME_WIDTH: usize = 20;
const GAP: usize = 2;
/// Client names can be very long. No terminal shows more characters in a line.
const MAX_CELL_CHARS: usize = 1000;

pub(super) fn screen(frame: &mut Frame<'_>, screen: &Screen, now: Instant) {
    let mut rest: Rect = frame.area();
    let mut area: Rect = take(&mut rest, usize::from(frame.area().height.saturating_sub(1)));
    frame.render_widget(keys(screen, rest.width), rest);
    let has_room = |area: Rect, lines: usize| usize::from(area.height.saturating_sub(MIN_VIEW_HEIGHT)) > lines;

    let (title, mut lines) = problems(screen.problems(), now);
    if !has_room(area, lines.len()) || screen.view().subject() == Subject::Problems {
        lines.clear();
    }
    let inner: Rect = panel(frame, take(&mut area, lines.len() + 1), vec![title], screen.problems().caveat(now));
    print(frame, inner, lines);

    let (title, lines) = replicas(screen.cluster().value(), area.width);
    if has_room(area, lines.len()) {
        let inner: Rect = panel(frame, take(&mut area, lines.len() + 1), vec![title], screen.cluster().caveat(now));
        print(frame, inner, lines);
    }
    if has_room(area, 3) {
        let overview: &Value = screen.overview().value();
        let missing: Vec<String> = items(&overview["missing_sets"]).iter().map(|set| cell(&set["name"])).collect();
        let missing: Option<String> = (!missing.is_empty()).then(|| format!("without {}", missing.join(", ")));
        let caveat: Option<String> = screen.overview().caveat(now).or(missing);
        let inner: Rect = panel(frame, take(&mut area, 4), vec![span("Traffic", BOLD)], caveat);
        traffic(frame, inner, overview);
    }
    body(frame, area, screen, now);
}

/// Says "No problems" only if a current answer has the results of all checks.
fn problems(view: &View, now: Instant) -> (Span<'static>, Vec<Line<'static>>) {
    let incomplete: &[Value] = items(&view.value()["incomplete"]);
    let title: Span<'static> = match view.rows() {
        [] if view.caveat(now).is_some() || !incomplete.is_empty() => span("Problems unknown", WARNING),
        [] => span("No problems", GOOD),
        all @ [worst, ..] => span(&count(all.len() as u64, "problem"), style_of(worst)),
    };
    let line = |problem: &Value| {
        let severity: Span<'static> = span(&format!("{:<9} ", cell(&problem["severity"])), style_of(problem));
        Line::from(vec![severity, span(&view::text(problem, &view.columns()[0]), PLAIN)])
    };
    let lines = view.rows().iter().map(line).chain(incomplete.iter().map(|why| span(&cell(why), PLAIN).into()));
    (title.patch_style(BOLD), lines.take(MAX_PROBLEM_LINES).collect())
}

fn replicas(cluster: &Value, width: u16) -> (Span<'static>, Vec<Line<'static>>) {
    let title: String = match cluster["set"].as_str().or(cluster["name"].as_str()) {
        Some(name) => format!("Replicas of {name}, epoch {}", cell(&cluster["epoch"])),
        None => "Replicas".into(),
    };
    let describe = |replica: &Value| {
        let (state, style): (String, Style) = match replica["role"].as_str() {
            Some("primary") => ("primary".into(), BOLD),
            Some("backup") if replica["in_sync"] == true => (format!("in sync, lag {}", replica["lag_records"]), PLAIN),
            Some("backup") => ("not in sync".into(), WARNING),
            _ => (cell(&replica["role"]), WARNING),
        };
        span(&format!("{} {state}", cell(&replica["name"])), style)
    };
    (span(&title, BOLD), flow(items(&cluster["replicas"]).iter().map(describe), "    ", width))
}

fn traffic(frame: &mut Frame<'_>, area: Rect, overview: &Value) {
    let counter = |label: &str, field: &str| {
        let details: &Value = &overview["message_stats"][field];
        let totals: Vec<u64> = samples(details);
        let steps: Vec<u64> = totals.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
        (format!("{label} {}", rate(&details["rate"])), steps)
    };
    let depth = |label: &str, field: &str| {
        let totals: &Value = &overview["queue_totals"];
        (format!("{label} {}", cell(&totals[field])), samples(&totals[format!("{field}_details")]))
    };
    let charts: [(String, Vec<u64>); 5] = [
        counter("In", "publish_details"),
        counter("Out", "deliver_get_details"),
        depth("Ready", "messages_ready"),
        depth("Unacked", "messages_unacknowledged"),
        counter("Acks", "ack_details"),
    ];
    let fitting: usize = (usize::from(area.width) / NAME_WIDTH).clamp(1, charts.len());
    let areas: Vec<Rect> = Layout::horizontal(vec![Constraint::Fill(1); fitting]).spacing(2).split(area).to_vec();
    for ((label, values), mut area) in charts.into_iter().zip(areas) {
        frame.render_widget(span(&label, PLAIN), take(&mut area, 1));
        // Smaller values keep the widget's scaling from overflowing.
        let newest = values.iter().skip(values.len().saturating_sub(area.width.into())).map(|it| (*it).min(1 << 48));
        frame.render_widget(Sparkline::default().data(newest).style(PLAIN.fg(Color::Cyan)), area);
    }
}

/// Oldest first.
fn samples(details: &Value) -> Vec<u64> {
    let mut samples: Vec<&Value> = items(&details["samples"]).iter().collect();
    samples.sort_by_key(|sample| sample["timestamp"].as_u64());
    samples.iter().filter_map(|sample| sample["sample"].as_u64()).collect()
}

fn body(frame: &mut Frame<'_>, area: Rect, screen: &Screen, now: Instant) {
    let view: &View = screen.view();
    let tab = |(tab, key): (&View, u8)| {
        span(&format!(" {key} {} ", tab.title()), if tab.subject() == view.subject() { SELECTED } else { PLAIN })
    };
    let mut title: Vec<Span<'static>> = match view.subject() {
        Subject::Consumers | Subject::Channels => vec![span(view.title(), BOLD)],
        _ => screen.tabs().iter().zip(1..).map(tab).collect(),
    };
    title.extend((!view.filter().is_empty()).then(|| span(&format!("  /{}", view.filter()), BOLD)));
    if let (at, total @ 1..) = view.position() {
        title.push(span(&format!("  {at} of {total}"), PLAIN));
    }
    let mut area: Rect = panel(frame, area, title, view.caveat(now));
    if view.value().is_null() {
        return;
    }
    let notes: Vec<Line<'static>> = notes(view, area.width);
    if view.subject() == Subject::Problems {
        let height: usize = usize::from(area.height / 2).min(view.rows().len() + 1).max(2);
        table(frame, take(&mut area, height), view);
        take(&mut area, 1);
        print(frame, area, notes);
    } else {
        print(frame, take(&mut area, notes.len()), notes);
        table(frame, area, view);
    }
}

/// The queue's diagnosis, or the selected problem with its remedy.
fn notes(view: &View, width: u16) -> Vec<Line<'static>> {
    let wrap = |text: &Value, style: Style| {
        flow(text.as_str().unwrap_or_default().split_terminator(' ').map(|word| span(word, style)), " ", width)
    };
    let explain = |it: &Value| [wrap(&it["message"], style_of(it).patch(BOLD)), wrap(&it["remedy"], PLAIN)].concat();
    let value: &Value = view.value();
    match view.subject() {
        Subject::Consumers => {
            [wrap(&view::figures(value).into(), PLAIN), explain(&value["diagnosis"]), vec![Line::default()]].concat()
        }
        Subject::Problems => {
            let mut lines: Vec<Line<'static>> = view.rows().get(view.selected()).map(explain).unwrap_or_default();
            for (heading, field, style) in
                [("No current result:", "incomplete", WARNING), ("Not checked:", "unchecked", DIM)]
            {
                if let gaps @ [_, ..] = items(&value[field]) {
                    lines.extend([Line::default(), span(heading, style).into()]);
                    lines.extend(gaps.iter().flat_map(|gap| wrap(gap, style)));
                }
            }
            lines
        }
        Subject::Queues | Subject::Connections | Subject::Channels => Vec::new(),
    }
}

/// Formats only the visible rows.
fn table(frame: &mut Frame<'_>, area: Rect, view: &View) {
    if view.rows().is_empty() {
        let text: &str = if view.filter().is_empty() { "Nothing to list." } else { "No name matches the filter." };
        return frame.render_widget(span(text, DIM), area);
    }
    let height: usize = usize::from(area.height).saturating_sub(1).max(1);
    let columns: &[Column] = view.columns();
    let heading = |(at, (title, ..)): (usize, &Column)| match view.order() {
        Some((sort, descending)) if sort == at => span(&format!("{title}{}", if descending { '▼' } else { '▲' }), BOLD),
        _ => span(title, BOLD),
    };
    let mut cells: Vec<Vec<Span<'static>>> = vec![columns.iter().enumerate().map(heading).collect()];
    for row in view.rows().iter().skip(view.selected() / height * height).take(height) {
        cells.push(columns.iter().map(|column| span(&view::text(row, column), style_of(row))).collect());
    }
    let widths: Vec<(usize, usize)> = fit(&cells, view.order().map_or(0, |(sort, _)| sort), area.width.into());
    let mut rows = cells.iter().map(|row| {
        Row::new(widths.iter().map(|&(at, width)| match columns[at].2 {
            Format::Text => Line::from(shorten(&row[at], width)),
            Format::Figure(_) => Line::from(shorten(&row[at], width)).right_aligned(),
        }))
    });
    let header: Row<'_> = rows.next().unwrap_or_default();
    let table: Table<'_> = Table::new(rows, widths.iter().map(|(_, width)| *width as u16));
    let table: Table<'_> = table.header(header).column_spacing(GAP as u16).row_highlight_style(SELECTED);
    frame.render_stateful_widget(table, area, &mut TableState::new().with_selected(view.selected() % height));
}

/// The columns that fit, with their widths. The sorted column is the last to be left out.
fn fit(cells: &[Vec<Span<'_>>], sort: usize, available: usize) -> Vec<(usize, usize)> {
    let widest = |at: usize| cells.iter().map(|row| row[at].width()).max().unwrap_or(0);
    let mut others: Vec<(usize, usize)> = (1..cells[0].len()).map(|at| (at, widest(at).min(2 * NAME_WIDTH))).collect();
    loop {
        let left: usize = available.saturating_sub(others.iter().map(|(_, width)| width + GAP).sum());
        if left >= widest(0).min(NAME_WIDTH).min(available / 2) {
            others.insert(0, (0, left.min(widest(0).max(2 * NAME_WIDTH))));
            return others;
        }
        others.remove(others.iter().rposition(|(at, _)| *at != sort).unwrap_or(0));
    }
}

/// Cuts out the middle, because long names often differ only at their end.
fn shorten(text: &Span<'static>, width: usize) -> Span<'static> {
    fn fitting(characters: impl Iterator<Item = char>, width: usize) -> Vec<char> {
        let place = |room: &mut usize, character: char| {
            *room = room.checked_sub(Span::raw(character.to_string()).width())?;
            Some(character)
        };
        characters.take(MAX_CELL_CHARS).scan(width, place).collect()
    }
    if text.width() <= width {
        return text.clone();
    }
    let start: Vec<char> = fitting(text.content.chars(), width / 2);
    let end: Vec<char> = fitting(text.content.chars().rev(), width.saturating_sub(1) / 2);
    Span::styled(String::from_iter(start.into_iter().chain(['…']).chain(end.into_iter().rev())), text.style)
}

fn keys(screen: &Screen, width: u16) -> Line<'static> {
    let hints: &str = match screen.view().subject() {
        _ if screen.is_typing() => {
            let filter: Span<'static> = span(&format!("Filter: {}_", screen.view().filter()), BOLD);
            return Line::from(vec![filter, span("  Enter keep  Esc clear", DIM)]);
        }
        Subject::Queues => "q quit,Enter diagnose,/ filter,s sort,r reverse,←→ page,Tab next view",
        Subject::Connections => "q quit,Enter channels,/ filter,s sort,r reverse,←→ page,Tab next view",
        Subject::Problems => "q quit,↑↓ select,Enter open its queue,Tab next view",
        Subject::Consumers => "q quit,Esc back,↑↓ select,Enter connection",
        Subject::Channels => "q quit,Esc back,s sort,r reverse,←→ page",
    };
    flow(hints.split(',').map(|hint| span(hint, DIM)), "  ", width).into_iter().next().unwrap_or_default()
}

/// Draws a titled rule and returns the area below it, which a caveat dims. A long title gives way to the caveat.
fn panel(frame: &mut Frame<'_>, mut area: Rect, title: Vec<Span<'static>>, caveat: Option<String>) -> Rect {
    let mut rule: Rect = take(&mut area, 1);
    let title: Line<'_> = Line::from([title, vec![Span::raw(" ")]].concat());
    let caveat: Span<'_> = span(&caveat.map(|it| format!(" {it} ")).unwrap_or_default(), WARNING.patch(BOLD));
    if caveat.width() > 0 {
        frame.buffer_mut().set_style(area, DIM);
    }
    let mut reserved: usize = caveat.width().min(usize::from(rule.width) / 2);
    for part in [title, caveat.into()] {
        let width: u16 = part.width().min(usize::from(rule.width) - std::mem::take(&mut reserved)) as u16;
        frame.render_widget(part, Rect { width, ..rule });
        (rule.x, rule.width) = (rule.x + width, rule.width - width);
    }
    frame.render_widget(Block::new().borders(Borders::TOP).border_style(DIM), rule);
    area
}

/// Fills lines with whole parts.
fn flow(parts: impl Iterator<Item = Span<'static>>, gap: &'static str, width: u16) -> Vec<Line<'static>> {
    let mut lines: Vec<Line<'static>> = Vec::new();
    for part in parts {
        match lines.last_mut().filter(|line| line.width() + gap.len() + part.width() <= width.into()) {
            Some(line) => line.spans.extend([Span::raw(gap), part]),
            None => lines.push(shorten(&part, width.into()).into()),
        }
    }
    lines
}

fn print(frame: &mut Frame<'_>, area: Rect, lines: Vec<Line<'_>>) {
    for (line, row) in lines.into_iter().zip(area.rows()) {
        let is_cut: bool = line.width() > row.width.into();
        frame.render_widget(line, row);
        if let Some(last) = row.columns().next_back().filter(|_| is_cut) {
            frame.render_widget("…", last);
        }
    }
}

/// Splits off the first lines, or as many as there are.
fn take(area: &mut Rect, lines: usize) -> Rect {
    let top: Rect = Rect { height: lines.min(area.height.into()) as u16, ..*area };
    (area.y, area.height) = (area.y + top.height, area.height - top.height);
    top
}

fn style_of(row: &Value) -> Style {
    match row["severity"].as_str().or(row["state"].as_str()) {
        Some("critical") => CRITICAL,
        Some("warning" | "paused" | "blocked") => WARNING,
        _ if row["stuck"] == true => WARNING,
        _ => PLAIN,
    }
}

fn span(text: &str, style: Style) -> Span<'static> {
    let end: usize = text.char_indices().nth(MAX_CELL_CHARS).map_or(text.len(), |(at, _)| at);
    Span::styled(escape(&text[..end]).into_owned(), style)
}
