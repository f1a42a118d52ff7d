//! The world: machines, network, API server, clients, and what happens between them.

mod processes;
mod trace;

use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_core::DEFAULT_VHOST;
use understudy_election::Stored;
use understudy_node::{BacklogReply, ChunkToSend, ClientEvent, Event, ToPrimary};
use understudy_record::{Epoch, Index, ReplicaName};
use understudy_replication::{Backlog, LeaseAnswer, LeaseRequest, PrimaryMessage, StreamId};

use crate::absence::Absence;
use crate::api::Api;
use crate::bounds::Bounds;
use crate::client::{Client, ClientStep};
use crate::donors::DonorFetch;
use crate::elector::Operator;
use crate::extra::{Extra, ExtraWorkload, Reference};
use crate::faults::FaultStep;
use crate::hung::Hung;
use crate::ledger::Ledger;
use crate::links::Links;
use crate::machine::{Machine, Process};
use crate::moves::Mover;
use crate::network::{Network, Place};
use crate::plan::Plan;
use crate::report::Counts;
use crate::scenario::Scenario;
use crate::schedule::Schedule;
use crate::sessions::{self, LinkId, Sessions};
use crate::standby::Standby;
use crate::stream_queues::StreamWatch;
use crate::transactions::Transactions;
use crate::transient::Transients;
use crate::upgrade::Upgrade;
use crate::versions::Versions;
use crate::volumes::Volumes;
use crate::witness::{Standing, Witness};

/// How often the operator checks whether it must hold an election.
pub(crate) const OPERATOR_LOOKS: Duration = Duration::from_millis(50);

/// What reaches a process, in its own time: not while it is frozen.
#[derive(Debug)]
pub(crate) enum ForProcess {
    Tick,
    /// There was more to do at once.
    Work,
    Look,
    Client(ClientEvent),
    /// The commands of several connections, for one turn.
    Commands(Vec<ClientEvent>),
    /// For the broker's end of a client's link.
    Link(LinkId, sessions::Input),
    Event(Box<Event>),
    Seen(Stored),
    /// The journal's batch is due, or a checkpoint's order.
    Batch,
    Checkpoint,
    ReadLog(StreamId, Index),
    Load(Epoch, understudy_core::Load),
    LoadPart(Epoch, understudy_core::PartLoad),
    Fill(Box<(ChunkToSend, tokio::sync::oneshot::Sender<Result<BacklogReply, String>>)>),
    Arrives(u64),
    Connected(u64),
    Word(u64, ToPrimary),
    Message(u64, PrimaryMessage),
    Backlog(u64, Box<Backlog>),
    FetchFailed(u64, String),
    FetchNext(u64),
    /// The other end closed it.
    LinkEnded(u64),
    /// Nobody answered.
    NotConnected(u64, bool),
}

/// Who asked the API server.
#[derive(Clone, Debug)]
pub(crate) enum Asker {
    Keeper(Place, Epoch),
    Backup(Place),
    Operator,
}

#[derive(Debug)]
pub(crate) enum Happening {
    To(Place, ForProcess),
    Client(usize, ClientStep),
    Session(sessions::Step),
    Mover,
    Standby,
    Donor(Box<DonorFetch>),
    Links,
    Extra,
    Successor,
    /// The other sets of a group have their turn.
    Group,
    Start(usize, u64),
    /// A machine goes on, if nothing has frozen it anew.
    Thaw(usize),
    Fault,
    FaultEnds(FaultStep),
    Absence(Absence),
    Hung(Hung),
    Volume,
    Upgrade(Upgrade),
    OperatorLooks,
    Request(Asker, LeaseRequest, bool),
    Answer(Asker, LeaseRequest, LeaseAnswer),
    OperatorSees(Stored),
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) rng: StdRng,
    pub(crate) schedule: Schedule<Happening>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Network,
    pub(crate) api: Api,
    pub(crate) operator: Operator,
    pub(crate) clients: Vec<Client>,
    pub(crate) sessions: Sessions,
    pub(crate) mover: Mover,
    pub(crate) standby: Option<Box<Standby>>,
    pub(crate) links: Option<Box<Links>>,
    pub(crate) extra: Option<Box<dyn ExtraWorkload>>,
    pub(crate) reference: Option<Reference>,
    pub(crate) stream_watch: Option<StreamWatch>,
    pub(crate) ledger: Ledger,
    pub(crate) transactions: Transactions,
    pub(crate) transients: Transients,
    pub(crate) bounds: Bounds,
    /// The primary that is taking its turn dies after sending this record: see `torn_send`.
    pub(crate) last_to_send: Option<Index>,
    pub(crate) witness: Witness,
    pub(crate) versions: Versions,
    pub(crate) volumes: Volumes,
    pub(crate) counts: Counts,
    pub(crate) is_calm: bool,
    /// To the API server, and not taken effect yet; some never will.
    pub(crate) requests_under_way: usize,
    /// Of everything that happened, in order: two runs of a seed end with the same.
    pub(crate) trace: u64,
    pub(crate) story: Option<Vec<String>>,
    pub(crate) seed: u64,
    made: u64,
}

