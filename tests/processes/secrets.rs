//! Gateways and mirrors take new tokens and passwords while they run.

use std::fs::{self, File};
use std::io::{BufRead, Read};
use std::os::unix::fs::symlink;

use crate::order_http::{open, request};
use crate::support::{Testnet, base_port, eventually, twostep};

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

#[test]
fn tokens_change_without_an_outage() {
    let mut testnet = Testnet::running(4, "");
    let (client, dir) = (testnet.client(0), testnet.dir.path().to_owned());
    // Kubernetes swaps a link to the directory that has the file.
    let publish = |version: &str, text: &str| {
        fs::create_dir(dir.join(version)).unwrap();
        fs::write(dir.join(version).join("token"), text).unwrap();
        symlink(version, dir.join("..next")).unwrap();
        fs::rename(dir.join("..next"), dir.join("..data")).unwrap();
    };
    publish("1", "old-token");
    symlink("..data/token", dir.join("token")).unwrap();
    let flag = format!("--http-token-file {}/token", dir.display());
    let (port, ops, client) = (base_port(1), base_port(1), client.display());
    let log = dir.join("gateway.log");
    let mut gateway = twostep(&format!(
        "gateway --cluster {client} --http 127.0.0.1:{port} {flag}"
    ));
    testnet.adopt(gateway.stderr(File::create(&log).unwrap()).spawn().unwrap());
    let mirror = format!(
        "mirror --cluster {client} --dir {}/mirror --ops 127.0.0.1:{ops} {flag}",
        dir.display()
    );
    testnet.adopt(twostep(&mirror).spawn().unwrap());
    let opens = |token: &str| {
        [(port, "GET /order/end"), (ops, "POST /query")]
            .map(|(port, line)| Some(request(port, line, &bearer(token), b"")?.0 != 401))
    };
    let becomes = |token: &str, holds: bool| {
        eventually(token, || (opens(token) == [Some(holds); 2]).then_some(()));
    };
    let stream = |token: &str| open(port, "GET /order", &bearer(token), b"").unwrap().1;
    becomes("old-token", true);
    let mut old_stream = stream("old-token");

    for (version, text, words) in [
        ("2", "", "expected one token"),
        ("3", "new", "half-written"),
    ] {
        publish(version, text);
        eventually(words, || fs::read_to_string(&log).unwrap().find(words));
        assert_eq!(opens("old-token"), [Some(true); 2]);
        assert_eq!(opens(text), [Some(false); 2]);
    }

    publish("4", "old-token\nnew-token");
    becomes("new-token", true);
    assert_eq!(opens("old-token"), [Some(true); 2]);
    let mut new_stream = stream("new-token").lines();

    publish("5", "new-token");
    becomes("old-token", false);
    let appended = request(port, "POST /order", &bearer("new-token"), b"tea").unwrap();
    assert_eq!(appended.0, 200);
    assert!(new_stream.next().unwrap().unwrap().contains("dGVh"));
    let mut rest = String::new();
    old_stream.read_to_string(&mut rest).unwrap();
    assert!(
        rest.contains("withdrawn") && !rest.contains("dGVh"),
        "{rest}"
    );
}

#[test]
#[cfg(feature = "redis")]
fn redis_passwords_change_without_an_outage() {
    use crate::redis_line::Redis;

    let mut testnet = Testnet::running(4, "");
    let (file, port) = (testnet.dir.path().join("password"), base_port(1));
    fs::write(&file, "old-word\n").unwrap();
    let gateway = format!(
        "gateway --cluster {} --redis 127.0.0.1:{port} --redis-password-file {}",
        testnet.client(0).display(),
        file.display()
    );
    testnet.adopt(twostep(&gateway).spawn().unwrap());
    let enter = |password: &str| {
        let mut redis = Redis::connect(port);
        (redis.ask(&format!("AUTH {password}")) == "+OK").then_some(redis)
    };
    let mut old = enter("old-word").unwrap();
    fs::write(&file, "old-word\n\nnew-word\n").unwrap();
    let mut new = eventually("the new password holds", || enter("new-word"));
    assert_eq!(old.ask("SET a 1"), "+OK");
    fs::write(&file, "new-word\n").unwrap();
    eventually("the old one goes", || {
        enter("old-word").is_none().then_some(())
    });
    assert!(old.ask("SET a 2").starts_with("-NOAUTH"));
    assert_eq!(new.ask("INCR a"), ":2");
}
