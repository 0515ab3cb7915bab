//! JSON has the fields of commit 687b014 under their old names, too.

use serde_json::Value;

/// Today's name, the old one, and a field that only the object in question has beside them.
const RENAMED: [(&str, &str, &str); 4] = [
    ("baseline", "floor", "baseline"),
    ("progress", "way", "archive_questions"),
    ("faults", "troubles", "kills"),
    ("problems", "wrong", "kills"),
];

pub fn with_old_names(mut value: Value) -> Value {
    add(&mut value);
    value
}

fn add(value: &mut Value) {
    let fields = match value {
        Value::Array(items) => return items.iter_mut().for_each(add),
        Value::Object(fields) => fields,
        _ => return,
    };
    fields.values_mut().for_each(add);
    let mut old = Vec::new();
    for (name, value) in &*fields {
        let renamed = RENAMED
            .iter()
            .find(|(new, _, beside)| name == new && fields.contains_key(*beside));
        if let Some((_, name, _)) = renamed {
            old.push(((*name).to_owned(), value.clone()));
        } else if let Some(message) = name.strip_prefix("retransmitted.") {
            old.push((format!("sent_again.{message}"), value.clone()));
        } else if name == "trouble" && fields.contains_key("heard_ms_ago") {
            let abstains = value
                .as_str()
                .is_some_and(|why| why.starts_with("abstaining"));
            old.push(("abstaining".to_owned(), abstains.into()));
        }
    }
    fields.extend(old);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn old_names_stand_beside_the_new_ones() {
        let peer = json!({ "heard_ms_ago": 1, "trouble": "abstaining: lost disk" });
        let laggard = json!({ "progress": [1], "archive_questions": 0, "counters": { "retransmitted.vote": 2 } });
        let all = json!([{ "peers": [peer] }, laggard, { "kills": 0, "faults": 3, "problems": 4 }, { "faults": 5 }]);
        let all = with_old_names(all);
        assert_eq!(all[0]["peers"][0]["abstaining"], true);
        assert_eq!(
            (&all[1]["way"], &all[1]["progress"]),
            (&json!([1]), &json!([1]))
        );
        assert_eq!(all[1]["counters"]["sent_again.vote"], 2);
        assert_eq!(
            (&all[2]["troubles"], &all[2]["wrong"]),
            (&json!(3), &json!(4))
        );
        assert_eq!(all[3], json!({ "faults": 5 }));
    }
}
