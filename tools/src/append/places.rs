//! A line of the output of `client append`.

use serde_json::json;
use twostep_engine::Cursor;

#[derive(Clone, Copy)]
pub struct Format {
    pub is_json: bool,
    pub has_offsets: bool,
}

/// Consecutive places in one decree.
pub struct Places {
    pub count: usize,
    pub first: Cursor,
    pub last: Cursor,
    /// That of the first place. None before protocol version 5, and on an ABCI chain.
    pub offset: Option<u64>,
    pub is_repeat: bool,
}

impl Places {
    pub fn of(cursor: Cursor, offset: Option<u64>) -> Places {
        Places {
            count: 1,
            first: cursor,
            last: cursor,
            offset,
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
        let offset = format
            .has_offsets
            .then(|| self.offset.map(|it| it.to_string()));
        if format.is_json {
            let mut line =
                json!({"count": count, "first": first, "last": last, "repeat": self.is_repeat});
            if let Some(offset) = offset {
                line["offset"] = offset.into();
            }
            return print_line!("{line}");
        }
        let offset = offset.map_or_else(String::new, |it| {
            format!("  {}", it.as_deref().unwrap_or("-"))
        });
        let repeat = if self.is_repeat { "  repeat" } else { "" };
        print_line!("{count}  {first}  {last}{offset}{repeat}");
    }
}
