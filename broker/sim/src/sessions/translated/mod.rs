//! An AMQP 1.0 application above the real translator. It sends to its own temporary queue, and reads that with an ordinary
//! receiver, two selectors and a browser.

mod model;
mod wire;

use std::collections::BTreeMap;

use rand::Rng;
use rand::seq::IndexedRandom;
use serde_amqp::Value::{self, Bool, Null, Symbol, Uint};
use understudy_session::SessionEvent;

use self::model::Model;
use self::wire::{
    ACCEPTED, ATTACH, BEGIN, DETACH, DISPOSITION, FLOW, Fields, TRANSFER, WINDOW, Wire, described, encode, entry, list,
};
use super::channel::Context;
use crate::report::Situation;

/// Handles. The others are those of the selectors.
const SENDER: u32 = 0;
const ORDINARY: u32 = 3;
const BROWSER: u32 = 4;

/// Less than the sender's first credit.
const MAX_MESSAGES: usize = 1000;

pub(super) struct Application {
    wire: Wire,
    model: Model,
    /// The queue's address, once it exists.
    address: Value,
    links: BTreeMap<u32, Credit>,
    /// The delivery ID and the number of each unsettled message.
    unsettled: Vec<(u32, usize)>,
    is_finishing: bool,
}

#[derive(Default)]
struct Credit {
    count: u32,
    limit: u32,
    is_draining: bool,
}

impl Application {
    pub(super) fn new() -> Self {
        let mut wire = Wire::open();
        let target = list(0x29, [Null, Null, Null, Null, Bool(true), Null, Symbol("temporary-queue".into())]);
        wire.send(&list(ATTACH, ["sender".into(), Uint(SENDER), Bool(false), Null, Null, Null, target]), &[]);
        Self {
            wire,
            model: Model::default(),
            address: Null,
            links: BTreeMap::new(),
            unsettled: Vec::new(),
            is_finishing: false,
        }
    }

    pub(super) fn awaited(&self) -> Option<String> {
        let drains = self.links.values().filter(|link| link.is_draining).count();
        let outcomes = self.model.unanswered();
        (drains + outcomes > 0 || !self.is_finishing).then(|| format!("{drains} drains and {outcomes} outcomes"))
    }

    pub(super) fn act(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        for _ in 0..cx.rng.random_range(1..4) {
            match cx.rng.random_range(0..10) {
                _ if self.address == Null => {}
                0..4 if self.model.len() < MAX_MESSAGES => self.publish(cx),
                4..7 if !self.unsettled.is_empty() => self.settle(cx),
                _ => {
                    let (handle, amount) = (cx.rng.random_range(1..=BROWSER), cx.rng.random_range(1..4));
                    self.grant(handle, if handle == ORDINARY { 1 } else { amount }, cx.rng.random_bool(0.6));
                }
            }
        }
        self.run(cx)
    }

    /// A last drain must bring every message that is left.
    pub(super) fn finish(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        if !self.is_finishing && self.model.unanswered() == 0 {
            self.is_finishing = self.grant(ORDINARY, 2 * MAX_MESSAGES as u32, true);
        }
        self.run(cx)
    }

    pub(super) fn handle(&mut self, event: SessionEvent, cx: &mut Context<'_>) -> Result<(), String> {
        self.wire.handle_session_event(event);
        self.run(cx)
    }

    fn run(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        loop {
            self.wire.take_requests(&mut cx.requests)?;
            let Some((frame, payload)) = self.wire.receive() else { return Ok(()) };
            match frame.code {
                ATTACH if frame.number(1) == SENDER => {
                    self.address = Fields::of(frame.get(6)).get(0);
                    (1..=BROWSER).for_each(|handle| self.attach(handle, (handle < ORDINARY).then_some(handle)));
                }
                DISPOSITION if Fields::of(frame.get(4)).code == ACCEPTED => {
                    (frame.number(1)..=frame.number(2)).try_for_each(|id| self.model.note_accepted(id as usize))?;
                }
                TRANSFER => {
                    let handle = frame.number(0);
                    let number = self.model.note_delivered(handle, &payload)?;
                    self.links.entry(handle).or_default().count += 1;
                    self.unsettled.extend((handle != BROWSER).then_some((frame.number(1), number)));
                    cx.situations.note(Situation::TranslatedDelivery);
                }
                FLOW if frame.get(8) == Bool(true) => self.end_drain(frame.number(4), cx)?,
                DETACH if frame.get(2) == Null => self.attach(BROWSER, cx.rng.random_bool(0.5).then_some(0)),
                BEGIN | ATTACH | FLOW => {}
                _ => return Err(format!("its application is sent {frame:?}")),
            }
        }
    }

