//! The events of a web shop as JSON. Keys and categories repeat; ids, times and amounts do not.

use super::Random;

const TYPES: &[&str] = &[
    "product_viewed",
    "cart_updated",
    "checkout_started",
    "order_placed",
    "payment_captured",
    "order_shipped",
];
const SERVICES: &[&str] = &["storefront-web", "storefront-mobile", "checkout-api"];
const REGIONS: &[&str] = &["eu-central-1", "us-east-1", "us-west-2", "ap-south-1"];
const COUNTRIES: &[&str] = &["US", "DE", "GB", "FR", "IN", "BR", "JP", "CA"];
const AGENTS: &[&str] = &[
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64)",
    "Mozilla/5.0 (iPhone; CPU iPhone OS 18_5)",
    "Mozilla/5.0 (Linux; Android 15; Pixel 9)",
    "Mozilla/5.0 (Macintosh; Intel Mac OS X)",
];
const CURRENCIES: &[&str] = &["USD", "EUR", "GBP"];
const WORDS: &[&str] = &[
    "please",
    "deliver",
    "the",
    "parcel",
    "to",
    "front",
    "door",
    "before",
    "noon",
    "gift",
    "call",
    "neighbour",
    "office",
    "weekend",
    "fragile",
    "thanks",
];

const ITEMS: &str = r#""items":[]"#;
const NOTE: &str = r#""note":"""#;

pub(super) struct Events {
    random: Random,
    time_ms: u64,
}

impl Events {
    pub fn new(random: Random) -> Events {
        Events {
            random,
            time_ms: 1_800_000_000_000,
        }
    }

    /// Writes one object of exactly this length. A short one has fewer fields, and a long one more
    /// items. Below two bytes, it writes spaces.
    pub fn fill(&mut self, event: &mut [u8]) {
        event.fill(b' ');
        let Some(room) = event.len().checked_sub("{}".len()) else {
            return;
        };
        let mut fields = List::with_room(room);
        for field in self.fields() {
            fields.add(&field);
        }
        if let Some(room) = fields.room_left().checked_sub(ITEMS.len()) {
            let mut items = List::with_room(room);
            while items.add(&self.item()) {}
            fields.add(&format!(r#""items":[{}]"#, items.text));
        }
        if let Some(room) = fields.room_left().checked_sub(NOTE.len()) {
            fields.add(&format!(r#""note":"{}""#, self.words(room)));
        }
        let object = format!("{{{}}}", fields.text);
        event[..object.len()].copy_from_slice(object.as_bytes());
    }

    fn fields(&mut self) -> [String; 13] {
        let random = &mut self.random;
        self.time_ms += random.below(20);
        let address = random.word().to_le_bytes();
        let trace = [random.word(), random.word()];
        [
            format!(r#""event_id":"{}""#, uuid(random)),
            format!(r#""event_type":"{}""#, random.pick(TYPES)),
            format!(r#""timestamp_ms":{}"#, self.time_ms),
            format!(r#""user_id":{}"#, random.below(5_000_000)),
            format!(r#""session_id":"{:016x}""#, random.word()),
            format!(r#""trace_id":"{:016x}{:016x}""#, trace[0], trace[1]),
            format!(r#""span_id":"{:016x}""#, random.word()),
            format!(r#""schema_version":3,"source":"{}""#, random.pick(SERVICES)),
            format!(r#""region":"{}""#, random.pick(REGIONS)),
            format!(r#""ip":"10.{}.{}.{}""#, address[0], address[1], address[2]),
            format!(r#""country":"{}""#, random.pick(COUNTRIES)),
            format!(r#""user_agent":"{}""#, random.pick(AGENTS)),
            format!(r#""currency":"{}""#, random.pick(CURRENCIES)),
        ]
    }

    fn item(&mut self) -> String {
        let [sku, quantity, price] = [100_000, 3, 200].map(|bound| self.random.below(bound) + 1);
        format!(r#"{{"sku":"SKU-{sku:06}","quantity":{quantity},"unit_price":{price}.99}}"#)
    }

    fn words(&mut self, length: usize) -> String {
        let mut text = String::new();
        while text.len() < length {
            text.extend([self.random.pick(WORDS), " "]);
        }
        text.truncate(length);
        text
    }
}

fn uuid(random: &mut Random) -> String {
    let [a, b, c, d, e] = [32, 16, 12, 12, 48].map(|bits| random.below(1 << bits));
    format!("{a:08x}-{b:04x}-4{c:03x}-a{d:03x}-{e:012x}")
}

/// Elements with commas between them, of a bounded length.
struct List {
    text: String,
    room: usize,
}

impl List {
    fn with_room(room: usize) -> List {
        List {
            text: String::with_capacity(room),
            room,
        }
    }

    fn separator(&self) -> &'static str {
        if self.text.is_empty() { "" } else { "," }
    }

    /// The longest element that still fits.
    fn room_left(&self) -> usize {
        (self.room - self.text.len()).saturating_sub(self.separator().len())
    }

    /// Returns false, and adds nothing, if the element does not fit.
    fn add(&mut self, element: &str) -> bool {
        let fits = element.len() <= self.room_left();
        if fits {
            self.text.extend([self.separator(), element]);
        }
        fits
    }
}
