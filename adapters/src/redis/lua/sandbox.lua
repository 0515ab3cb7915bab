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
  host.spend(1)
  local why = ...
  if type(why) == "userdata" then
    why = host.message(why)
  elseif type(why) == "table" and type(rawget(why, "err")) == "string" then
    why = rawget(why, "err")
  end
  return false, why
end

-- A loop of the library that calls a function of the library would take no steps.
local function counted(called)
  if type(called) ~= "function" then return called end
  return function(...) return called(...) end
end

local sort, foreach, foreachi, insert, remove = table.sort, table.foreach, table.foreachi, table.insert, table.remove
local function less(one, other) return one < other end
function table.sort(list, is_less) return sort(list, is_less == nil and less or counted(is_less)) end
function table.foreach(all, each) return foreach(all, counted(each)) end
function table.foreachi(list, each) return foreachi(list, counted(each)) end

-- A list with holes, or a place far outside it, makes one call move more items than memory could hold.
local function afford_moves(list, place)
  if type(list) ~= "table" or not tonumber(place) then return end
  -- The library takes the lowest 32 bits of the place.
  local moves = #list - ((place + 2 ^ 31) % 2 ^ 32 - 2 ^ 31)
  if not (moves < 2 ^ 23) then host.spend(host.all_steps) end
end
function table.insert(list, ...)
  if select("#", ...) > 1 then afford_moves(list, ...) end
  return insert(list, ...)
end
function table.remove(list, ...)
  afford_moves(list, ...)
  return remove(list, ...)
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
function string.gsub(text, pattern, with, ...)
  host.afford(text, pattern, 1, "all")
  if type(with) == "string" and #with > 100 then
    -- Each match copies the captures that the replacement names. Empty ones use up no memory.
    local _, captures = gsub(with, "%%%d", "")
    if captures > 16 then host.spend(captures * select(2, gsub(text, pattern, "", ...))) end
  end
  return gsub(text, pattern, counted(with), ...)
end
function string.rep(text, count) return rep(text, text == "" and 0 or count) end
string.gfind, string.dump = string.gmatch, nil
getmetatable("").__metatable = false

function math.randomseed(seed) host.random(assert(tonumber(seed), "the seed is not a number")) end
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
