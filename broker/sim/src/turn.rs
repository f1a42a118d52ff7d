//! One turn of a node: it handles an event, the checkers look at the result, and its outputs are scheduled.

use std::time::Duration;

use rand::Rng;
use understudy_core::Time;
use understudy_node::{JournalCommand, RoleStatus, Writer};
use understudy_record::{Epoch, Frame, Record};

use crate::machine::Process;
use crate::network::Place;
use crate::node_io::Act;
use crate::world::{Asker, ForProcess, Happening, World};

impl World {
    /// The node takes a turn, and its outputs are scheduled.
    pub(crate) fn turn(&mut self, place: Place, step: impl FnOnce(&mut Process)) -> Result<(), String> {
        let machine = &self.machines[place.machine];
        let time = Time { wall_ms: machine.wall_ms(self.schedule.now), steady: machine.clock(self.schedule.now) };
        if self.has_small_volumes() {
            self.show_free_bytes(place);
        }
        let Some(process) = self.process_at(place) else { return Ok(()) };
        process.node.begin_turn(time);
        step(process);
        process.node.settle();
        self.after_turn(place)
    }

    pub(crate) fn after_turn(&mut self, place: Place) -> Result<(), String> {
        let Some(process) = self.process_at(place) else { return Ok(()) };
        let acts = std::mem::take(&mut process.io.shelf().acts);
        // Before the process can be killed, because it may have sent these records to the standby already.
        let confirmable = process.node.core().confirmable();
        self.standby.iter_mut().for_each(|standby| standby.note_confirmable(confirmable));
        for act in acts {
            self.carry_out(place, act)?;
        }
        if let Some(last) = self.last_to_send.take() {
            return self.tear_send(place, last);
        }
        self.collect_words(place)?;
        self.collect_messages(place, None)?;
        self.collect_replies(place);
        self.collect_outboxes(place.machine)?;
        self.collect_client_links(place)?;
        let process = self.machines[place.machine].process.as_mut().filter(|process| process.key == place.process);
        let Some(process) = process else { return Ok(()) };
        if process.node.has_ended() {
            let (status, flaw) = (process.shared.status.borrow().clone(), process.io.shelf().flaw);
            self.tell(|_| format!("machine {} ends: {:?}", place.machine, status.failure));
            if let Some(flaw) = flaw
                && !self.accept_flaw(place, flaw)?
            {
                return Err(format!("{} is not to be counted on ({flaw:?}): {:?}", status.me, status.failure));
            }
            self.finish_process(place)?;
            self.machines[place.machine].disk.set_faults(understudy_journal::sim::Faults::default());
            self.plan_start(place.machine, 50..400);
            return Ok(());
        }
        let starts_work = process.node.has_work() && !std::mem::replace(&mut process.works, true);
        if let Some(reference) = &mut self.reference {
            // The checks must learn of a commit no later than the clients.
            process.node.publish_status();
            reference.note_end(place.machine, process.shared.status.borrow().last);
            if matches!(process.shared.status.borrow().role, RoleStatus::Primary { .. }) {
                self.stream_watch.iter_mut().for_each(|watch| watch.note_turn(process.node.core()));
            }
        }
        let status = process.shared.status.borrow();
        let committed = status.committed;
        if self.plan.workload.bounded_queues {
            self.bounds.note_turn(&status, process.node.core(), &mut self.counts.clients);
        }
        drop(status);
        if !self.volumes.is_replaced(place.machine) {
            self.witness.committed(place.machine, &process.identity, committed)?;
        }
        if starts_work {
            self.schedule.after(Duration::from_micros(50), Happening::To(place, ForProcess::Work));
        }
        Ok(())
    }

