use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::check;

#[derive(Serialize, Deserialize)]
struct Guest {
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wish: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    One { number: u8 },
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    One(u8),
}

#[derive(Serialize, Deserialize)]
struct Flat {
    #[serde(flatten)]
    rest: BTreeMap<String, u8>,
}

#[derive(Serialize, Deserialize)]
struct OneWay {
    #[serde(default, skip_serializing)]
    _cache: u8,
}

#[derive(Serialize, Deserialize)]
enum Tree<T> {
    Empty,
    Leaf(NonZeroU32, Option<T>),
    Branch {
        left: Box<Tree<T>>,
        more: Vec<Tree<T>>,
    },
}

type Deep<T> = BTreeMap<String, Vec<Tree<T>>>;

#[test]
fn a_type_that_postcard_cannot_read_is_named_however_deep_it_lies() {
    for (found, expected) in [
        (check::<Deep<Guest>>(), "the field `wish` of `Guest`"),
        (check::<Tagged>(), "tests::Tagged` needs names"),
        (check::<Deep<(Tagged,)>>(), "tests::Tagged` needs names"),
        (check::<Deep<(Untagged,)>>(), "tests::Untagged` needs names"),
        (check::<Deep<(Flat,)>>(), "tests::Flat` needs names"),
        (check::<Deep<(serde_json::Value,)>>(), "Value` needs names"),
        (check::<Deep<OneWay>>(), "other fields than it reads"),
    ] {
        let why = found.unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn everyday_types_pass() {
    #[derive(Serialize, Deserialize)]
    struct Everyday {
        #[serde(skip)]
        _cache: u8,
        #[serde(rename = "other", alias = "third")]
        renamed: Result<i128, char>,
        library: (IpAddr, Duration, BTreeSet<[u8; 3]>),
    }
    #[derive(Serialize, Deserialize)]
    struct Endless(Box<Endless>);

    assert_eq!(check::<Deep<Everyday>>(), Ok(()));
    assert_eq!(check::<Endless>(), Ok(()));
    assert_eq!(check::<()>(), Ok(()));
}
