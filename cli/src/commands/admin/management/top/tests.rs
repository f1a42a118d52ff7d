use std::time::{Duration, Instant};

use expect_test::expect;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::KeyCode;
use serde_json::{Value, json};

use super::reading::Update;
use super::screen::Screen;

/// Places in `Screen::paths`.
const PROBLEMS: usize = 2;
const VIEW: usize = 3;

struct Top(Screen, Instant);

impl Top {
    fn new() -> Self {
        let mut top = Self(Screen::new(None, None), Instant::now());
        let replicas = json!([{"name": "a", "role": "primary"}, {"name": "b", "role": "unreachable"}]);
        top.answer(0, Ok(json!({"name": "shop", "epoch": 3, "replicas": replicas})));
        let samples = Value::from_iter((0..9).rev().map(|at| json!({"timestamp": at, "sample": at * at})));
        top.answer(1, Ok(json!({"message_stats": {"publish_details": {"rate": 3, "samples": samples}}})));
        let problem = json!({"severity": "warning", "message": "Nobody reads\u{7}.", "remedy": "Start a consumer.",
            "object": {"kind": "queue", "vhost": "/", "name": "mail"}});
        top.answer(PROBLEMS, Ok(json!({"problems": [problem]})));
        top.list(&["orders", "a\u{1b}[2J\n", &format!("{}.dead", "long".repeat(30))]);
        top
    }

    fn answer(&mut self, place: usize, outcome: Result<Value, String>) {
        let update = Update { path: self.0.paths().remove(place), outcome, next_in: Duration::from_secs(2) };
        self.0.handle_update(update, self.1);
    }

    fn list(&mut self, names: &[&str]) {
        let items = Value::from_iter(names.iter().map(|name| json!({"vhost": "/", "name": name, "messages_ready": 7})));
        self.answer(VIEW, Ok(json!({"items": items, "page": 1, "page_count": 1000, "filtered_count": 100_000})));
    }

    /// Returns the view's request.
    fn press(&mut self, keys: &str) -> String {
        for key in keys.chars() {
            let code = match key {
                '\n' => KeyCode::Enter,
                '\x1b' => KeyCode::Esc,
                '→' => KeyCode::Right,
                other => KeyCode::Char(other),
            };
            assert!(self.0.handle_key(code.into()).is_continue());
        }
        self.0.paths().remove(VIEW)
    }

    fn text(&self, width: u16, height: u16) -> String {
        let mut terminal = ratatui::Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| super::draw::screen(frame, &self.0, self.1)).unwrap();
        let line = |y| String::from_iter((0..width).map(|x| terminal.backend().buffer()[(x, y)].symbol()));
        (0..height).map(|y| line(y).trim_end().to_owned() + "\n").collect()
    }
}

