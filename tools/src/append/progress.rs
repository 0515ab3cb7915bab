//! The line on a terminal that says how much of the input is appended.

use std::fs::File;
use std::io::{self, IsTerminal, Seek, Write};
use std::os::fd::AsFd;

use super::input::Position;
use crate::numbers::grouped;

pub struct Progress {
    is_wanted: bool,
    input_bytes: Option<u64>,
    /// The text that the terminal shows now.
    shown: String,
}

impl Progress {
    /// Call this before anything reads the standard input.
    pub fn new() -> Progress {
        Progress {
            // The line would overwrite what a person types.
            is_wanted: io::stderr().is_terminal() && !io::stdin().is_terminal(),
            input_bytes: input_bytes(),
            shown: String::new(),
        }
    }

    pub fn show(&mut self, reached: Position) {
        if !self.is_wanted || reached.line == 0 {
            return;
        }
        // The file may have grown since the start.
        let share = self.input_bytes.map_or_else(String::new, |bytes| {
            format!(" ({}%)", reached.offset * 100 / bytes.max(reached.offset))
        });
        let text = format!("appended up to line {}{share}", grouped(reached.line));
        if text != self.shown {
            draw(&format!("\r{text}"));
            self.shown = text;
        }
    }

    /// Shows the end of the input, although empty lines may follow the last operation.
    pub fn complete(&mut self, reached: Position) {
        self.input_bytes = self.input_bytes.and(Some(reached.offset));
        self.show(reached);
    }

    /// Clears the line, because the standard output may go to the same terminal.
    pub fn hide(&mut self) {
        if !self.shown.is_empty() {
            draw(&format!("\r{}\r", " ".repeat(self.shown.len())));
            self.shown.clear();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if !self.shown.is_empty() {
            draw("\n");
        }
    }
}

fn draw(text: &str) {
    // A terminal that is gone must not stop the appends.
    let _ = io::stderr().write_all(text.as_bytes());
}

/// The unread bytes of the standard input, if it is a file.
fn input_bytes() -> Option<u64> {
    let mut file = File::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let about = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    about.len().checked_sub(file.stream_position().ok()?)
}