impl World {
    pub(crate) fn new(scenario: Scenario, extra: Option<Extra>, seed: u64, tells: bool) -> Self {
        let mut rng = scenario.generator(seed);
        let plan = Plan::of(scenario, &mut rng);
        let plan = if let Some(extra) = extra { plan.with(extra) } else { plan };
        let is_group = scenario == Scenario::Group;
        let vhost = if is_group { crate::group::VHOST } else { DEFAULT_VHOST };
        let machines = (0..plan.replicas).map(|place| Machine::new(&format!("orders-{place}"))).collect();
        let mut world = Self {
            rng,
            schedule: Schedule::new(),
            machines,
            network: Network::default(),
            api: Api::new(seed),
            operator: Operator::default(),
            clients: Vec::new(),
            sessions: Sessions::default(),
            mover: Mover::default(),
            standby: (scenario == Scenario::Standby).then(|| Box::new(Standby::new(seed))),
            links: (scenario == Scenario::Links).then(|| Box::new(Links::new())),
            extra: extra.filter(|_| !is_group).map(|it| it.start(vhost, scenario.generator(!seed))),
            reference: extra
                .filter(|it| matches!(it, Extra::Streams | Extra::Xa | Extra::Ordering))
                .map(|_| Reference::new()),
            stream_watch: (extra == Some(Extra::Streams)).then(|| StreamWatch::new(vhost)),
            ledger: Ledger::default(),
            transactions: Transactions::default(),
            transients: Transients::default(),
            bounds: Bounds::default(),
            last_to_send: None,
            witness: Witness::default(),
            versions: Versions::default(),
            volumes: Volumes::default(),
            counts: Counts { seeds: 1, ..Counts::default() },
            is_calm: false,
            requests_under_way: 0,
            trace: 0xcbf2_9ce4_8422_2325,
            story: tells.then(Vec::new),
            seed,
            made: 0,
            plan,
        };
        world.begin();
        world
    }

    pub(crate) fn begin(&mut self) {
        self.tell(|world| format!("{:?}", world.plan));
        for place in 0..self.machines.len() {
            let machine = &mut self.machines[place];
            machine.clock_offset = Duration::from_millis(self.rng.random_range(0..1_000_000));
            machine.clock_rate = self.rng.random_range(0.9..1.1);
            self.plan_start(place, 0..50);
        }
        self.start_clients();
        self.start_sessions();
        if self.plan.scenario == Scenario::Moves {
            self.schedule.after(Duration::from_millis(200), Happening::Mover);
        }
        if self.standby.is_some() {
            self.schedule.after(Duration::from_millis(100), Happening::Standby);
        }
        if self.extra.is_some() {
            self.schedule.after(Duration::from_millis(200), Happening::Extra);
        }
        if self.links.is_some() {
            self.schedule.after(Duration::from_millis(200), Happening::Links);
        }
        if self.plan.scenario == Scenario::SharedStore {
            self.schedule.after(Duration::from_millis(200), Happening::Successor);
        }
        if self.plan.operator {
            self.schedule.after(OPERATOR_LOOKS, Happening::OperatorLooks);
        }
        if !self.plan.faults.is_empty() {
            self.schedule.after(Duration::from_millis(1500), Happening::Fault);
        }
        if self.plan.absence {
            self.schedule.after(Duration::from_millis(1500), Happening::Absence(Absence::Begin));
        }
        if self.plan.hung {
            self.schedule.after(Duration::from_millis(1500), Happening::Hung(Hung::Begin));
        }
        if self.plan.volume.is_some() {
            self.schedule.after(Duration::from_millis(1000), Happening::Volume);
        }
        if let Some(upgrade) = self.plan.upgrade {
            self.schedule.after(Duration::from_millis(1000), Happening::Upgrade(upgrade));
        }
    }

