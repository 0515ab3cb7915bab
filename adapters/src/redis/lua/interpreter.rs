//! One state of Lua for all scripts, with bounds on their steps, time and memory.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use mlua::chunk::ChunkMode;
use mlua::{
    Error, Function, HookTriggers, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value,
    VmState,
};

use super::{bit, cjson, cmsgpack, convert, deadline, packing, patterns};
use crate::redis::evaluate;
use crate::redis::introspection::{self, Kind, REDIS_VERSION};
use crate::redis::reply::{Reply, Version};
use crate::redis::resp::word;
use crate::redis::view::{View, too_large};
use crate::redis::work::{Call, Work};

const STEPS_MAX: u64 = 100_000_000;
/// One step may copy or sort megabytes, so time has a bound, too.
const TIME_MAX: Duration = Duration::from_secs(5);
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// So few that even steps on the longest strings pass the deadline by little.
const CHECK_EVERY_STEPS: u32 = 25;
/// A run that has missed a key goes on only to find further ones.
const STEPS_AFTER_MISS: u64 = 1_000_000;

pub struct Interpreter {
    lua: Lua,
    runner: Function,
    run: Rc<RefCell<Run>>,
}

/// The script that runs at present.
struct Run {
    view: View,
    is_read_only: bool,
    version: Version,
    steps_left: u64,
    /// The state of `rand48`, which Redis gives its scripts.
    random: u64,
    /// The bound that it has exceeded.
    exceeded: Option<Reply>,
}

impl Run {
    fn new(view: View, is_read_only: bool) -> Run {
        Run {
            view,
            is_read_only,
            version: Version::Resp2,
            steps_left: STEPS_MAX,
            random: 0,
            exceeded: None,
        }
    }

    /// Fails for good once a bound is exceeded.
    fn spend(&mut self, steps: u64) -> mlua::Result<()> {
        self.steps_left = self.steps_left.saturating_sub(steps);
        if self.view.is_too_large() {
            self.exceeded = Some(too_large());
        } else if self.steps_left == 0 || deadline::check().is_err() {
            let why = format!(
                "the script needs more than {STEPS_MAX} steps or {TIME_MAX:?}; it has changed nothing"
            );
            self.exceeded = Some(Reply::error(why));
        }
        self.exceeded
            .as_ref()
            .map_or(Ok(()), |_| Err(Error::runtime("the script was stopped")))
    }

    fn call(&mut self, arguments: &MultiValue) -> Result<Reply, Reply> {
        let command = convert::command(arguments)?;
        let name = &*word(&command[0]);
        match introspection::check(name, &command)? {
            Kind::Outside => {
                return Err(Reply::error(
                    "This Redis command is not allowed from script",
                ));
            }
            Kind::Writes if self.is_read_only => {
                return Err(Reply::error(
                    "Write commands are not allowed from read-only scripts.",
                ));
            }
            Kind::Reads | Kind::Writes => {}
        }
        let reply = evaluate::command(
            &Work::new(name, &command[1..], self.view.rules),
            &mut self.view,
        );
        if !self.view.is_complete() {
            self.steps_left = self.steps_left.min(STEPS_AFTER_MISS);
        }
        Ok(reply)
    }
}

impl Interpreter {
    pub fn new() -> mlua::Result<Interpreter> {
        let lua = Lua::new_with(
            StdLib::TABLE | StdLib::STRING | StdLib::MATH,
            LuaOptions::default(),
        )?;
        let run = Rc::new(RefCell::new(Run::new(View::default(), true)));
        let libraries = [
            ("bit", bit::library(&lua)?),
            ("cjson", cjson::library(&lua)?),
            ("cmsgpack", cmsgpack::library(&lua)?),
            ("struct", packing::library(&lua)?),
        ];
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name("@gateway");
        let runner = sandbox.call((host(&lua, &run)?, lua.create_table_from(libraries)?))?;
        let counted = Rc::clone(&run);
        lua.set_global_hook(
            HookTriggers::new().every_nth_instruction(CHECK_EVERY_STEPS),
            move |_, _| {
                counted
                    .borrow_mut()
                    .spend(CHECK_EVERY_STEPS.into())
                    .map(|()| VmState::Continue)
            },
        )?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        Ok(Interpreter { lua, runner, run })
    }

    /// The reply of a script, which may be an error. Fails if the script exceeds a bound.
    pub fn run(&self, call: &Call, view: &mut View) -> Result<Reply, Reply> {
        self.run
            .replace(Run::new(std::mem::take(view), call.is_read_only));
        self.run.borrow_mut().random = call.seed;
        deadline::begin(TIME_MAX);
        let reply = self.evaluate(call);
        if reply.is_err() {
            // A library may have met the deadline.
            let _ = self.run.borrow_mut().spend(0);
        }
        let run = self.run.replace(Run::new(View::default(), true));
        *view = run.view;
        if self.lua.used_memory() > MEMORY_BYTES_MAX / 8 {
            // Scripts have no finalizers that could fail.
            let _ = self.lua.gc_collect();
        }
        match (run.exceeded, reply) {
            (Some(exceeded), _) => Err(exceeded),
            (None, Ok(reply)) => Ok(reply),
            (None, Err(why)) if message(&why).contains("not enough memory") => Err(Reply::coded(
                "OOM",
                format!(
                    "the script needs more than {} MiB; it has changed nothing",
                    MEMORY_BYTES_MAX >> 20
                ),
            )),
            (None, Err(why)) => Ok(Reply::error(format!(
                "{} script: {}",
                message(&why),
                call.script.digest
            ))),
        }
    }

