//! Sends the AMQP 1.0 frames with which a JMS client uses a topic. It shares no code with the broker's codec, and decodes
//! only the type of a frame.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::harness::PATIENCE;

const OPEN: u8 = 0x10;
const BEGIN: u8 = 0x11;
const ATTACH: u8 = 0x12;
const FLOW: u8 = 0x13;
const TRANSFER: u8 = 0x14;
const DISPOSITION: u8 = 0x15;
const CLOSE: u8 = 0x18;
const ACCEPTED: u8 = 0x24;
const SOURCE: u8 = 0x28;
const TARGET: u8 = 0x29;
const SASL_MECHANISMS: u8 = 0x40;
const SASL_INIT: u8 = 0x41;
const SASL_OUTCOME: u8 = 0x44;
const HEADER: u8 = 0x70;
const APPLICATION_PROPERTIES: u8 = 0x74;
const AMQP_VALUE: u8 = 0x77;

const NULL: &[u8] = &[0x40];
const TRUE: &[u8] = &[0x41];
const FALSE: &[u8] = &[0x42];
const ZERO: &[u8] = &[0x43];
/// 100 transfers, which no test reaches.
const WINDOW: &[u8] = &[0x52, 100];
const DURABLE: &[u8] = &[0x52, 2];

const TOPIC: &str = "prices";

/// A connection with one session, for one operation.
pub(super) struct Jms(TcpStream);

impl Jms {
    /// Logs in as the stored user that is named after the virtual host.
    pub(super) fn connect(address: SocketAddr, vhost: &str) -> Self {
        let mut jms = Self(TcpStream::connect(address).unwrap());
        jms.0.set_read_timeout(Some(PATIENCE)).unwrap();
        jms.exchange_headers(b"AMQP\x03\x01\x00\x00");
        jms.expect(SASL_MECHANISMS);
        jms.send(SASL_INIT, &[&symbol("PLAIN"), &binary(&format!("\0{vhost}\0secret"))], &[]);
        jms.expect(SASL_OUTCOME);
        jms.exchange_headers(b"AMQP\x00\x01\x00\x00");
        jms.call(OPEN, &[&string("shop"), &string(&format!("vhost:{vhost}"))]);
        jms.call(BEGIN, &[NULL, ZERO, WINDOW, WINDOW]);
        jms
    }

    /// Sends a persistent text message with the property `colour`.
    pub(super) fn publish(mut self, colour: &str, text: &str) {
        let target = list(TARGET, &[&string(TOPIC), NULL, NULL, NULL, NULL, NULL, &symbol("topic")]);
        self.call(ATTACH, &[&string("sender"), ZERO, FALSE, NULL, NULL, &list(SOURCE, &[]), &target, NULL, NULL, ZERO]);
        self.expect(FLOW);
        let message = [list(HEADER, &[TRUE]), bare_message(colour, text)].concat();
        self.send(TRANSFER, &[ZERO, ZERO, &binary("tag"), ZERO], &message);
        let outcome = self.expect(DISPOSITION);
        assert!(outcome.windows(3).any(|bytes| bytes == described(ACCEPTED, &[])), "{}", outcome.escape_ascii());
        self.call(CLOSE, &[]);
    }

    /// Creates or resumes a durable subscription, and checks the colours and texts of its first messages.
    pub(super) fn subscribe(mut self, name: &str, selector: Option<&str>, expected: &[(&str, &str)]) {
        let filter = selector.map_or(NULL.to_vec(), |text| {
            let filter = [vec![0], symbol("apache.org:selector-filter:string"), string(text)].concat();
            map(&symbol("jms-selector"), &filter)
        });
        let (address, never, topic) = (string(TOPIC), symbol("never"), symbol("topic"));
        let source = list(SOURCE, &[&address, DURABLE, &never, NULL, NULL, NULL, NULL, &filter, NULL, NULL, &topic]);
        self.call(ATTACH, &[&string(name), ZERO, TRUE, NULL, NULL, &source, &list(TARGET, &[])]);
        self.send(FLOW, &[NULL, WINDOW, ZERO, WINDOW, ZERO, ZERO, WINDOW], &[]);
        for (colour, text) in expected {
            let transfer = self.expect(TRANSFER);
            assert!(transfer.ends_with(&bare_message(colour, text)), "{colour} {text}: {}", transfer.escape_ascii());
        }
        self.call(CLOSE, &[]);
    }

    fn exchange_headers(&mut self, header: &[u8]) {
        self.0.write_all(header).unwrap();
        assert_eq!(self.read(header.len()), header);
    }

    fn call(&mut self, code: u8, fields: &[&[u8]]) {
        self.send(code, fields, &[]);
        self.expect(code);
    }

    fn send(&mut self, code: u8, fields: &[&[u8]], payload: &[u8]) {
        let rest = [&[2, u8::from(code == SASL_INIT), 0, 0][..], &list(code, fields), payload].concat();
        self.0.write_all(&[&length(rest.len() + 4)[..], &rest].concat()).unwrap();
    }

    /// Skips heartbeats and flows.
    fn expect(&mut self, code: u8) -> Vec<u8> {
        loop {
            let size = u32::from_be_bytes(*self.read(8).first_chunk().unwrap());
            let body = self.read(size as usize - 8);
            match body.get(2) {
                Some(found) if *found == code => return body,
                None | Some(&FLOW) => {}
                Some(_) => panic!("expected frame {code:#x}, but got {}", body.escape_ascii()),
            }
        }
    }

    fn read(&mut self, size: usize) -> Vec<u8> {
        let mut bytes = vec![0; size];
        self.0.read_exact(&mut bytes).unwrap();
        bytes
    }
}

/// The sections that a broker must deliver unchanged.
fn bare_message(colour: &str, text: &str) -> Vec<u8> {
    let properties = map(&string("colour"), &string(colour));
    [described(APPLICATION_PROPERTIES, &properties), described(AMQP_VALUE, &string(text))].concat()
}

fn described(code: u8, value: &[u8]) -> Vec<u8> {
    [&[0, 0x53, code], value].concat()
}

fn list(code: u8, fields: &[&[u8]]) -> Vec<u8> {
    described(code, &compound(0xd0, fields))
}

fn map(key: &[u8], value: &[u8]) -> Vec<u8> {
    compound(0xd1, &[key, value])
}

fn compound(constructor: u8, items: &[&[u8]]) -> Vec<u8> {
    let contents = items.concat();
    [&[constructor][..], &length(contents.len() + 4), &length(items.len()), &contents].concat()
}

fn binary(text: &str) -> Vec<u8> {
    variable(0xa0, text)
}

fn string(text: &str) -> Vec<u8> {
    variable(0xa1, text)
}

fn symbol(text: &str) -> Vec<u8> {
    variable(0xa3, text)
}

fn variable(constructor: u8, text: &str) -> Vec<u8> {
    [&[constructor, u8::try_from(text.len()).unwrap()], text.as_bytes()].concat()
}

fn length(size: usize) -> [u8; 4] {
    u32::try_from(size).unwrap().to_be_bytes()
}
