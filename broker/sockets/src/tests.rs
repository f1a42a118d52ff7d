//! Real sockets on loopback, each test with an account of its own.

use std::io::ErrorKind;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{MeteredStream, SocketAccount, kernel};

const MIB: usize = 1 << 20;

fn account(max_growth: usize) -> &'static SocketAccount {
    let account = Box::leak(Box::new(SocketAccount::new()));
    account.review(usize::MAX, max_growth);
    account
}

async fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (listener.accept().await.unwrap().0, peer)
}

async fn client(account: &'static SocketAccount) -> (MeteredStream, TcpStream) {
    let (own, peer) = pair().await;
    (account.add_client(own, peer.local_addr().unwrap()), peer)
}

fn buffers(stream: &MeteredStream) -> kernel::Buffers {
    stream.with_socket(|socket| kernel::buffers(socket)).unwrap()
}

/// Returns by how much the receive buffer has grown.
async fn receive_burst((own, peer): &mut (MeteredStream, TcpStream)) -> usize {
    let (before, sent, mut received) = (buffers(own).receive_capacity, vec![7; 16 * MIB], vec![0; 16 * MIB]);
    tokio::try_join!(peer.write_all(&sent), own.read_exact(&mut received)).unwrap();
    assert!(sent == received);
    buffers(own).receive_capacity - before
}

/// Leaves unread input in the socket.
async fn stall((own, mut peer): (MeteredStream, TcpStream)) -> (MeteredStream, TcpStream) {
    peer.write_all(&vec![0; 60_000]).await.unwrap();
    while buffers(&own).unread < 60_000 {
        tokio::task::yield_now().await;
    }
    (own, peer)
}

#[tokio::test]
async fn receive_buffers_grow_until_the_room_is_used_and_again_when_it_is_free() {
    let (account, mut grown) = (account(4 * MIB), Vec::new());
    let mut late = loop {
        let mut next = client(account).await;
        if receive_burst(&mut next).await == 0 {
            break next;
        }
        grown.push(next);
        assert!(grown.len() < 16, "the buffers keep growing");
    };
    assert!(!grown.is_empty());
    assert_eq!(receive_burst(&mut late).await, 0);
    drop(grown);
    assert!(receive_burst(&mut client(account).await).await > 0);
}

#[tokio::test]
async fn a_process_without_reviews_has_no_limit() {
    let (own, peer) = pair().await;
    assert!(receive_burst(&mut (SocketAccount::of_process().add_outgoing(own), peer)).await > 0);
}

#[tokio::test]
async fn only_the_clients_that_have_been_stalled_longest_are_disconnected() {
    let (account, (own, peer)) = (account(0), pair().await);
    let mut outgoing = stall((account.add_outgoing(own), peer)).await;
    let (mut oldest, mut active) = (stall(client(account).await).await, stall(client(account).await).await);
    let mut later = Vec::new();
    while account.review(usize::MAX, 0) <= 17 * MIB {
        later.push(stall(client(account).await).await);
    }
    assert_eq!(account.take_disconnects(), 0);

    active.0.read_u8().await.unwrap();
    assert!((15 * MIB..=16 * MIB).contains(&account.review(16 * MIB, 0)));
    assert!(account.take_disconnects() > 0);
    assert_eq!(oldest.0.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionAborted);
    assert!(oldest.1.read_u8().await.is_err());
    for (spared, _) in [&mut outgoing, &mut active, later.last_mut().unwrap()] {
        spared.read_u8().await.unwrap();
    }
    account.review(16 * MIB, 0);
    assert_eq!(account.take_disconnects(), 0);
}

#[tokio::test]
async fn a_task_that_does_not_use_its_socket_is_told_of_a_disconnect() {
    let (account, mut crowd) = (account(0), Vec::new());
    while account.review(usize::MAX, 0) <= 17 * MIB {
        let pair = stall(client(account).await).await;
        crowd.push((account.assign(pair.1.local_addr().unwrap(), "busy").unwrap(), pair));
    }
    account.review(16 * MIB, 0);
    assert!(account.take_disconnects() > 0);
    for (disconnect, (own, _)) in &crowd {
        let is_told = tokio::time::timeout(std::time::Duration::ZERO, disconnect.wait()).await.is_ok();
        assert_eq!(is_told, own.with_socket(|_| ()).is_err());
    }
}

#[tokio::test]
async fn a_crowd_costs_no_other_virtual_host_a_connection() {
    let account = account(0);
    let stalled_in = async |virtual_host| {
        let pair = stall(client(account).await).await;
        account.assign(pair.1.local_addr().unwrap(), virtual_host);
        pair
    };
    let (mut neighbour, mut crowd) = (stalled_in("calm").await, Vec::new());
    account.review(usize::MAX, 0);
    while crowd.len() < 300 {
        crowd.push(stalled_in("busy").await);
    }
    assert!(account.review(16 * MIB, 0) > 16 * MIB, "the crowd has only begun to wait");
    assert!(account.review(16 * MIB, 0) <= 16 * MIB);
    neighbour.0.read_u8().await.unwrap();
    assert_eq!(["busy", "calm"].map(|name| account.has_just_disconnected(name)), [true, false]);
}
