//! Tests of this driver alone. The tests of links cover what all drivers share.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Instant;

use super::slot::SEND_BYTES_MAX;
use super::*;

const A: Key = Key(0);
const B: Key = Key(1);
const PATIENCE: Duration = Duration::from_secs(20);
const SOON: Option<Duration> = Some(Duration::from_millis(20));

/// With `buffers` receive buffers of 4 KiB.
fn driver(buffers: u16) -> UringDriver {
    driver_with(buffers, 4096)
}

fn driver_with(count: u16, buffer_bytes: usize) -> UringDriver {
    UringDriver::with_buffers(count, buffer_bytes).expect("the system grants io_uring")
}

/// Connects the driver to a plain socket.
fn connect(driver: &mut UringDriver, key: Key) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    driver.connect(key, listener.local_addr().unwrap()).unwrap();
    assert!(!driver.connected(key).unwrap(), "nothing was handed over");
    let event = until(driver, |event| event.key == key && event.writable);
    assert!(!event.readable);
    assert!(driver.connected(key).unwrap());
    listener.accept().unwrap().0
}

fn until(driver: &mut UringDriver, holds: impl Fn(&Event) -> bool) -> Event {
    let end = Instant::now() + PATIENCE;
    let mut events = Vec::new();
    while Instant::now() < end {
        driver.wait(SOON, &mut events).unwrap();
        if let Some(&event) = events.iter().find(|event| holds(event)) {
            return event;
        }
        events.clear();
    }
    panic!("no such event in time");
}

/// Waits until the kernel has finished all operations on closed sockets.
fn until_free(driver: &mut UringDriver) {
    let end = Instant::now() + PATIENCE;
    while driver.free.len() < driver.slots.len() {
        assert!(Instant::now() < end, "slots stay in use");
        driver.wait(SOON, &mut Vec::new()).unwrap();
    }
}

fn pattern(bytes: usize) -> Vec<u8> {
    (0..bytes)
        .map(|at| (at / 7 % 251).to_le_bytes()[0])
        .collect()
}

/// Reads `count` bytes, in parts that fit no buffer.
fn read_all(driver: &mut UringDriver, key: Key, count: usize) -> Vec<u8> {
    let (mut all, mut part) = (Vec::new(), [0; 1000]);
    while all.len() < count {
        match driver.read(key, &mut part) {
            Ok(0) => break,
            Ok(count) => all.extend_from_slice(&part[..count]),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::WouldBlock);
                until(driver, |event| event.key == key && event.readable);
            }
        }
    }
    all
}

