-- Builds the read-only world of all scripts, and returns the function that runs one.
local host, libraries = ...

local protected = {}
local function refuse() error("Attempt to modify a readonly table", 2) end
local function read_only(content)
  local view = setmetatable({}, { __index = content, __newindex = refuse, __metatable = false })
  protected[view] = true
  return view
end

-- No script can catch the end of its steps.
local function caught(ok, ...)
  if ok then return true, ... end
  host.check()
  local why = ...
  if type(why) == "userdata" then
    why = host.message(why)
  elseif type(why) == "table" and type(rawget(why, "err")) == "string" then
    why = rawget(why, "err")
  end
  return false, why
end

-- The count of steps does not see the matcher, which may take exponential time.
local find, match, gmatch, gsub, rep = string.find, string.match, string.gmatch, string.gsub, string.rep
function string.find(text, pattern, start, is_plain)
  host.afford(text, pattern, start, is_plain and "plain" or "find")
  return find(text, pattern, start, is_plain)
end
function string.match(text, pattern, start)
  host.afford(text, pattern, start, "first")
  return match(text, pattern, start)
end
function string.gmatch(text, pattern)
  host.afford(text, pattern, 1, "each")
  return gmatch(text, pattern)
end
function string.gsub(text, pattern, ...)
  host.afford(text, pattern, 1, "all")
  return gsub(text, pattern, ...)
end
function string.rep(text, count) return rep(text, text == "" and 0 or count) end
string.gfind, string.dump = string.gmatch, nil
getmetatable("").__metatable = false

function math.randomseed(seed) host.random(assert(tonumber(seed), "the seed is no number")) end
function math.random(low, high)
  if not low then return host.random() end
  if not high then low, high = 1, low end
  low, high = math.floor(low), math.floor(high)
  if low > high then error("bad argument to 'random' (interval is empty)", 2) end
  return math.floor(host.random() * (high - low + 1)) + low
end

local resume = coroutine.resume
function coroutine.resume(...) return caught(resume(...)) end

local redis = {
  pcall = host.call, sha1hex = host.sha1hex, setresp = host.setresp,
  REDIS_VERSION = host.version, REDIS_VERSION_NUM = 0x070000,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
}
function redis.call(...)
  local reply = host.call(...)
  if type(reply) == "table" and reply.err then error(reply) end
  return reply
end
function redis.error_reply(text)
  text = gsub(text, "^%-", "")
  return { err = find(text, " ", 1, true) and text or "ERR " .. text }
end
function redis.status_reply(text) return { ok = text } end
function redis.replicate_commands() return true end
function redis.acl_check_cmd() return true end
function redis.set_repl() end
function redis.log() end

local globals = {}
local environment = read_only(globals)
for name in gmatch([[_VERSION assert error gcinfo getmetatable ipairs next pairs rawequal rawget select
                     setmetatable tonumber tostring type unpack]], "%S+") do
  globals[name] = _G[name]
end
for name in gmatch("coroutine math string table", "%S+") do libraries[name] = _G[name] end
libraries.redis = redis
for name, library in pairs(libraries) do globals[name] = read_only(library) end
globals._G = environment

function globals.pcall(...) return caught(pcall(...)) end
-- Lua would run the handler without counting its steps.
function globals.xpcall(work, handler)
  local function handled(ok, ...)
    if ok then return true, ... end
    return false, (select(2, caught(pcall(handler, ...))))
  end
  return handled(caught(pcall(work)))
end
function globals.rawset(target, ...)
  if protected[target] then refuse() end
  return rawset(target, ...)
end
function globals.collectgarbage(what)
  if what == "count" then return collectgarbage(what) end
  return collectgarbage("step") and 0 or 0
end
function globals.loadstring(text, name)
  if string.byte(text) == 27 then return nil, "attempt to load a binary chunk" end
  local loaded, why = loadstring(text, name)
  return loaded and setfenv(loaded, environment), why
end
function globals.load(reader, name)
  local pieces = {}
  for piece in reader do
    if piece == "" then break end
    pieces[#pieces + 1] = piece
  end
  return globals.loadstring(table.concat(pieces), name)
end
setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

return function(script, keys, arguments)
  globals.KEYS, globals.ARGV = keys, arguments
  local ok, result = pcall(setfenv(script, environment))
  globals.KEYS, globals.ARGV = nil, nil
  return ok, result
end
