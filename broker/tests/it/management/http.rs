//! A minimal HTTP/1.0 client, which sends paths and headers exactly as given.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use base64::Engine;
use serde_json::{Value, json};

use crate::harness::PATIENCE;

#[derive(Clone)]
pub(crate) struct Api {
    address: SocketAddr,
    login: Option<String>,
    headers: String,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// In lower case.
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Api {
    pub(crate) fn guest(address: SocketAddr) -> Self {
        Self { address, login: Some("guest:guest".to_owned()), headers: String::new() }
    }

    /// `login` is `USER:PASSWORD`.
    pub(crate) fn logged_in(&self, login: Option<&str>) -> Self {
        Self { login: login.map(str::to_owned), ..self.clone() }
    }

    pub(crate) fn with_header(&self, header: &str) -> Self {
        Self { headers: format!("{}{header}\r\n", self.headers), ..self.clone() }
    }

    /// Creates a user with these permissions in `/`, and logs in as that user.
    pub(crate) fn new_user(&self, name: &str, tags: &str, pattern: Option<&str>) -> Self {
        self.expect(201, "PUT", &format!("/api/users/{name}"), json!({"password": "secret", "tags": tags}));
        if let Some(pattern) = pattern {
            let permission = json!({"configure": pattern, "write": pattern, "read": pattern});
            self.expect(201, "PUT", &format!("/api/permissions/%2F/{name}"), permission);
        }
        self.logged_in(Some(&format!("{name}:secret")))
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.expect(200, "GET", path, Value::Null)
    }

    /// Returns the body, or `null` if it is empty.
    #[track_caller]
    pub(crate) fn expect(&self, status: u16, method: &str, path: &str, body: Value) -> Value {
        let answer = self.send(method, path, &if body.is_null() { String::new() } else { body.to_string() });
        assert_eq!(answer.status, status, "{method} {path}: {}", answer.body);
        if answer.body.is_empty() { Value::Null } else { serde_json::from_str(&answer.body).unwrap() }
    }

    pub(crate) fn send(&self, method: &str, path: &str, body: &str) -> Answer {
        self.send_over(self.connect(), method, path, body)
    }

    /// Sends the head and `sent` bytes of the body, and reads nothing.
    pub(crate) fn begin(&self, method: &str, path: &str, body: &str, sent: usize) -> TcpStream {
        let (mut stream, request) = (self.connect(), self.request(method, path, body));
        stream.write_all(&request.as_bytes()[..request.len() - body.len() + sent]).unwrap();
        stream
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    }

    fn request(&self, method: &str, path: &str, body: &str) -> String {
        let encode = |login: &String| base64::engine::general_purpose::STANDARD.encode(login);
        let login = self.login.as_ref().map(|login| format!("Authorization: Basic {}\r\n", encode(login)));
        let (login, headers, length) = (login.unwrap_or_default(), &self.headers, body.len());
        format!("{method} {path} HTTP/1.0\r\n{login}{headers}Content-Length: {length}\r\n\r\n{body}")
    }

    pub(crate) fn send_over(&self, mut stream: impl Read + Write, method: &str, path: &str, body: &str) -> Answer {
        stream.write_all(self.request(method, path, body).as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        Answer { status: head[9..12].parse().unwrap(), head: head.to_lowercase(), body: body.to_owned() }
    }
}

/// One field of every item of a list.
pub(crate) fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}
