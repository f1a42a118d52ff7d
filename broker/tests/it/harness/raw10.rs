//! Just enough of an AMQP 1.0 client to move large messages frame by frame, on one link.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use super::PATIENCE;

const OPEN: u8 = 0x10;
const BEGIN: u8 = 0x11;
const ATTACH: u8 = 0x12;
const FLOW: u8 = 0x13;
const TRANSFER: u8 = 0x14;
const DISPOSITION: u8 = 0x15;
const DETACH: u8 = 0x16;
const CLOSE: u8 = 0x18;
const ACCEPTED: u8 = 0x24;
const SOURCE: u8 = 0x28;
const TARGET: u8 = 0x29;
const SASL_INIT: u8 = 0x41;
const SASL_OUTCOME: u8 = 0x44;

const NULL: &[u8] = &[0x40];
const ZERO: &[u8] = &[0x43];
const MANY: &[u8] = &[0x70, 0, 2, 0, 0];

pub(crate) struct Raw10(TcpStream);

impl Raw10 {
    pub(crate) fn sender(to: SocketAddr, queue: &str) -> Self {
        let mut client = Self::attach(to, queue, false);
        client.await_frame(FLOW);
        client
    }

    pub(crate) fn receiver(to: SocketAddr, queue: &str) -> Self {
        let mut client = Self::attach(to, queue, true);
        client.send(FLOW, &[ZERO, MANY, ZERO, MANY, ZERO, ZERO, MANY], &[]);
        client
    }

    /// Sends the link's first message, calls `between` after each frame, and waits until the message is accepted.
    pub(crate) fn publish(&mut self, body: &[u8], mut between: impl FnMut()) {
        let section = [&[0, 0x53, 0x75, 0xb0][..], &length(body.len())].concat();
        for payload in [&section[..]].into_iter().chain(body.chunks(100_000)).chain([&[][..]]) {
            let more = [0x56, u8::from(!payload.is_empty())];
            self.send(TRANSFER, &[ZERO, ZERO, b"\xa0\x01t", ZERO, NULL, &more], payload);
            between();
        }
        assert!(self.await_frame(DISPOSITION).windows(3).any(|it| it == [0, 0x53, ACCEPTED]));
    }

    /// Reads transfers up to the one that ends with `end`, and returns their total length.
    pub(crate) fn receive_until(&mut self, end: u8) -> usize {
        let mut bytes = 0;
        loop {
            let transfer = self.await_frame(TRANSFER);
            bytes += transfer.len();
            if transfer.last() == Some(&end) {
                return bytes;
            }
        }
    }

    fn attach(to: SocketAddr, queue: &str, receives: bool) -> Self {
        let mut client = Self(TcpStream::connect(to).unwrap());
        client.0.set_read_timeout(Some(PATIENCE)).and(client.0.set_write_timeout(Some(PATIENCE))).unwrap();
        client.0.set_nodelay(true).unwrap();
        client.exchange_headers(3);
        client.send(SASL_INIT, &[b"\xa3\x05PLAIN", b"\xa0\x0c\0guest\0guest"], &[]);
        client.await_frame(SASL_OUTCOME);
        client.exchange_headers(0);
        client.send(OPEN, &[&string(&client.0.local_addr().unwrap().to_string()), NULL, MANY], &[]);
        client.send(BEGIN, &[NULL, ZERO, MANY, MANY], &[]);
        let address = string(&format!("/queues/{queue}"));
        let [source, target] =
            [SOURCE, TARGET].map(|end| list(end, &[if receives == (end == SOURCE) { &address } else { NULL }]));
        let role = [0x56, u8::from(receives)];
        client.send(ATTACH, &[&string("link"), ZERO, &role, NULL, NULL, &source, &target, NULL, NULL, ZERO], &[]);
        client.await_frame(ATTACH);
        client
    }

    fn exchange_headers(&mut self, layer: u8) {
        self.0.write_all(&[b'A', b'M', b'Q', b'P', layer, 1, 0, 0]).unwrap();
        self.0.read_exact(&mut [0; 8]).unwrap();
    }

    fn send(&mut self, code: u8, fields: &[&[u8]], payload: &[u8]) {
        let (body, kind) = (list(code, fields), u8::from(code == SASL_INIT));
        let size = length(8 + body.len() + payload.len());
        self.0.write_all(&[&size[..], &[2, kind, 0, 0], &body, payload].concat()).unwrap();
    }

    fn await_frame(&mut self, wanted: u8) -> Vec<u8> {
        let deadline = std::time::Instant::now() + PATIENCE;
        loop {
            let mut head = [0; 8];
            self.0.read_exact(&mut head).unwrap();
            let mut body = vec![0; (u64::from_be_bytes(head) >> 32) as usize - head.len()];
            self.0.read_exact(&mut body).unwrap();
            match body.get(2) {
                Some(code) if *code == wanted => return body,
                Some(DETACH..=CLOSE) => panic!("{}", body.escape_ascii()),
                _ => assert!(std::time::Instant::now() < deadline, "no frame {wanted:#x} has come"),
            }
        }
    }
}

fn list(code: u8, fields: &[&[u8]]) -> Vec<u8> {
    let content = fields.concat();
    [&[0, 0x53, code, 0xd0][..], &length(4 + content.len()), &length(fields.len()), &content].concat()
}

fn string(text: &str) -> Vec<u8> {
    [&[0xb1][..], &length(text.len()), text.as_bytes()].concat()
}

fn length(count: usize) -> [u8; 4] {
    u32::try_from(count).unwrap().to_be_bytes()
}
