//! Gives the examples one address for all gateways, and loses some answers so that they must retry.

use std::io::{self, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use twostep_sim::random::Random;

use super::site::Site;

const ACCEPT_EVERY: Duration = Duration::from_millis(10);
/// How many of 1000 connections end when the gateway begins to answer.
const LOST_PER_MILLE: u64 = 200;

/// Serves until the site closes. Each connection ends with its example or its gateway.
pub fn run(site: &Site, listener: &TcpListener, random: &mut Random) -> Result<()> {
    listener.set_nonblocking(true)?;
    thread::scope(|scope| {
        while !site.is_closed.load(SeqCst) {
            let Ok((user, _)) = listener.accept() else {
                thread::sleep(ACCEPT_EVERY);
                continue;
            };
            let Some(Ok(gateway)) = site.any_gateway(random).map(TcpStream::connect) else {
                continue;
            };
            let answer_bytes_max = if random.chance(LOST_PER_MILLE) {
                1
            } else {
                u64::MAX
            };
            let to_user = user.try_clone()?;
            let to_gateway = gateway.try_clone()?;
            scope.spawn(move || forward(user, to_gateway));
            scope.spawn(move || forward(gateway.take(answer_bytes_max), to_user));
        }
        Ok(())
    })
}

fn forward(mut from: impl Read, mut to: TcpStream) {
    // Either side may be killed at any time, and the shutdown tells the other side.
    let _ = io::copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Both);
}
