//! The scripts that this gateway knows by their digests, and the commands that name them.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use indexmap::IndexMap;

use super::introspection::unknown_subcommand;
use super::lua;
use super::numbers::integer;
use super::reply::Reply;
use super::resp::word;
use super::work::{Call, Script, Work};

const SCRIPT_BYTES_MAX: usize = 1 << 20;
/// Above either, the oldest scripts are forgotten. Clients then load them again.
const BYTES_MAX: usize = 16 << 20;
const SCRIPTS_MAX: usize = 4096;
/// The words of a first line such as `#!lua flags=no-writes`. Only that flag means something here.
const FLAGS: [&str; 6] = [
    "flags",
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

#[derive(Default)]
pub struct Scripts(Mutex<IndexMap<String, Arc<Script>>>);

impl Scripts {
    /// For SCRIPT, and for EVAL and its siblings.
    pub fn work(&self, name: &str, first: &[u8], rest: &[Vec<u8>]) -> Result<Work, Reply> {
        if name == "script" {
            return self.manage(&word(first), rest).map(Work::fixed);
        }
        let (count, rest) = rest.split_first().ok_or_else(|| Reply::wrong_arity(name))?;
        let count = usize::try_from(integer(count)?)
            .map_err(|_| Reply::error("Number of keys can't be negative"))?;
        let too_many = || Reply::error("Number of keys can't be greater than number of args");
        let (keys, arguments) = rest.split_at_checked(count).ok_or_else(too_many)?;
        let unknown = || Reply::coded("NOSCRIPT", "No matching script. Please use EVAL.");
        let script = match name.starts_with("evalsha") {
            true => self.find(&word(first)).ok_or_else(unknown)?,
            false => self.load(first)?,
        };
        Ok(Work::Script(Call {
            is_read_only: script.is_read_only || name.ends_with("_ro"),
            script,
            keys: keys.to_vec(),
            arguments: arguments.to_vec(),
            seed: RandomState::new().hash_one(()),
        }))
    }

    fn manage(&self, subcommand: &str, arguments: &[Vec<u8>]) -> Result<Reply, Reply> {
        let is_known = |digest: &Vec<u8>| Reply::Integer(self.find(&word(digest)).is_some().into());
        match (subcommand, arguments) {
            ("load", [text]) => Ok(Reply::bulk(&*self.load(text)?.digest)),
            ("exists", [_, ..]) => Ok(Reply::Array(arguments.iter().map(is_known).collect())),
            ("flush", [] | [_]) => {
                self.all().clear();
                Ok(Reply::OK)
            }
            ("kill", []) => Err(Reply::coded(
                "NOTBUSY",
                "No scripts in execution right now.",
            )),
            ("load" | "exists" | "flush" | "kill", _) => {
                Err(Reply::wrong_arity(&format!("script|{subcommand}")))
            }
            _ => Err(unknown_subcommand(subcommand)),
        }
    }

    fn all(&self) -> MutexGuard<'_, IndexMap<String, Arc<Script>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn find(&self, digest: &str) -> Option<Arc<Script>> {
        self.all().get(digest).cloned().or_else(|| built_in(digest))
    }

    fn load(&self, text: &[u8]) -> Result<Arc<Script>, Reply> {
        if text.len() > SCRIPT_BYTES_MAX {
            return Err(Reply::error(format!(
                "a script has at most {SCRIPT_BYTES_MAX} bytes"
            )));
        }
        let (digest, mut all) = (lua::sha1_hex(text), self.all());
        if let Some(known) = all.get(&digest) {
            return Ok(Arc::clone(known));
        }
        let line = text.iter().take_while(|byte| **byte != b'\n').count();
        let (flags, text) = text.split_at(if text.starts_with(b"#!lua") { line } else { 0 });
        lua::check_syntax(text)?;
        let flags = String::from_utf8_lossy(flags);
        let flags = Vec::from_iter(
            flags
                .split([' ', '=', ',', '\r'])
                .skip(1)
                .filter(|flag| !flag.is_empty()),
        );
        if let Some(other) = flags.iter().find(|flag| !FLAGS.contains(flag)) {
            return Err(Reply::error(format!(
                "Unexpected flag in script shebang: {other:.64}"
            )));
        }
        let is_read_only = flags.contains(&"no-writes");
        let script = Arc::new(Script {
            digest: digest.clone(),
            text: text.to_vec(),
            is_read_only,
        });
        all.insert(digest, Arc::clone(&script));
        let mut bytes: usize = all.values().map(|one| one.text.len()).sum();
        while (bytes > BYTES_MAX || all.len() > SCRIPTS_MAX)
            && let Some((_, oldest)) = all.shift_remove_index(0)
        {
            bytes -= oldest.text.len();
        }
        Ok(script)
    }
}

/// Programs for release 0.1.0 may call the scripts of redis-py's `Lock` without loading them.
fn built_in(digest: &str) -> Option<Arc<Script>> {
    let action = match digest {
        "c3f8721cbb97f72bc19e972846bd7aaf91901658" => "redis.call('del', key)",
        "a4e8783852e6b949f9ef3a97212805108459a890" | "f335028e570b0f7f958d558097d9857b8dd9b09b" => {
            "local left = redis.call('pttl', key) if left < 0 then return 0 end
             if ms > 0 then redis.call('pexpire', key, ARGV[3] == '0' and ms + left or ms) end"
        }
        "1cac51482acf5858da00f6d685d68f886cd6b6b2" | "86adac77e1e4eac7090cbbe12386ad98a2b4124c" => {
            "if ms > 0 then redis.call('pexpire', key, ms) end"
        }
        _ => return None,
    };
    let text = format!(
        "local key, ms = KEYS[1], tonumber(ARGV[2]) if redis.call('get', key) ~= ARGV[1] then return 0 end {action} return 1"
    );
    Some(Arc::new(Script {
        digest: digest.to_owned(),
        text: text.into(),
        is_read_only: false,
    }))
}
