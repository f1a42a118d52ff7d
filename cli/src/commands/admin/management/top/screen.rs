//! Everything that is shown, and the keys that change between views.

use std::ops::ControlFlow;
use std::time::Instant;

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::reading::{Reading, Update};
use super::view::{Subject, View};
use crate::commands::admin::management::Kind;
use crate::commands::admin::management::api::encode;

/// Five minutes, in the broker's steps of five seconds.
const OVERVIEW: &str = "/api/overview?msg_rates_age=300&msg_rates_incr=5&lengths_age=300&lengths_incr=5\
                        &columns=message_stats,queue_totals,missing_sets";

pub(super) struct Screen {
    cluster_path: String,
    cluster: Reading,
    overview: Reading,
    tabs: [View; 3],
    tab: usize,
    /// What Enter has opened: at most a queue, and a connection of one of its consumers.
    opened: Vec<View>,
    is_typing: bool,
}

impl Screen {
    pub(super) fn new(vhost: Option<&str>, set: Option<&str>) -> Self {
        let set: String = set.map(|set| format!("?set={}", encode(set))).unwrap_or_default();
        let within: String = vhost.map(|vhost| format!(" in {vhost}")).unwrap_or_default();
        Self {
            cluster_path: format!("/api/understudy/cluster{set}"),
            cluster: Reading::default(),
            overview: Reading::default(),
            tabs: [
                View::new(Subject::Queues, &format!("Queues{within}"), Kind::Queues.path(vhost)),
                View::new(Subject::Connections, &format!("Connections{within}"), Kind::Connections.path(vhost)),
                View::new(Subject::Problems, "Problems", "/api/understudy/problems".into()),
            ],
            tab: 0,
            opened: Vec::new(),
            is_typing: false,
        }
    }

    pub(super) fn cluster(&self) -> &Reading {
        &self.cluster
    }

    pub(super) fn overview(&self) -> &Reading {
        &self.overview
    }

    pub(super) fn problems(&self) -> &View {
        &self.tabs[2]
    }

    pub(super) fn tabs(&self) -> &[View] {
        &self.tabs
    }

    pub(super) fn view(&self) -> &View {
        self.opened.last().unwrap_or(&self.tabs[self.tab])
    }

    pub(super) fn is_typing(&self) -> bool {
        self.is_typing
    }

    /// The requests for what is visible.
    pub(super) fn paths(&self) -> Vec<String> {
        vec![self.cluster_path.clone(), OVERVIEW.into(), self.problems().path(), self.view().path()]
    }

    /// Ignores the answer to a request that a key has outdated.
    pub(super) fn handle_update(&mut self, update: Update, now: Instant) {
        if update.path == self.cluster_path {
            self.cluster.handle_update(update, now);
        } else if update.path == OVERVIEW {
            self.overview.handle_update(update, now);
        } else if let Some(view) = self.tabs.iter_mut().chain(&mut self.opened).find(|it| it.path() == update.path) {
            view.handle_update(update, now);
        }
    }

    /// Breaks if the user quits.
    pub(super) fn handle_key(&mut self, key: KeyEvent) -> ControlFlow<()> {
        let is_control: bool = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return ControlFlow::Break(()),
            _ if is_control => {}
            code if self.is_typing => {
                self.view_mut().edit_filter(code);
                self.is_typing = !matches!(code, KeyCode::Enter | KeyCode::Esc | KeyCode::Down);
            }
            KeyCode::Char('q') => return ControlFlow::Break(()),
            KeyCode::Char('/') => self.is_typing = self.view().is_list(),
            KeyCode::Char(digit @ '1'..='3') => self.show_tab(digit as usize - '1' as usize),
            KeyCode::Tab => self.show_tab(self.tab + 1),
            KeyCode::BackTab => self.show_tab(self.tab + self.tabs.len() - 1),
            KeyCode::Enter => self.opened.extend(self.view().details()),
            KeyCode::Esc if self.opened.is_empty() => self.view_mut().edit_filter(KeyCode::Esc),
            KeyCode::Esc | KeyCode::Backspace => _ = self.opened.pop(),
            code => self.view_mut().handle_key(code),
        }
        ControlFlow::Continue(())
    }

    fn view_mut(&mut self) -> &mut View {
        self.opened.last_mut().unwrap_or(&mut self.tabs[self.tab])
    }

    fn show_tab(&mut self, tab: usize) {
        self.tab = tab % self.tabs.len();
        self.opened.clear();
    }
}
