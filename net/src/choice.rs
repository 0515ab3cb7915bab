//! Which driver a loop runs on, and why.
//!
//! If the system refuses `io_uring` (an old kernel, the sysctl `kernel.io_uring_disabled`, a
//! container's seccomp profile), the loop runs on mio and reports why.
//!
//! `auto` prefers `io_uring`. It makes one system call for each turn, in place of several. On two cores,
//! both drivers are equally fast (`bench/measurements.md`).

use std::io;

use crate::config::{DriverChoice, Transport};
use crate::driver::Driver;
use crate::mio::MioDriver;

/// A driver, and why this one was chosen.
pub struct OpenedDriver {
    pub driver: Box<dyn Driver>,
    /// For the log line at the start, for example "asked for".
    pub why: String,
}

/// Opens the requested driver, or mio if `io_uring` is refused.
pub fn open(choice: DriverChoice, transport: Transport) -> io::Result<OpenedDriver> {
    open_with(choice, transport, uring)
}

/// As [`open`], with a function that opens `io_uring`.
fn open_with(
    choice: DriverChoice,
    transport: Transport,
    uring: impl FnOnce() -> Result<Box<dyn Driver>, String>,
) -> io::Result<OpenedDriver> {
    if transport == Transport::Udp {
        let why = match choice {
            DriverChoice::Auto => "the transport is UDP",
            DriverChoice::Mio => "asked for, and the transport is UDP",
            DriverChoice::Uring => {
                "io_uring was asked for, but the transport is UDP, which it does not carry"
            }
        };
        return Ok(OpenedDriver {
            driver: datagrams()?,
            why: why.to_owned(),
        });
    }
    let (granted, refused) = match choice {
        DriverChoice::Mio => return mio("asked for".to_owned()),
        DriverChoice::Auto => ("the default", "io_uring is refused"),
        DriverChoice::Uring => ("asked for", "io_uring was asked for and is refused"),
    };
    match uring() {
        Ok(driver) => {
            let why = granted.to_owned();
            Ok(OpenedDriver { driver, why })
        }
        Err(why) => mio(format!("{refused}: {why}")),
    }
}

fn mio(why: String) -> io::Result<OpenedDriver> {
    let driver = Box::new(MioDriver::new()?);
    Ok(OpenedDriver { driver, why })
}

#[cfg(target_os = "linux")]
fn datagrams() -> io::Result<Box<dyn Driver>> {
    Ok(Box::new(crate::udp::UdpDriver::new()?))
}

#[cfg(not(target_os = "linux"))]
fn datagrams() -> io::Result<Box<dyn Driver>> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "the UDP transport needs Linux; use TCP",
    ))
}

#[cfg(target_os = "linux")]
fn uring() -> Result<Box<dyn Driver>, String> {
    match crate::uring::UringDriver::new() {
        Ok(driver) => Ok(Box::new(driver)),
        Err(refused) => Err(refused.to_string()),
    }
}

#[cfg(not(target_os = "linux"))]
fn uring() -> Result<Box<dyn Driver>, String> {
    Err("it needs Linux 6.1 or newer".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mio_runs_if_io_uring_is_refused_and_the_reason_is_reported() {
        let asked_for = "io_uring was asked for and is refused: no permission";
        let automatic = "io_uring is refused: no permission";
        for (choice, why) in [
            (DriverChoice::Uring, asked_for),
            (DriverChoice::Auto, automatic),
        ] {
            let refuse = || Err("no permission".to_owned());
            let opened = open_with(choice, Transport::Tcp, refuse).unwrap();
            assert_eq!((opened.driver.name(), opened.why.as_str()), ("mio", why));
        }
    }

    #[test]
    fn mio_runs_on_request_without_a_probe() {
        let opened =
            open_with(DriverChoice::Mio, Transport::Tcp, || unreachable!("probed")).unwrap();
        assert_eq!(opened.driver.name(), "mio");
    }

    #[test]
    fn datagrams_always_use_their_own_driver() {
        for choice in [DriverChoice::Mio, DriverChoice::Auto, DriverChoice::Uring] {
            let opened = open_with(choice, Transport::Udp, || unreachable!("probed")).unwrap();
            assert_eq!(opened.driver.name(), "mio with datagrams");
            assert!(opened.why.contains("the transport is UDP"));
        }
    }
}
