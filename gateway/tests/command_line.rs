//! The command's answers to wrong flags. Tests with brokers are in `broker/tests/it/gateway`.

use std::net::TcpListener;
use std::process::Command;

#[test]
fn wrong_flags_are_refused_with_the_remedy() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let cases = [
        ("", "--brokers <HOST:PORT>"),
        ("--brokers localhost", "each entry must be HOST:PORT"),
        ("--brokers amqp://localhost:1", "each entry must be HOST:PORT"),
        ("--brokers ADDRESS,", "each entry must be HOST:PORT"),
        ("--brokers ADDRESS --no-plain", "add --tls-listen"),
        ("--brokers ADDRESS --session-timeout-ms 300001", "between 1000 and 300000"),
        ("--brokers ADDRESS --max-buffer-bytes 5", "--max-buffer-bytes is 5"),
        ("--brokers ADDRESS --broker-ca /nowhere/ca.crt", "cannot use --broker-ca /nowhere/ca.crt"),
        ("--brokers ADDRESS --tls-listen 127.0.0.1:0 --tls-cert /nowhere/a --tls-key /nowhere/b", "/nowhere/a cannot"),
        ("--brokers ADDRESS", "choose another address with --listen"),
    ];
    for (arguments, expected) in cases {
        // The address is taken, so a gateway that wrongly accepts its flags exits too.
        let arguments = format!("--listen ADDRESS {arguments}").replace("ADDRESS", &address.to_string());
        let mut command = Command::new(env!("CARGO_BIN_EXE_understudy-gateway"));
        let output = command.env_clear().args(arguments.split_whitespace()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected), "{arguments}: {error}");
    }
}
