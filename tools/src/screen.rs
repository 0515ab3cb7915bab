//! Output lines, and single keys from a terminal.

use std::cell::Cell;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use crossterm::terminal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    KillLeader,
    KillNode,
    /// Make the leader equivocate.
    Equivocate,
    /// Make an acceptor vote twice.
    VoteTwice,
    /// Cut the links between two halves of the nodes.
    Partition,
    /// Restore links, end lies, start a killed node.
    Heal,
    /// Add a node.
    Add,
    /// Let a new node take the place of a dead one.
    Replace,
    /// Bear two faults.
    TwoFaults,
    Quit,
}

impl Key {
    /// The fault or change with this letter.
    pub fn of(letter: char) -> Option<Key> {
        match letter {
            'k' => Some(Key::KillLeader),
            'n' => Some(Key::KillNode),
            'e' => Some(Key::Equivocate),
            'l' => Some(Key::VoteTwice),
            'p' => Some(Key::Partition),
            'h' => Some(Key::Heal),
            'a' => Some(Key::Add),
            'r' => Some(Key::Replace),
            'f' => Some(Key::TwoFaults),
            _ => None,
        }
    }
}

/// A key that was pressed on the live page. The page shows the answer.
pub struct Button {
    pub key: Key,
    pub answer: tokio::sync::oneshot::Sender<String>,
}

/// Standard output. In a terminal it reads single keys until it is dropped.
pub struct Screen {
    keys: bool,
    /// The width of lines without a terminal.
    pub columns: usize,
    last_line: Cell<String>,
    status: Cell<String>,
}

impl Screen {
    /// Reads keys if that is wanted and there is a terminal.
    pub fn open(wanted: bool) -> Screen {
        let keys = wanted
            && io::stdin().is_terminal()
            && io::stdout().is_terminal()
            && terminal::enable_raw_mode().is_ok();
        if keys {
            let report = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                // Raw mode would garble the report of the panic.
                let _ = terminal::disable_raw_mode();
                report(panic);
            }));
        }
        Screen {
            keys,
            columns: usize::MAX,
            last_line: Cell::default(),
            status: Cell::default(),
        }
    }

    pub fn has_keys(&self) -> bool {
        self.keys
    }

    /// Prints text in lines that fit.
    pub fn line(&self, text: &str) {
        let columns = self.width();
        let lines: Vec<String> = text.lines().map(|line| wrapped(line, columns)).collect();
        self.whole_line(&lines.join("\n"));
        self.last_line.set(text.to_owned());
    }

    /// Overwrites the last line of a terminal, so that nothing scrolls away. Other outputs get a
    /// line for each change.
    #[cfg(all(feature = "order", feature = "ops"))]
    pub fn status(&self, text: &str) {
        if self.status.replace(text.to_owned()) == text {
            return;
        } else if !self.keys {
            return self.whole_line(text);
        }
        let text: String = text.chars().take(self.width() - 1).collect();
        let clear = terminal::Clear(terminal::ClearType::UntilNewLine);
        let mut out = io::stdout().lock();
        let _ = write!(out, "\r{text}{clear}").and_then(|()| out.flush());
    }

    fn width(&self) -> usize {
        // Some terminals say that they have no columns.
        let size = terminal::size()
            .ok()
            .filter(|(columns, _)| self.keys && *columns > 0);
        size.map_or(self.columns, |(columns, _)| columns.into())
    }

    /// Prints what people paste or programs parse, and ignores a reader that went away.
    pub fn whole_line(&self, text: &str) {
        let end = if self.keys { "\r\n" } else { "\n" };
        let text = text.replace('\n', end);
        let mut out = io::stdout().lock();
        let _ = write!(out, "{text}{end}").and_then(|()| out.flush());
    }

    pub fn take_last_line(&self) -> String {
        self.last_line.take()
    }

    /// The next known key, if one comes within `patience`.
    pub fn key(&self, patience: Duration) -> Option<Key> {
        if !self.keys {
            std::thread::sleep(patience);
            return None;
        }
        if !event::poll(patience).ok()? {
            return None;
        }
        let Ok(Event::Key(key)) = event::read() else {
            return None;
        };
        let control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            _ if key.kind == KeyEventKind::Release => None,
            // In raw mode Ctrl-C sends no signal.
            KeyCode::Char('c' | 'd') if control => Some(Key::Quit),
            KeyCode::Char('q') | KeyCode::Esc => Some(Key::Quit),
            KeyCode::Char(letter) => Key::of(letter),
            _ => None,
        }
    }
}

/// Breaks a line that is longer than `columns` after a clause, or else after a word. The rest is indented.
fn wrapped(line: &str, columns: usize) -> String {
    const INDENT: &str = "      ";
    let Some((end, last)) = line.char_indices().nth(columns) else {
        return line.to_owned();
    };
    let (head, start) = (
        &line[..end + last.len_utf8()],
        line.len() - line.trim_start().len(),
    );
    let clause = head
        .rfind("; ")
        .max(head.rfind(", "))
        .map(|place| place + 1);
    match clause.or(head.rfind(' ')).filter(|place| *place > start) {
        Some(place) => {
            let rest = format!("{INDENT}{}", line[place..].trim_start());
            format!("{}\n{}", line[..place].trim_end(), wrapped(&rest, columns))
        }
        None => line.to_owned(),
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if self.keys {
            if !self.status.take().is_empty() {
                self.whole_line("");
            }
            let _ = terminal::disable_raw_mode();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_breaks_no_word() {
        let line = "nodes 0, 1, 2 and nodes 3, 4, 5 have no links to each other any more";
        for columns in [20, 40, 68, 69, 70] {
            let text = wrapped(line, columns);
            assert!(text.lines().all(|line| line.chars().count() <= columns));
            let words = |text: &str| {
                text.split_whitespace()
                    .map(str::to_owned)
                    .collect::<Vec<_>>()
            };
            assert_eq!(words(&text), words(line));
        }
        assert_eq!(wrapped(line, 80), line);
    }
}