#[test]
fn the_first_screen_shows_names_as_text() {
    expect![[r#"
        1 problem ──────────────────────────────────────────────────────────────────────
        warning   Nobody reads\u{7}.
        Replicas of shop, epoch 3 ──────────────────────────────────────────────────────
        a primary    b unreachable
        Traffic ────────────────────────────────────────────────────────────────────────
        In 3.0/s             Out -               Ready -              Unacked -
            ▁▃▅█
        ▁▃▅▇████
         1 Queues  2 Connections  3 Problems   1 of 100000 ─────────────────────────────
        NAME                          READY▼  UNACKED  CONSUMERS  OLDEST  IN  OUT  VHOST
        orders                             7        -          -       -   -    -  /
        a\u{1b}[2J\n                       7        -          -       -   -    -  /
        longlonglonglo…longlong.dead       7        -          -       -   -    -  /



        q quit  Enter diagnose  / filter  s sort  r reverse  ←→ page  Tab next view
    "#]]
    .assert_eq(&Top::new().text(80, 17));
}

#[test]
fn a_problem_leads_to_its_queue_and_the_stuck_consumer() {
    let mut top = Top::new();
    top.press("3");
    assert!(top.text(80, 24).contains("Start a consumer."));
    assert_eq!(top.press("\n"), "/api/queues/%2F/mail");
    let stuck = json!({"consumer_tag": "b", "client_name": "mailer", "stuck": true, "stalled_seconds": 75,
        "channel_details": {"connection_name": "c"}});
    let diagnosis = json!({"message": "One consumer is stuck.", "remedy": "Close its connection."});
    top.answer(VIEW, Ok(json!({"diagnosis": diagnosis, "consumer_details": [{"consumer_tag": "a"}, stuck]})));
    expect![[r#"
        1 problem ────────────────────────────────────────────────────────────
        Queue mail in /  1 of 2 ──────────────────────────────────────────────
        ready -   unacked -   consumers -   oldest -   in -   out -
        One consumer is stuck.
        Close its connection.

        CONSUMER             CLIENT  UNACKED  PREFETCH  ACKS  STALLED  CHANNEL
        b (stuck)            mailer        -         -     -    1m15s  -
        a                    -             -         -     -        -  -
        q quit  Esc back  ↑↓ select  Enter connection
    "#]]
    .assert_eq(&top.text(70, 10));
    assert!(top.press("\n").starts_with("/api/connections/c/channels?"));
    assert_eq!(top.press("\x1b\x1b"), "/api/understudy/problems");
}

#[test]
fn late_or_failed_answers_keep_the_data_and_are_never_green() {
    let mut top = Top::new();
    top.answer(PROBLEMS, Ok(json!({"problems": [], "incomplete": ["set-1 did not answer."]})));
    assert!(top.text(80, 24).starts_with("Problems unknown"));
    top.answer(PROBLEMS, Ok(json!({"problems": []})));
    top.answer(VIEW, Err("lost the primary".into()));
    let text = top.text(80, 24);
    assert!(text.starts_with("No problems") && text.contains("STALE, 0s old: lost the primary"), "{text}");
    top.1 += Duration::from_secs(6);
    let text = top.text(80, 24);
    assert!(text.starts_with("Problems unknown") && text.contains("orders"), "{text}");
    assert_eq!(text.matches("STALE, 6s old").count(), 4, "{text}");
    top.list(&["orders"]);
    assert_eq!(top.text(80, 24).matches("STALE").count(), 3);
}

#[test]
fn the_broker_sorts_and_filters_one_page() {
    let mut top = Top::new();
    let outdated = top.press("→");
    assert!(outdated.starts_with("/api/queues?page=2&page_size=100&sort=messages_ready&sort_reverse=true&"));
    assert!(top.press("ssr/q&\n").contains("?page=1&page_size=100&sort=consumers&sort_reverse=false&name=q%26&"));
    top.0.handle_update(Update { path: outdated, outcome: Ok(json!({})), next_in: Duration::ZERO }, top.1);
    assert!(top.text(80, 24).contains("1 of 100000  loading"));
    assert!(!top.press("\x1b→").contains("&name="));
    top.answer(VIEW, Err("page_out_of_range: page 2 was requested, of 1".into()));
    assert!(top.press("").contains("?page=1&"));
}

#[test]
fn the_selection_follows_its_queue() {
    let mut top = Top::new();
    top.list(&["a", "b", "c"]);
    top.press("j");
    top.list(&["c", "a", "b"]);
    assert_eq!(top.press("\n"), "/api/queues/%2F/b");
}

#[test]
fn every_view_fits_a_tiny_terminal() {
    for keys in ["jj", "2", "3", "\n"] {
        let mut top = Top::new();
        top.list(&["a", &"注文".repeat(40)]);
        top.press(keys);
        for (width, height) in [0, 1, 2, 9, 30].into_iter().flat_map(|x| [0, 1, 2, 3, 4, 20].map(|y| (x, y))) {
            assert_eq!(top.text(width, height).contains("q quit"), width >= 9 && height > 0, "{width}x{height}");
        }
    }
}

#[test]
fn traffic_names_the_sets_that_it_omits() {
    let mut top = Top::new();
    top.answer(1, Ok(json!({"missing_sets": [{"name": "set-1", "problem": "no primary"}]})));
    assert!(top.text(80, 24).contains("without set-1"));
}
