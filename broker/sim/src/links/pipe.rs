//! An AMQP connection to the primary, whose bytes move once in each step of the scenario.

use std::time::Duration;

use bytes::{Buf, BytesMut};
use understudy_core::ConnectionId;
use understudy_protocol::{ClientConfig, ClientConnection};

use crate::network::Place;
use crate::sessions::Server;
use crate::world::{ForProcess, Happening, World};

/// Far above the IDs of the other clients' connections.
const FIRST_ID: u64 = 1 << 50;

pub(crate) struct Pipe {
    place: Place,
    server: Server,
    input: BytesMut,
}

/// The simulated broker sends no heartbeats.
pub(crate) fn config() -> ClientConfig {
    ClientConfig { heartbeat_seconds: 0, ..ClientConfig::default() }
}

impl Pipe {
    /// `None` while there is no primary. `number` must differ for each connection. One from
    /// [`ConnectionId::FIRST_PULL`] on makes a pull connection.
    pub(crate) fn open(world: &World, number: u64) -> Option<Self> {
        let machine = world.primary()?;
        let place = Place { machine, process: world.machines[machine].process.as_ref()?.key };
        Some(Self { place, server: Server::new(ConnectionId(FIRST_ID + number)), input: BytesMut::new() })
    }

    pub(crate) fn place(&self) -> Place {
        self.place
    }

    pub(crate) fn transfer(&mut self, world: &mut World, client: &mut ClientConnection) -> Result<(), String> {
        let now = world.schedule.now;
        if world.process_at(self.place).is_none() {
            client.handle_eof();
        } else if !world.machines[self.place.machine].is_frozen(now) {
            let output = client.output();
            self.exchange(world, Some(&output.copy_to_bytes(output.remaining())))?;
            client.handle_bytes(now, &mut self.input);
        }
        Ok(())
    }

    /// The broker sees the end of the stream. What the client had not sent yet is lost.
    pub(crate) fn close(mut self, world: &mut World) -> Result<(), String> {
        self.exchange(world, None)
    }

    fn exchange(&mut self, world: &mut World, input: Option<&[u8]>) -> Result<(), String> {
        let now = world.schedule.now;
        let Some(process) = world.process_at(self.place) else { return Ok(()) };
        let (events, output) = self.server.exchange(now, process, input)?;
        self.input.extend_from_slice(&output);
        for event in events {
            world.schedule.after(Duration::ZERO, Happening::To(self.place, ForProcess::Client(event)));
        }
        Ok(())
    }
}