    fn carry_out(&mut self, place: Place, act: Act) -> Result<(), String> {
        match act {
            Act::JournalCommand(order) => {
                let Some(process) = self.process_at(place) else { return Ok(()) };
                let identity = process.identity.clone();
                if let JournalCommand::Append(Writer::Primary(epoch), frames) = &order {
                    self.check_records(place, *epoch, frames)?;
                }
                self.volumes.check_order(place.machine, &order)?;
                self.versions.check_order(place.machine, &order)?;
                self.witness.ordered(place.machine, &identity, &order)?;
                if let JournalCommand::Truncate(_) = &order {
                    self.counts.tails_cut += 1;
                    self.recheck_members("a truncation")?;
                }
                let Some(process) = self.process_at(place) else { return Ok(()) };
                process.orders.push_back(order);
                if process.batch_since.is_none() {
                    self.begin_batch(place);
                }
            }
            Act::ReleaseOldLog => self.order_release(place)?,
            Act::Checkpoint(id, order) => {
                let Some(process) = self.process_at(place) else { return Ok(()) };
                process.checkpoint_orders.push_back((id, order));
                if !std::mem::replace(&mut process.checkpoint_busy, true) {
                    self.soon(place, ForProcess::Checkpoint);
                }
            }
            Act::HangUp => {
                let own = self.network.links.iter().filter(|(_, link)| link.follower == place && link.follower_open);
                for id in own.map(|(id, _)| *id).collect::<Vec<_>>() {
                    self.close_link(id, false, true);
                }
            }
            Act::Dial(number, target) => self.dial(place, number, &target),
            Act::ReadLog(stream, from) => self.soon(place, ForProcess::ReadLog(stream, from)),
            Act::Load(epoch, load) => self.soon(place, ForProcess::Load(epoch, load)),
            Act::LoadPart(epoch, load) => self.soon(place, ForProcess::LoadPart(epoch, load)),
            Act::Backlog(chunk, reply) => self.soon(place, ForProcess::Fill(Box::new((chunk, reply)))),
            Act::Lease(epoch, request) => self.request(Asker::Keeper(place, epoch), request),
        }
        Ok(())
    }

    /// A primary has made these records.
    fn check_records(&mut self, place: Place, epoch: Epoch, frames: &[Frame]) -> Result<(), String> {
        self.check_session_batch(place, epoch, frames);
        self.note_for_reference(place, frames);
        let mut decision = None;
        for frame in frames {
            let record = frame.decode_record().map_err(|error| format!("record {}: {error}", frame.position))?;
            self.witness.note_record(place.machine, frame, &record);
            self.check_session_record(frame, &record)?;
            self.check_withheld(epoch, &record)?;
            self.note_link_record(place, frame.position.index, &record);
            self.check_move_record(place, frames, &record)?;
            if self.plan.workload.bounded_queues
                && let Some(process) = &self.machines[place.machine].process
            {
                self.bounds.check_record(epoch, process.node.core(), &record)?;
            }
            if let Record::TransactionWithRejections { rejections, .. } = &record {
                self.counts.clients.rejections_logged += rejections.len() as u64;
            }
            if let Record::Retain { messages, .. } = &record {
                self.counts.clients.letters_retained += messages.len() as u64;
            }
            if matches!(
                record,
                Record::Transaction { .. }
                    | Record::TransactionWithRejections { .. }
                    | Record::Branch(_)
                    | Record::Defer { .. }
                    | Record::Displaced { .. }
                    | Record::Annotations { .. }
            ) {
                decision = Some(frame.position.index);
            }
        }
        if let Some(decision) = decision {
            self.plan_torn_send(place, decision);
        }
        Ok(())
    }

    /// Publishes the node's status, as its loop does at each tick, and checks the queue lengths against it.
    pub(crate) fn check_status(&mut self, place: Place) -> Result<(), String> {
        let process = self.machines[place.machine].process.as_mut().filter(|process| process.key == place.process);
        let Some(Process { node, shared, .. }) = process else { return Ok(()) };
        node.publish_status();
        if !self.plan.workload.bounded_queues {
            return Ok(());
        }
        self.bounds.check_lengths(&shared.status.borrow(), node.core(), !node.has_work())
    }

    /// After what a disk or a thread takes.
    pub(crate) fn soon(&mut self, place: Place, what: ForProcess) {
        let delay = Duration::from_micros(self.rng.random_range(20..3_000));
        self.schedule.after(delay, Happening::To(place, what));
    }
}
