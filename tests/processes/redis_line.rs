//! A Redis client for commands whose reply is one line.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::support::{PATIENCE, eventually};

pub struct Redis(BufReader<TcpStream>);

impl Redis {
    pub fn connect(port: u16) -> Redis {
        let stream = eventually("it listens", || {
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Redis(BufReader::new(stream))
    }

    pub fn ask(&mut self, command: &str) -> String {
        let (command, mut reply) = (format!("{command}\r\n"), String::new());
        self.0.get_mut().write_all(command.as_bytes()).unwrap();
        self.0.read_line(&mut reply).unwrap();
        reply.trim_end().to_owned()
    }
}
