//! Encodes statistics for backups and for the data directory. The broker carries the bytes. All of it is advisory:
//! anything that is malformed or belongs to another log is ignored. Fields may be added but not changed.

use std::sync::MutexGuard;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::ages::Mark;
use super::timeline::{Frame, SLOT_MS};
use super::{State, Statistics};
use crate::state::clock::unix_millis;
use crate::state::primary::Primary;

/// At most about 400 KB of JSON.
const FRAMES_PER_REPLY: usize = 16;

/// The length of the SHA-256 hash that starts a saved document.
const HASH_BYTES: usize = 32;

#[derive(Serialize, Deserialize)]
struct Request {
    marks_after: u64,
    marks_up_to: u64,
    gaps: Vec<(u64, u64)>,
}

#[derive(Serialize, Deserialize)]
struct Document {
    log: Option<String>,
    marks: Vec<Mark>,
    frames: Vec<Frame>,
}

impl Statistics {
    /// A backup's request for the statistics that it lacks.
    pub(crate) fn pull_request(&self, primary: &Primary, marks_after: u64) -> Vec<u8> {
        let state: MutexGuard<'_, State> = self.observe(primary);
        let gaps: Vec<(u64, u64)> = state.timeline.gaps(unix_millis() / SLOT_MS);
        let request: Request = Request { marks_after, marks_up_to: state.ages.committed(), gaps };
        serde_json::to_vec(&request).unwrap_or_default()
    }

    /// Returns whether the primary may have more.
    pub(crate) fn accept(&self, marks_after: &mut u64, reply: &[u8]) -> bool {
        let Ok(Document { log, marks, frames }) = serde_json::from_slice(reply) else { return false };
        let (mut state, now_ms): (MutexGuard<'_, State>, u64) = (self.state(), unix_millis());
        if log != state.log {
            return false;
        }
        *marks_after = state.ages.import(*marks_after, marks, now_ms);
        let is_full: bool = frames.len() >= FRAMES_PER_REPLY;
        frames.into_iter().take(FRAMES_PER_REPLY).for_each(|frame| state.timeline.insert(frame, now_ms / SLOT_MS));
        is_full
    }

    /// Answers a [`Self::pull_request`]. `None` if it is malformed.
    pub(crate) fn share(&self, request: &[u8]) -> Option<Vec<u8>> {
        let Request { marks_after, marks_up_to, gaps } = serde_json::from_slice(request).ok()?;
        let state: MutexGuard<'_, State> = self.state();
        let document: Document = Document {
            log: state.log.clone(),
            marks: state.ages.export(marks_after, marks_up_to),
            frames: state.timeline.within(&gaps).take(FRAMES_PER_REPLY).collect(),
        };
        drop(state);
        serde_json::to_vec(&document).ok()
    }

    pub(crate) fn save_message_times(&self, saved: &mut u64) -> Option<Vec<u8>> {
        let state: MutexGuard<'_, State> = self.state();
        if state.log.is_none() || std::mem::replace(saved, state.ages.committed()) == *saved {
            return None;
        }
        let marks: Vec<Mark> = state.ages.export(0, u64::MAX);
        let json: Vec<u8> = serde_json::to_vec(&Document { log: state.log.clone(), marks, frames: Vec::new() }).ok()?;
        Some([&Sha256::digest(&json)[..], &json[..]].concat())
    }

    pub(crate) fn restore_message_times(&self, saved: &[u8]) {
        let mut state: MutexGuard<'_, State> = self.state();
        if let Some((hash, json)) = saved.split_at_checked(HASH_BYTES)
            && Sha256::digest(json)[..] == *hash
            && let Ok(Document { log: Some(log), marks, .. }) = serde_json::from_slice(json)
            // If the log is not known yet, `Statistics::observe` compares it later.
            && *state.log.get_or_insert_with(|| log.clone()) == log
        {
            state.ages.import(0, marks, unix_millis());
        }
    }
}
