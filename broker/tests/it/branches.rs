//! Prepared XA branches in real brokers. This file is the application that leaves them in doubt.

mod decisions;
mod survival;

use std::net::SocketAddr;

use understudy_client::{Channel, Connection, Message, Vote, Xid};

pub(crate) use self::survival::finish;
use crate::client_library::{builder, declare, drain, fill, run};

pub(crate) const TRANSACTIONS: &str = "/api/understudy/transactions";

/// A branch that takes the only message of the queue `in-NAME`, and publishes one to `out-NAME`.
pub(crate) struct Transfer {
    pub(crate) name: &'static str,
    pub(crate) vhost: &'static str,
    pub(crate) login: (&'static str, &'static str),
    pub(crate) body: String,
}

impl Transfer {
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, vhost: "/", login: ("guest", "guest"), body: name.to_owned() }
    }

    /// Its message is stored in parts.
    fn large(name: &'static str) -> Self {
        Self { body: (0..200_000).map(|number| format!("{number:07}")).collect(), ..Self::new(name) }
    }

    /// Its text starts with a hyphen, and is longer than other names may be.
    pub(crate) fn xid(&self) -> Xid {
        Xid::new(-7, format!("{:64}", self.name).as_bytes(), &[0xff; 64]).unwrap()
    }

    pub(crate) fn path(&self, verb: &str) -> String {
        format!("{TRANSACTIONS}/{}/{}/{verb}", self.vhost.replace('/', "%2F"), self.xid())
    }

    pub(crate) fn prepare(&self, address: SocketAddr) {
        let [source, target] = self.queues();
        self.connect(address, async |connection, channel| {
            fill(connection, &source, 1).await;
            declare(channel, &target).await;
            let branch = channel.xa_start(&self.xid()).await.unwrap();
            channel.get(&source).await.unwrap().unwrap().ack().unwrap();
            drop(channel.publish("", &target, Message::new(self.body.clone()).persistent()).await.unwrap());
            assert_eq!(branch.prepare().await.unwrap(), Vote::Prepared);
        });
    }

    /// Empties both queues, and checks which of them had its message.
    pub(crate) fn expect_messages(&self, address: SocketAddr, [in_source, in_target]: [bool; 2]) {
        let [source, target] = self.queues();
        self.connect(address, async |connection, _| {
            assert_eq!(drain(connection, &source).await, in_source.then_some("0").as_slice(), "{source}");
            let found = drain(connection, &target).await;
            assert!(found == in_target.then_some(self.body.as_str()).as_slice(), "{target} has {}", found.len());
        });
    }

    fn queues(&self) -> [String; 2] {
        ["in", "out"].map(|end| format!("{end}-{}", self.name))
    }

    pub(crate) fn connect(&self, address: SocketAddr, work: impl AsyncFnOnce(&Connection, &Channel)) {
        run(async {
            let builder = builder(&[address]).credentials(self.login.0, self.login.1).virtual_host(self.vhost);
            let connection = builder.connect().await.unwrap();
            work(&connection, &connection.channel().await.unwrap()).await;
            connection.close().await.unwrap();
        });
    }
}
