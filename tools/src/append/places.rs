//! A line of the output of `client append`.

use serde_json::json;
use twostep_engine::Cursor;

#[derive(Clone, Copy)]
pub enum Format {
    Text,
    Json,
}

/// Consecutive places in one decree.
pub struct Places {
    pub count: usize,
    pub first: Cursor,
    pub last: Cursor,
    pub is_repeat: bool,
}

impl Places {
    pub fn of(cursor: Cursor) -> Places {
        Places {
            count: 1,
            first: cursor,
            last: cursor,
            is_repeat: false,
        }
    }

    /// Adds the cursor if it is the next place, and returns whether it is.
    pub fn extend(&mut self, cursor: Cursor) -> bool {
        let is_next = cursor.decree == self.last.decree && cursor.index == self.last.index + 1;
        if is_next {
            self.count += 1;
            self.last = cursor;
        }
        is_next
    }

    pub fn print(&self, format: Format) {
        let (count, first, last) = (self.count, self.first.to_string(), self.last.to_string());
        match format {
            Format::Json => print_line!(
                "{}",
                json!({"count": count, "first": first, "last": last, "repeat": self.is_repeat})
            ),
            Format::Text if self.is_repeat => print_line!("{count}  {first}  {last}  repeat"),
            Format::Text => print_line!("{count}  {first}  {last}"),
        }
    }
}