#[test]
#[ignore = "needs io_uring"]
fn two_small_buffers_carry_streams_of_any_length() {
    let mut driver = driver_with(2, 512);
    let (mut a, mut b) = (connect(&mut driver, A), connect(&mut driver, B));
    let sent = pattern(1 << 20);
    let expected = sent.clone();
    let other = thread::spawn(move || {
        a.write_all(&sent).unwrap();
        drop(a);
        b.write_all(b"not starved").unwrap();
        b
    });
    assert!(read_all(&mut driver, A, usize::MAX) == expected, "in order");
    assert_eq!(driver.read(A, &mut [0]).unwrap(), 0, "the end stays");
    assert_eq!(read_all(&mut driver, B, 11), b"not starved");
    other.join().unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn parts_that_do_not_fit_follow_in_order() {
    let mut driver = driver(4);
    let mut peer = connect(&mut driver, A);
    let sent = pattern(32 << 20);
    let write = |driver: &mut UringDriver, at: usize| {
        let parts: Vec<_> = sent[at..].chunks(100_001).map(IoSlice::new).collect();
        driver.write_parts(A, &parts).unwrap()
    };
    let mut written = write(&mut driver, 0);
    assert!(written < sent.len(), "nobody reads");
    let reader = thread::spawn(move || {
        let mut all = Vec::new();
        peer.read_to_end(&mut all).unwrap();
        all
    });
    while written < sent.len() {
        until(&mut driver, |event| event.writable);
        written += write(&mut driver, written);
    }
    driver.shutdown_write(A);
    while !reader.is_finished() {
        driver.wait(SOON, &mut Vec::new()).unwrap();
    }
    assert!(reader.join().unwrap() == sent);
}

#[test]
#[ignore = "needs io_uring"]
fn a_write_to_a_file_returns_its_buffer_and_its_result() {
    let mut driver = driver(4);
    for (path, error) in [
        ("/dev/null", None),
        ("/dev/full", Some(ErrorKind::StorageFull)),
    ] {
        let file = std::fs::File::options().write(true).open(path).unwrap();
        driver.write_file(FileWrite {
            file: Arc::new(file),
            buffer: pattern(100),
            range: 10..30,
            offset: 0,
        });
        assert!(!driver.takes_file_write() && driver.written_file(Duration::ZERO).is_none());
        let (write, result) = driver.written_file(PATIENCE).unwrap();
        assert_eq!(
            result.map_err(|error| error.kind()),
            error.map_or(Ok(20), Err)
        );
        assert!(write.buffer == pattern(100) && driver.takes_file_write());
    }
}

#[test]
#[ignore = "needs io_uring"]
fn a_paused_socket_leaves_the_buffers_to_others() {
    let mut driver = driver_with(2, 512);
    let (mut a, mut b) = (connect(&mut driver, A), connect(&mut driver, B));
    let sent = pattern(1 << 20);
    let expected = sent.clone();
    // Its bytes take a buffer.
    let writer = thread::spawn(move || a.write_all(&sent).unwrap());
    until(&mut driver, |event| event.key == A && event.readable);
    driver.pause_reads(A, true);
    for round in 0..100u8 {
        b.write_all(&[round; 700]).unwrap();
        assert_eq!(read_all(&mut driver, B, 700), [round; 700]);
    }
    driver.pause_reads(A, false);
    let read = read_all(&mut driver, A, expected.len());
    assert!(read == expected, "in order, and nothing is lost");
    writer.join().unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn bytes_wait_until_the_socket_has_room() {
    let mut driver = driver(4);
    let mut peer = connect(&mut driver, A);
    let bytes = pattern(64 << 20);
    let mut written = 0;
    loop {
        match driver.write(A, &bytes[written..]) {
            Ok(count) => {
                assert!(count <= SEND_BYTES_MAX);
                written += count;
            }
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::WouldBlock);
                break;
            }
        }
        driver.wait(Some(Duration::ZERO), &mut Vec::new()).unwrap();
    }
    assert!(written < bytes.len(), "nobody reads");
    // The peer sees the end only after the last byte.
    driver.shutdown_write(A);
    let mut events = Vec::new();
    driver.wait(SOON, &mut events).unwrap();
    assert!(events.is_empty(), "there is no room yet: {events:?}");
    let reader = thread::spawn(move || {
        let mut all = Vec::new();
        peer.read_to_end(&mut all).unwrap();
        all
    });
    until(&mut driver, |event| event.writable);
    assert!(reader.join().unwrap() == bytes[..written], "in order");
}

#[test]
#[ignore = "needs io_uring"]
fn a_send_that_fits_costs_one_call_and_ends_no_wait() {
    let mut driver = driver(4);
    let mut peer = connect(&mut driver, A);
    // Submits the receive of the new connection.
    driver.wait(Some(Duration::ZERO), &mut Vec::new()).unwrap();
    let before = driver.syscalls().polls;
    for round in 1..=10 {
        assert_eq!(driver.write(A, b"sixteen bytes...").unwrap(), 16);
        let (start, mut events) = (Instant::now(), Vec::new());
        driver.wait(SOON, &mut events).unwrap();
        assert!(events.is_empty(), "{events:?}");
        assert!(start.elapsed() >= SOON.unwrap(), "it waited");
        assert_eq!(driver.syscalls().polls - before, round);
    }
    let mut all = [0; 160];
    peer.read_exact(&mut all).unwrap();
    assert_eq!(all, *b"sixteen bytes...".repeat(10));
    // A turn without work makes no system call.
    driver.wait(Some(Duration::ZERO), &mut Vec::new()).unwrap();
    assert_eq!(driver.syscalls().polls - before, 10);
}