    fn attach(&mut self, handle: u32, kind: Option<u32>) {
        let selector =
            |kind| entry(Symbol("selector".into()), described(0x468c_0000_0004, format!("kind = {kind}").into()));
        let mode = if handle == BROWSER { Symbol("copy".into()) } else { Null };
        let source =
            list(0x28, [self.address.clone(), Null, Null, Null, Null, Null, mode, kind.map_or(Null, selector)]);
        self.wire.send(&list(ATTACH, [handle.to_string().into(), Uint(handle), Bool(true), Null, Null, source]), &[]);
        self.links.insert(handle, Credit::default());
        self.model.add_receiver(handle, kind, handle == BROWSER);
    }

    fn publish(&mut self, cx: &mut Context<'_>) {
        let (id, kind) = (self.model.len() as u32, cx.rng.random_range(0..ORDINARY));
        let priority = *[4, 4, 4, 7].choose(cx.rng).unwrap_or(&4);
        let body = Value::Binary(vec![0xff; cx.plan.filler(cx.rng).into()].into());
        let sections = [
            list(0x73, [Value::Ulong(id.into())]),
            described(0x74, entry("kind".into(), Uint(kind))),
            described(0x75, body),
        ];
        let bare = sections.each_ref().map(encode).concat();
        let message = [encode(&list(0x70, [Bool(true), Value::Ubyte(priority)])), bare.clone()].concat();
        self.wire.send(&list(TRANSFER, [Uint(SENDER), Uint(id)]), &message);
        self.model.note_sent(bare, kind, priority);
    }

    fn settle(&mut self, cx: &mut Context<'_>) {
        let (id, number) = self.unsettled.swap_remove(cx.rng.random_range(0..self.unsettled.len()));
        let outcome: Value = match cx.rng.random_range(0..4) {
            0 => {
                self.model.note_returned(number, None);
                list(0x26, [])
            }
            1 => {
                let note: String = format!("delivery {id} failed");
                self.model.note_returned(number, Some(note.clone()));
                list(0x27, [Bool(true), Null, entry(Symbol("x-opt-note".into()), note.into())])
            }
            _ => list(ACCEPTED, []),
        };
        self.wire.send(&list(DISPOSITION, [Bool(true), Uint(id), Null, Bool(true), outcome]), &[]);
    }

    /// Returns `false` if the link is detached or draining.
    fn grant(&mut self, handle: u32, amount: u32, drains: bool) -> bool {
        let Some(link) = self.links.get_mut(&handle).filter(|link| !link.is_draining) else { return false };
        (link.limit, link.is_draining) = (link.limit + amount, drains);
        let [count, credit] = [link.count, link.limit - link.count].map(Uint);
        self.wire.send(
            &list(FLOW, [Uint(0), WINDOW, Uint(0), WINDOW, Uint(handle), count, credit, Null, Bool(drains)]),
            &[],
        );
        if drains {
            self.model.begin_drain(handle);
        }
        true
    }

    /// A browser that has reached the end is replaced.
    fn end_drain(&mut self, handle: u32, cx: &mut Context<'_>) -> Result<(), String> {
        let link = self.links.get_mut(&handle).filter(|link| link.is_draining).ok_or("a drain has ended twice")?;
        link.is_draining = false;
        if std::mem::replace(&mut link.count, link.limit) == link.limit {
            return Ok(());
        }
        if handle == BROWSER {
            self.links.remove(&handle);
            self.wire.send(&list(DETACH, [Uint(handle), Bool(true)]), &[]);
        }
        cx.situations.note(Situation::LinkDrained);
        self.model.check_exhausted(handle)
    }
}
