//! Chooses the clients to disconnect: those of the virtual host and direction that hold most, the longest stalled first.
//! A crowd of blocked publishers therefore costs no busy consumer its connection.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use crate::socket::{Socket, Usage};

type Client = (Usage, Weak<Mutex<Socket>>);

#[derive(Default)]
pub(crate) struct Stalled(BTreeMap<(Arc<str>, bool), Vec<Client>>);

impl Stalled {
    pub(crate) fn add(&mut self, usage: Usage, socket: Weak<Mutex<Socket>>) {
        if usage.waiting_reviews > 0 {
            self.0.entry((usage.virtual_host.clone(), usage.is_input)).or_default().push((usage, socket));
        }
    }

    /// The clients that hold `excess` bytes. Those that have only begun to wait count, but are left for the next review.
    pub(crate) fn choose(self, mut excess: usize) -> Vec<Client> {
        let mut ranked: Vec<(usize, Client)> = Vec::new();
        for mut clients in self.0.into_values().filter(|_| excess > 0) {
            clients.sort_unstable_by_key(|(usage, _)| (usage.waiting_reviews, usage.bytes));
            // A client's rank is what its group holds when its turn comes.
            let mut held: usize = 0;
            for client in clients {
                held += client.0.bytes;
                ranked.push((held, client));
            }
        }
        ranked.sort_unstable_by_key(|(held, _)| Reverse(*held));
        let needed = ranked.into_iter().map(|(_, client)| client).take_while(|(usage, _)| {
            let rest: usize = excess.saturating_sub(usage.bytes);
            std::mem::replace(&mut excess, rest) > 0
        });
        needed.filter(|(usage, _)| usage.waiting_reviews > 1).collect()
    }
}