    /// Takes the next step.
    ///
    /// # Errors
    /// If a rule is broken: in words.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        let Some(happening) = self.schedule.next() else { return Err("nothing will ever happen again".into()) };
        self.note(&happening);
        match happening {
            Happening::To(place, ForProcess::Client(first @ ClientEvent::Commands { .. }))
                if self.plan.extra.is_some() =>
            {
                self.deliver_commands(place, first)
            }
            Happening::To(place, what) => self.deliver(place, what),
            Happening::Client(client, step) => self.client_step(client, step),
            Happening::Session(step) => self.session_step(step),
            Happening::Mover => self.mover_step(),
            Happening::Standby => self.standby_step(),
            Happening::Donor(fetch) => {
                self.poll_donor(fetch);
                Ok(())
            }
            Happening::Links => self.links_step(),
            Happening::Extra => self.extra_step(),
            Happening::Successor => self.successor_step(),
            Happening::Group => Ok(()),
            Happening::Start(machine, start) => self.start(machine, start),
            Happening::Thaw(machine) => self.thaw(machine),
            Happening::Fault => {
                self.fault();
                Ok(())
            }
            Happening::FaultEnds(step) => {
                self.end_fault(step);
                Ok(())
            }
            Happening::Absence(step) => {
                self.absence(step);
                Ok(())
            }
            Happening::Hung(step) => self.hung(step),
            Happening::Volume => self.volume_step(),
            Happening::Upgrade(upgrade) => {
                self.upgrade_step(upgrade);
                Ok(())
            }
            Happening::OperatorLooks => {
                self.operator_looks()?;
                Ok(())
            }
            Happening::Request(asker, request, lost) => {
                self.requests_under_way -= 1;
                self.serve(asker, request, lost)
            }
            Happening::Answer(asker, request, answer) => self.answer(asker, request, answer),
            Happening::OperatorSees(seen) => {
                let now = self.schedule.now;
                self.operator.tracker.observe(now, seen);
                Ok(())
            }
        }
    }

    /// The commands that reach a process at the same time share a turn.
    fn deliver_commands(&mut self, place: Place, first: ClientEvent) -> Result<(), String> {
        let joins = |next: &Happening| match next {
            Happening::To(to, ForProcess::Client(ClientEvent::Commands { .. })) => *to == place,
            _ => false,
        };
        let mut events = vec![first];
        while let Some(Happening::To(_, ForProcess::Client(event))) = self.schedule.next_due_if(joins) {
            events.push(event);
        }
        self.deliver(place, ForProcess::Commands(events))
    }

    pub(crate) fn delay(&mut self) -> Duration {
        let micros = match self.rng.random_range(0..100) {
            0 => self.rng.random_range(5_000..60_000),
            1..=9 => self.rng.random_range(500..5_000),
            _ => self.rng.random_range(50..500),
        };
        Duration::from_micros(micros)
    }

    pub(crate) fn names(&self) -> Vec<ReplicaName> {
        self.machines.iter().map(|machine| machine.name.clone()).collect()
    }

    pub(crate) fn place_of(&self, name: &ReplicaName) -> Option<usize> {
        self.machines.iter().position(|machine| machine.name == *name)
    }

    pub(crate) fn process_at(&mut self, place: Place) -> Option<&mut Process> {
        self.machines[place.machine].process.as_mut().filter(|process| process.key == place.process)
    }

    pub(crate) fn standings(&self) -> Vec<Standing> {
        let standing = |(place, machine): (usize, &Machine)| Standing {
            place,
            identity: machine.process.as_ref().map(|process| process.identity.clone()),
            name: machine.name.clone(),
            store: machine.store.filter(|_| !self.volumes.is_replaced(place)),
        };
        self.machines.iter().enumerate().map(standing).collect()
    }
}