#[test]
#[ignore = "needs io_uring"]
fn a_reused_key_gets_no_events_of_its_former_socket() {
    let mut driver = driver(8);
    for round in 0..50u8 {
        let mut old = connect(&mut driver, A);
        // When the socket is closed, there is something to read, and a send waits.
        old.write_all(b"for the socket that was closed").unwrap();
        if round % 2 == 0 {
            until(&mut driver, |event| event.readable);
        }
        while driver.write(A, &[1; SEND_BYTES_MAX]).is_ok() {}
        driver.close(A);
        let error = driver.read(A, &mut [0; 8]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotConnected);
        let mut new = connect(&mut driver, A);
        new.write_all(&[round; 5]).unwrap();
        assert_eq!(read_all(&mut driver, A, 5), [round; 5]);
        assert_eq!(driver.write(A, &[round; 5]).unwrap(), 5);
        driver.flush();
        let mut back = [0; 5];
        new.read_exact(&mut back).unwrap();
        assert_eq!(back, [round; 5]);
        driver.close(A);
        until_free(&mut driver);
        assert_eq!(new.read(&mut back).unwrap(), 0, "closed for the other side");
        assert!(driver.slots.len() <= 2, "slots are used again");
    }
}

#[test]
#[ignore = "needs io_uring"]
fn the_peer_sees_the_end_even_if_somebody_holds_the_socket() {
    let mut driver = driver(8);
    let (mut first, mut second) = (connect(&mut driver, A), connect(&mut driver, B));
    // The table of registered files does this before Linux 6.13.
    let held: Vec<_> = driver
        .slots
        .iter()
        .map(|slot| slot.socket.as_ref().unwrap().try_clone().unwrap())
        .collect();
    assert_eq!(driver.write(A, b"the last words").unwrap(), 14);
    driver.close(A);
    let end = Instant::now() + PATIENCE;
    while driver.free.is_empty() {
        assert!(Instant::now() < end, "the slot stays in use");
        driver.wait(SOON, &mut Vec::new()).unwrap();
    }
    let mut all = Vec::new();
    first.set_read_timeout(Some(PATIENCE)).unwrap();
    first.read_to_end(&mut all).unwrap();
    assert_eq!(all, b"the last words");
    // On another thread the driver cannot ask the kernel for anything more.
    thread::spawn(move || drop(driver)).join().unwrap();
    second.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(second.read(&mut [0]).unwrap(), 0);
    drop(held);
}

#[test]
#[ignore = "needs io_uring"]
fn unregistered_sockets_work_as_well() {
    let mut driver = driver(8);
    driver.ring.files = 0;
    let mut peer = connect(&mut driver, A);
    assert!(driver.slots.iter().all(|slot| !slot.registered));
    peer.write_all(b"there").unwrap();
    assert_eq!(read_all(&mut driver, A, 5), b"there");
    assert_eq!(driver.write(A, b"and back").unwrap(), 8);
    driver.close(A);
    until_free(&mut driver);
    let mut all = Vec::new();
    peer.read_to_end(&mut all).unwrap();
    assert_eq!(all, b"and back");
}

#[test]
#[ignore = "needs io_uring"]
fn closing_cancels_operations_in_flight() {
    let mut driver = driver(8);
    let addr = driver.listen(A, "127.0.0.1:0".parse().unwrap()).unwrap();
    // A listener whose backlog is full ignores further attempts to connect.
    let full = TcpListener::bind("127.0.0.1:0").unwrap();
    socket2::SockRef::from(&full).listen(0).unwrap();
    let _first = TcpStream::connect(full.local_addr().unwrap()).unwrap();
    driver.connect(B, full.local_addr().unwrap()).unwrap();
    let waiting = TcpStream::connect(addr).unwrap();
    until(&mut driver, |event| event.key == A && event.readable);
    driver.close(A);
    driver.close(B);
    until_free(&mut driver);
    assert!(TcpStream::connect(addr).is_err(), "nobody listens");
    let mut waiting = waiting;
    waiting.set_read_timeout(Some(PATIENCE)).unwrap();
    let read = waiting.read(&mut [0]);
    assert!(
        matches!(&read, Ok(0))
            || read.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset),
        "an accepted connection that nobody took is closed"
    );
}

