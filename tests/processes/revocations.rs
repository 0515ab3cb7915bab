//! A client learns that admins have revoked it, and works again once they have added it again.

use std::io::Read;
use std::path::PathBuf;
use std::thread;
use std::time::Instant;

use twostep_engine::client::Freshness;
use twostep_engine::store::key_value::Operation;
use twostep_engine::{Client, ClientFolder, FollowError, ProducerError, StreamStart};

use crate::clients::administer;
use crate::order_http::{gateway_of, open, request};
use crate::support::{PATIENCE, Testnet, base_port, client, end_of, eventually, twostep};

const CAUSE: &str = "admins have revoked or replaced";

/// The folder of the first client, and the changes that revoke it and add it again.
fn first_client(testnet: &Testnet) -> (PathBuf, String, String) {
    let folder = testnet.client(0);
    let keys = ClientFolder::load(&folder).unwrap().identity.public();
    let revoke = format!("clients revoke {}", keys.client_id());
    (folder, revoke, format!("clients add {keys}"))
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(PATIENCE, work).await.unwrap() })
}

#[test]
fn gateways_and_commands_name_a_revocation() {
    let mut testnet = Testnet::running(4, "");
    let (folder, revoke, add) = first_client(&testnet);
    let redis = base_port(1);
    let flags = match cfg!(feature = "redis") {
        true => format!("--redis 127.0.0.1:{redis}"),
        false => String::new(),
    };
    let (_, port) = gateway_of(&mut testnet, &folder, &flags);
    let ask = |port, line| request(port, line, "", b"").unwrap();
    assert_eq!(ask(port, "POST /order").0, 200);
    let (_, mut stream) = open(port, "GET /order", "", b"").unwrap();
    administer(&testnet, 0, &revoke).ok();

    let mut rest = String::new();
    stream.read_to_string(&mut rest).unwrap();
    assert!(rest.contains(CAUSE), "{rest}");
    let (_, late) = gateway_of(&mut testnet, &folder, "--timeout 1s");
    for port in [port, late] {
        eventually("the probe names the cause", || {
            let (status, why) = ask(port, "GET /readyz");
            (status == 503 && why.contains(CAUSE)).then_some(())
        });
        for line in [
            "POST /order",
            "POST /order/producers/till",
            "PUT /order/consumers/audit",
            "GET /order",
            "GET /order/end",
        ] {
            let (status, why) = ask(port, line);
            let is_named = why.contains(CAUSE) && why.contains(r#""reason":"revoked""#);
            assert!(status == 403 && is_named, "{line}: {status} {why}");
        }
    }
    #[cfg(feature = "redis")]
    {
        let reply = crate::redis_line::Redis::connect(redis).ask("SET a 1");
        assert!(
            reply.starts_with("-NOPERM") && reply.contains(CAUSE),
            "{reply}"
        );
    }
    let ops = base_port(1);
    let (cluster, dir) = (folder.display(), testnet.dir.path().display());
    let mirror = format!("mirror --cluster {cluster} --dir {dir}/mirror --ops 127.0.0.1:{ops}");
    testnet.adopt(twostep(&mirror).spawn().unwrap());
    let command = client(&folder, "1s", "follow");
    assert_eq!(command.refused(CAUSE).status.code(), Some(65));

    administer(&testnet, 0, &add).ok();
    for (port, line) in [
        (port, "POST /order"),
        (late, "POST /order"),
        (ops, "GET /readyz"),
    ] {
        eventually("it works again", || {
            request(port, line, "", b"").filter(|(status, _)| *status == 200)
        });
    }
}

#[test]
fn open_links_serve_a_revoked_client_no_longer() {
    let mut testnet = Testnet::new(4, "");
    for (node, lanes) in [1, 1, 2, 2].into_iter().enumerate() {
        testnet.start(node, &format!("--first-start --lanes {lanes}"));
    }
    testnet.wait_ready();
    let (folder, revoke, add) = first_client(&testnet);
    let options = ClientFolder::load(&folder).unwrap().options().unwrap();
    let client = block_on(Client::connect(options)).unwrap();
    let producer = block_on(client.producer("till")).unwrap();
    let mut follower = block_on(client.follow(StreamStart::Newest)).unwrap();
    let command = twostep(&format!("client --cluster {} follow", folder.display())).spawn();
    let command = testnet.adopt(command.unwrap());
    let links_at = |node, count| {
        testnet.wait_until(node, "has these links", |status| {
            status["client_links"] == count
        })
    };
    (0..4).for_each(|node| drop(links_at(node, 2)));
    administer(&testnet, 0, &revoke).ok();

    (0..4).for_each(|node| drop(links_at(node, 0)));
    let mut question = Vec::new();
    Operation::Get { key: b"a" }.encode(&mut question);
    let read = || block_on(client.read(question.clone(), Freshness::Stale));
    assert!(read().unwrap_err().to_string().contains("revoked"));
    let sent = block_on(async { producer.send("tea").await?.await });
    assert_eq!(sent, Err(ProducerError::Forbidden));
    assert_eq!(block_on(follower.next()), Err(FollowError::Withheld));
    let command = end_of(testnet.take(command), PATIENCE);
    command.refused(CAUSE);

    administer(&testnet, 0, &add).ok();
    eventually("it reads again", || read().ok());
}

#[test]
fn an_append_in_flight_is_refused_only_if_it_never_runs() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (folder, revoke, _) = first_client(&testnet);
    let (_, port) = gateway_of(&mut testnet, &folder, "--timeout 60s");
    let append = || request(port, "POST /order", "", b"tea").unwrap();
    let (done, (status, why)) = thread::scope(|scope| {
        let until = Instant::now() + PATIENCE;
        let tries = (0..).take_while(move |_| Instant::now() < until);
        let mut answers = tries.map(|done| (done, append()));
        let first_failure = scope.spawn(move || answers.find(|(_, (status, _))| *status != 200));
        testnet.wait_until(1, "appends come", |status| {
            status["operations"].as_u64() > Some(2)
        });
        administer(&testnet, 0, &revoke).ok();
        first_failure.join().unwrap().unwrap()
    });
    let admin = testnet.dir.path().join("admin-0");
    let (_, port) = gateway_of(&mut testnet, &admin, "");
    let (_, order) = request(port, "GET /order?from=oldest&until=newest", "", b"").unwrap();
    let executed = order.matches("dGVh").count();
    match status {
        403 => assert_eq!(executed, done, "{why}"),
        504 => assert!((done..=done + 1).contains(&executed), "{executed} {done}"),
        _ => panic!("{status} {why}"),
    }
    assert!(why.contains("revoked"), "{why}");
}
