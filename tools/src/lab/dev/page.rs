//! Opens the live page of `dev`.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};

use anyhow::{Context, Result};

use crate::ops::serve_dev;
use crate::screen::{Button, Screen};

/// Serves the page and prints its address. A person at a desktop gets a browser, too.
pub fn open(
    address: SocketAddr,
    folder: &Path,
    screen: &Screen,
    browser: bool,
) -> Result<Receiver<Button>> {
    let (buttons, pressed) = sync_channel(4);
    let address = serve_dev(address, folder.to_owned(), buttons).context("--page")?;
    let url = format!("http://{address}");
    screen.line(&format!("watch it: {url}"));
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .any(|name| std::env::var_os(name).is_some());
    if browser && has_desktop && screen.has_keys() {
        let mut command = Command::new("xdg-open");
        command
            .arg(url)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // If this fails, the address is on the screen.
        std::thread::spawn(move || command.status());
    }
    Ok(pressed)
}