#[test]
#[ignore = "needs io_uring"]
fn many_connections_at_once_all_arrive_and_one_at_a_time() {
    let mut driver = driver(8);
    let addr = driver
        .listen(Key(9999), "127.0.0.1:0".parse().unwrap())
        .unwrap();
    let count = 200;
    let peers: Vec<_> = (0..count)
        .map(|_| TcpStream::connect(addr).unwrap())
        .collect();
    let mut taken = 0;
    while taken < count {
        until(&mut driver, |event| {
            event.key == Key(9999) && event.readable
        });
        let key = Key(u32::try_from(taken).unwrap());
        let addr = driver.accept(Key(9999), key).unwrap();
        assert!(peers.iter().any(|peer| peer.local_addr().unwrap() == addr));
        taken += 1;
        // The others wait in the backlog, without a descriptor of this process.
        let error = driver.accept(Key(9999), key).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
    }
    let _late = TcpStream::connect(addr).unwrap();
    until(&mut driver, |event| {
        event.key == Key(9999) && event.readable
    });
    let key = Key(u32::try_from(taken).unwrap());
    driver.accept(Key(9999), key).unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn a_refused_connection_says_so() {
    let mut driver = driver(4);
    // It holds the port and does not listen, so no listener of another test gets there.
    let holder = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    let any_port = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
    holder.bind(&any_port.into()).unwrap();
    let addr = holder.local_addr().unwrap().as_socket().unwrap();
    driver.connect(A, addr).unwrap();
    until(&mut driver, |event| event.key == A && event.writable);
    let error = driver.connected(A).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    driver.close(A);
    until_free(&mut driver);
}

#[test]
#[ignore = "needs io_uring"]
fn written_bytes_leave_before_the_driver_ends() {
    let mut driver = driver(4);
    let mut peer = connect(&mut driver, A);
    assert_eq!(driver.write(A, b"the last words").unwrap(), 14);
    drop(driver);
    let mut all = Vec::new();
    peer.read_to_end(&mut all).unwrap();
    assert_eq!(all, b"the last words");
}

#[test]
#[ignore = "needs io_uring"]
fn a_driver_may_end_on_another_thread_or_before_it_began() {
    let mut driver = driver(4);
    let mut peer = connect(&mut driver, A);
    thread::spawn(move || drop(driver)).join().unwrap();
    assert_eq!(peer.read(&mut [0]).unwrap_or(0), 0, "the end");
    let mut unused = UringDriver::new().unwrap();
    unused.listen(A, "127.0.0.1:0".parse().unwrap()).unwrap();
    unused.connect(B, "127.0.0.1:1".parse().unwrap()).unwrap();
    drop(unused);
}

#[test]
#[ignore = "needs io_uring"]
fn a_loop_may_be_built_on_one_thread_and_run_on_another_which_is_woken_up() {
    let mut driver = driver(4);
    let addr = driver.listen(A, "127.0.0.1:0".parse().unwrap()).unwrap();
    let wake_up = driver.wake_up();
    let runs = thread::spawn(move || {
        let mut events = Vec::new();
        for _ in 0..3 {
            if driver.wake_up().may_sleep() {
                driver.wait(Some(PATIENCE), &mut events).unwrap();
            }
            driver.wake_up().woke();
        }
        (driver.accept(A, B).is_ok(), events.len())
    });
    let start = Instant::now();
    for _ in 0..2 {
        thread::sleep(Duration::from_millis(10));
        wake_up.wake();
    }
    thread::sleep(Duration::from_millis(10));
    let _peer = TcpStream::connect(addr).unwrap();
    assert_eq!(runs.join().unwrap(), (true, 1));
    assert!(start.elapsed() < PATIENCE);
}

#[test]
#[ignore = "needs io_uring"]
fn more_entries_than_the_queue_holds_are_all_handed_over() {
    let mut driver = driver(4);
    let addr = driver.listen(A, "127.0.0.1:0".parse().unwrap()).unwrap();
    let count: u32 = 700;
    for key in 1..=count {
        driver.connect(Key(key), addr).unwrap();
    }
    let (mut connected, mut events) = (0, Vec::new());
    let end = Instant::now() + PATIENCE;
    while connected < count && Instant::now() < end {
        driver.wait(SOON, &mut events).unwrap();
        for event in events.drain(..).filter(|event| event.key != A) {
            assert!(driver.connected(event.key).unwrap());
            connected += 1;
        }
    }
    assert_eq!(connected, count);
}
