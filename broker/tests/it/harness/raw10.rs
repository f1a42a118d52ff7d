//! Just enough of an AMQP 1.0 client to move large messages frame by frame, on one link.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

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
const TRUE: &[u8] = &[0x41];
const TAG: &[u8] = b"\xa0\x01t";
const ZERO: &[u8] = &[0x43];
const MANY: &[u8] = &[0x70, 0, 2, 0, 0];

pub(crate) struct Raw10 {
    stream: TcpStream,
    deliveries: usize,
}

impl Raw10 {
    pub(crate) fn sender(to: SocketAddr, queue: &str) -> Self {
        Self::sender_of("raw", to, queue)
    }

    /// A sender that names its client library.
    pub(crate) fn sender_of(product: &str, to: SocketAddr, queue: &str) -> Self {
        let mut client = Self::attach(product, to, queue, false);
        client.await_frame(FLOW);
        client
    }

    /// A sender whose messages have their own addresses.
    pub(crate) fn anonymous_sender(to: SocketAddr) -> Self {
        Self::sender(to, "")
    }

    pub(crate) fn receiver(to: SocketAddr, queue: &str) -> Self {
        Self::receiver_with_window(to, queue, 1 << 17)
    }

    pub(crate) fn receiver_with_window(to: SocketAddr, queue: &str, frames: usize) -> Self {
        let mut client = Self::attach("raw", to, queue, true);
        client.allow_frames(frames);
        client
    }

    /// Sets the number of transfer frames that the broker may send in all.
    pub(crate) fn allow_frames(&mut self, frames: usize) {
        self.send(FLOW, &[ZERO, &uint(frames), ZERO, MANY, ZERO, ZERO, MANY], &[]);
    }

    /// Sends encoded sections, and returns whether the message is accepted.
    pub(crate) fn publish(&mut self, message: &[u8]) -> bool {
        self.send_start(message);
        self.finish()
    }

    pub(crate) fn send_start(&mut self, sections: &[u8]) {
        for payload in sections.chunks(100_000) {
            self.send(TRANSFER, &[ZERO, &uint(self.deliveries), TAG, ZERO, NULL, TRUE], payload);
        }
    }

    /// Returns whether the message is accepted.
    pub(crate) fn finish(&mut self) -> bool {
        self.send_end();
        self.is_accepted()
    }

    pub(crate) fn send_end(&mut self) {
        self.send(TRANSFER, &[ZERO], &[]);
        self.deliveries += 1;
    }

    /// Waits for the next outcome.
    pub(crate) fn is_accepted(&mut self) -> bool {
        self.await_frame(DISPOSITION).windows(3).any(|it| it == [0, 0x53, ACCEPTED])
    }

    pub(crate) fn await_flow(&mut self) {
        self.await_frame(FLOW);
    }

    /// Whether the broker sends nothing for this long.
    pub(crate) fn hears_nothing(&mut self, time: Duration) -> bool {
        self.stream.set_read_timeout(Some(time)).unwrap();
        let is_silent = self.stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        is_silent
    }

    pub(crate) fn abort(&mut self) {
        self.send(TRANSFER, &[ZERO, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, TRUE], &[]);
        self.deliveries += 1;
    }

    /// The payload of the next transfer, and whether its message has more.
    pub(crate) fn receive_frame(&mut self) -> (Vec<u8>, bool) {
        let mut frame = self.await_frame(TRANSFER);
        let size_at = if frame[3] == 0xc0 { 4 } else { 7 };
        let payload = frame.split_off(size_at + 1 + usize::from(frame[size_at]));
        (payload, frame.ends_with(TRUE))
    }

    /// The encoded sections of the next message, or the rest of them. It is not settled.
    pub(crate) fn receive(&mut self) -> Vec<u8> {
        let mut message = Vec::new();
        loop {
            let (payload, has_more) = self.receive_frame();
            message.extend_from_slice(&payload);
            if !has_more {
                return message;
            }
        }
    }

    pub(crate) fn detach(&mut self) {
        self.send(DETACH, &[ZERO, TRUE], &[]);
        self.await_frame(DETACH);
    }

    fn attach(product: &str, to: SocketAddr, queue: &str, receives: bool) -> Self {
        let mut client = Self { stream: TcpStream::connect(to).unwrap(), deliveries: 0 };
        client.stream.set_read_timeout(Some(PATIENCE)).and(client.stream.set_write_timeout(Some(PATIENCE))).unwrap();
        client.stream.set_nodelay(true).unwrap();
        client.exchange_headers(3);
        client.send(SASL_INIT, &[b"\xa3\x05PLAIN", b"\xa0\x0c\0guest\0guest"], &[]);
        client.await_frame(SASL_OUTCOME);
        client.exchange_headers(0);
        let id = string(&client.stream.local_addr().unwrap().to_string());
        let entry = [&b"\xa3\x07product"[..], &string(product)].concat();
        let properties = [&[0xd1][..], &length(4 + entry.len()), &length(2), &entry].concat();
        client.send(OPEN, &[&id, NULL, MANY, NULL, NULL, NULL, NULL, NULL, NULL, &properties], &[]);
        client.send(BEGIN, &[NULL, ZERO, MANY, MANY], &[]);
        let address = if queue.is_empty() { NULL.to_vec() } else { string(&format!("/queues/{queue}")) };
        let [source, target] =
            [SOURCE, TARGET].map(|end| list(end, &[if receives == (end == SOURCE) { &address } else { NULL }]));
        let role = [0x56, u8::from(receives)];
        client.send(ATTACH, &[&string("link"), ZERO, &role, NULL, NULL, &source, &target, NULL, NULL, ZERO], &[]);
        client.await_frame(ATTACH);
        client
    }

    fn exchange_headers(&mut self, layer: u8) {
        self.stream.write_all(&[b'A', b'M', b'Q', b'P', layer, 1, 0, 0]).unwrap();
        self.stream.read_exact(&mut [0; 8]).unwrap();
    }

    fn send(&mut self, code: u8, fields: &[&[u8]], payload: &[u8]) {
        let (body, kind) = (list(code, fields), u8::from(code == SASL_INIT));
        let size = length(8 + body.len() + payload.len());
        self.stream.write_all(&[&size[..], &[2, kind, 0, 0], &body, payload].concat()).unwrap();
    }

    fn await_frame(&mut self, wanted: u8) -> Vec<u8> {
        let deadline = std::time::Instant::now() + PATIENCE;
        loop {
            let mut head = [0; 8];
            self.stream.read_exact(&mut head).unwrap();
            let mut body = vec![0; (u64::from_be_bytes(head) >> 32) as usize - head.len()];
            self.stream.read_exact(&mut body).unwrap();
            match body.get(2) {
                Some(code) if *code == wanted => return body,
                Some(DETACH..=CLOSE) => panic!("{}", body.escape_ascii()),
                _ => assert!(std::time::Instant::now() < deadline, "no frame {wanted:#x} has come"),
            }
        }
    }
}

pub(crate) fn data_section(content: &[u8]) -> Vec<u8> {
    [&[0, 0x53, 0x75, 0xb0][..], &length(content.len()), content].concat()
}

pub(crate) fn text_section(text: &str) -> Vec<u8> {
    [&[0, 0x53, 0x77][..], &string(text)].concat()
}

/// A properties section with only `to`.
pub(crate) fn addressed_to(address: &str) -> Vec<u8> {
    list(0x73, &[NULL, NULL, &string(address)])
}

fn uint(number: usize) -> Vec<u8> {
    [&[0x70][..], &length(number)].concat()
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