    fn evaluate(&self, call: &Call) -> mlua::Result<Reply> {
        let strings = |all: &[Vec<u8>]| {
            self.lua
                .create_sequence_from(all.iter().map(LuaString::wrap))
        };
        let script = compile(&self.lua, &call.script.text)?;
        match self
            .runner
            .call((script, strings(&call.keys)?, strings(&call.arguments)?))?
        {
            (true, result) => convert::reply(&result),
            (false, Value::Error(why)) => Err(*why),
            (false, Value::String(why)) => Err(Error::runtime(why.to_string_lossy())),
            (false, other) => match convert::reply(&other)? {
                Reply::Error(why) => Ok(Reply::Error(format!(
                    "{why} script: {}",
                    call.script.digest
                ))),
                _ => Err(Error::runtime(format!(
                    "the script raised a {}",
                    other.type_name()
                ))),
            },
        }
    }
}

/// What `sandbox.lua` needs of Rust.
fn host(lua: &Lua, run: &Rc<RefCell<Run>>) -> mlua::Result<Table> {
    let [calling, checked, matching, switched, drawn] = [(); 5].map(|()| Rc::clone(run));
    let random = lua.create_function(move |_, seed: Option<f64>| {
        let state = &mut drawn.borrow_mut().random;
        let next = match seed {
            Some(seed) => convert::whole(seed).cast_unsigned() << 16 | 0x330e,
            None => state.wrapping_mul(0x5_deec_e66d).wrapping_add(0xb),
        };
        *state = next % (1 << 48);
        Ok(((*state >> 17) % 0x7fff_ffff) as f64 / f64::from(0x7fff_ffff))
    })?;
    let call = lua.create_function(move |lua, arguments: MultiValue| {
        let mut run = calling.borrow_mut();
        let (Ok(reply) | Err(reply), version) = (run.call(&arguments), run.version);
        run.spend(1)?;
        drop(run);
        convert::value(lua, reply, version)
    })?;
    let afford = lua.create_function(
        move |_, (text, pattern, start, how): (LuaString, LuaString, Option<f64>, LuaString)| {
            let mut run = matching.borrow_mut();
            let start = start.map_or(1, convert::whole);
            let steps = patterns::cost(
                &text.as_bytes(),
                &pattern.as_bytes(),
                start,
                &how.as_bytes(),
                run.steps_left,
            );
            run.spend(steps)
        },
    )?;
    let setresp = lua.create_function(move |_, version: u8| {
        switched.borrow_mut().version = match version {
            2 => Version::Resp2,
            3 => Version::Resp3,
            _ => return Err(Error::runtime("RESP version must be 2 or 3.")),
        };
        Ok(())
    })?;
    let host = lua.create_table_from([
        ("call", call),
        ("afford", afford),
        ("random", random),
        ("setresp", setresp),
        (
            "spend",
            lua.create_function(move |_, steps: f64| {
                checked
                    .borrow_mut()
                    .spend(convert::whole(steps).unsigned_abs())
            })?,
        ),
        (
            "message",
            lua.create_function(|_, why: Error| Ok(message(&why)))?,
        ),
        (
            "sha1hex",
            lua.create_function(|_, text: LuaString| Ok(sha1_hex(&text.as_bytes())))?,
        ),
    ])?;
    host.set("version", REDIS_VERSION)?;
    host.set("all_steps", STEPS_MAX)?;
    Ok(host)
}

fn compile(lua: &Lua, text: &[u8]) -> mlua::Result<Function> {
    lua.load(text)
        .set_name("@user_script")
        .set_mode(ChunkMode::Text)
        .into_function()
}

pub fn check_syntax(text: &[u8]) -> Result<(), Reply> {
    let compiled = Lua::new_with(StdLib::NONE, LuaOptions::default()).and_then(|lua| {
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        compile(&lua, text).map(drop)
    });
    compiled.map_err(|why| {
        Reply::error(format!(
            "Error compiling script (new function): {}",
            message(&why)
        ))
    })
}

pub fn sha1_hex(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes))
}

/// Without a trace of the stack, and short.
fn message(error: &Error) -> String {
    let text = match error {
        Error::CallbackError { cause, .. } => return message(cause),
        Error::SyntaxError { message: text, .. }
        | Error::RuntimeError(text)
        | Error::MemoryError(text) => text,
        other => &other.to_string(),
    };
    text.chars().take(4096).collect()
}
