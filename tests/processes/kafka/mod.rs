//! `gateway --kafka`, with requests that no library sends on demand. `tests/interop` has the stock clients.

mod groups;
mod port;
mod records;
mod wire;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::support::{Testnet, base_port, eventually, twostep};

/// The flags of a cluster for these tests.
const ORDER: &str = "--order --kafka";

struct Gateway {
    /// Its number in the testnet.
    process: usize,
    port: u16,
    http: u16,
    log: PathBuf,
}

impl Gateway {
    fn start(testnet: &mut Testnet, flags: &str) -> Gateway {
        let client = testnet.client(0);
        Gateway::of(testnet, &client, flags)
    }

    fn of(testnet: &mut Testnet, client: &Path, flags: &str) -> Gateway {
        let port = base_port(2);
        let http = port + 1;
        let client = client.display();
        let mut command = twostep(&format!(
            "gateway --cluster {client} --kafka localhost:{port} --http 127.0.0.1:{http} {flags}"
        ));
        let log = testnet.dir.path().join(format!("gateway-{port}.log"));
        let file = File::create(&log).unwrap();
        command.stdout(file.try_clone().unwrap()).stderr(file);
        let gateway = Gateway {
            process: testnet.adopt(command.spawn().unwrap()),
            port,
            http,
            log,
        };
        gateway.wait_log("READY for Kafka clients");
        gateway
    }

    fn wait_log(&self, text: &str) {
        eventually(text, || self.has_logged(text).then_some(()));
    }

    fn has_logged(&self, text: &str) -> bool {
        fs::read_to_string(&self.log).unwrap().contains(text)
    }

    fn connect(&self) -> wire::Wire {
        wire::Wire::connect(self.port)
    }
}
