-- Builds the environment in which scripts run, and returns the entry points. `native` holds the functions written in Rust.
--
-- Scripts are charged for the instructions that they run here, and can see its line numbers in errors. So a released version's file never changes.
local native = ...

local collectgarbage, error, next, pcall, rawget, select, setmetatable, tonumber, tostring, type, unpack =
  collectgarbage, error, next, pcall, rawget, select, setmetatable, tonumber, tostring, type, unpack
local find, substring, screen, host = string.find, string.sub, native.screen, native.host

-- The state of one run.
local protocol, names, name_count, registered, callbacks

-- The phases of c/sandbox.h.
local RUNNING, LIBRARY_CHANGED, LOADING, SEALING = 202, 203, 204, 205

-- Whatever all scripts share is read-only, so that none can leave anything behind for the next.

local function readonly(fields, metatable)
  collectgarbage("setpause", SEALING)
  local copy = {}
  for name, value in next, fields do copy[name] = value end
  setmetatable(copy, metatable)
  collectgarbage("setpause", RUNNING)
  return copy
end

local hidden_metatable = readonly {}

local strict = {
  __metatable = hidden_metatable,
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. (type(name) == "string" and name or "?") .. "'", 2)
  end,
}

local globals = { assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next, pairs = pairs,
  rawequal = rawequal, rawget = rawget, rawset = rawset, select = select, setmetatable = setmetatable, tonumber = tonumber, type = type,
  unpack = unpack, _VERSION = _VERSION }

-- The read-only copy of `globals`.
local environment

function globals.loadstring(text) return native.loadstring(text, environment) end

function globals.collectgarbage() return 0 end

-- Addresses differ between replicas, so a counter stands for them.

local by_address = { table = true, ["function"] = true, thread = true, userdata = true }

function globals.tostring(value)
  local text, kind = tostring(value), type(value)
  if not by_address[kind] or type(text) ~= "string" or substring(text, 1, #kind + 4) ~= kind .. ": 0x" then return text end
  names = names or {}
  if not names[text] then
    name_count = name_count + 1
    names[text] = kind .. ": 0x" .. name_count
  end
  return names[text]
end

-- Whatever catches errors passes them to `screen`, which raises those again that end the script.

local function screened(ok, ...)
  if ok then return ok, ... end
  return false, screen((...))
end

local function screened_as_text(ok, ...)
  if ok then return ok, ... end
  local failure = screen((...))
  if type(failure) == "table" and type(rawget(failure, "err")) == "string" then return false, rawget(failure, "err") end
  return false, failure
end

function globals.pcall(...) return screened_as_text(pcall(...)) end

local function handled(handler, ok, ...)
  if ok then return ok, ... end
  return false, (select(2, screened(pcall(handler, ...))))
end

function globals.xpcall(body, handler) return handled(handler, screened(pcall(body))) end

local create, resume = coroutine.create, coroutine.resume

local function raised(ok, ...)
  if ok then return ... end
  error(screen((...)), 0)
end

function coroutine.resume(...) return screened(resume(...)) end

function coroutine.wrap(body)
  local thread = create(body)
  return function(...) return raised(resume(thread, ...)) end
end

local rep, long_rep = string.rep, native.rep

function string.rep(text, count)
  -- Lua would count all the way, for the price of one instruction.
  if text == "" then return "" end
  -- Lua's own function builds a long result from ever longer parts, and hashes each.
  if type(text) == "string" and #text * (tonumber(count) or 0) > 4096 then return long_rep(text, count) end
  return rep(text, count)
end

table.foreach, table.setn, string.gfind = nil, nil, nil

for name, portable in next, native.math do math[name] = portable end

-- Redis' own libraries. Rust can hold only a few thousand Lua values at a time. So a variable number of arguments or results follows
-- a nil on the stack if they are few, and comes in a table otherwise.

local STACK_VALUES_MAX = native.stack_values_max

local function passed(...)
  local count = select("#", ...)
  if count > STACK_VALUES_MAX then return { n = count, ... } end
  return nil, ...
end

local function received(list, ...)
  if list then return unpack(list, 1, list.n) end
  return ...
end

local function received_after(offset, ...) return offset, received(...) end

local cmsgpack = {
  pack = function(...) return native.msgpack_pack(passed(...)) end,
  unpack = function(text) return received(select(2, native.msgpack_unpack(text, 0, 0))) end,
  unpack_limit = function(text, limit, offset) return received_after(native.msgpack_unpack(text, limit, offset or 0)) end,
}
function cmsgpack.unpack_one(text, offset) return cmsgpack.unpack_limit(text, 1, offset) end

local struct = {
  pack = function(format, ...) return native.struct_pack(format, passed(...)) end,
  unpack = function(...) return received(native.struct_unpack(...)) end,
  size = native.struct_size,
}

local shared = { LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3, REDIS_VERSION = native.version,
  REDIS_VERSION_NUM = native.version_number }

-- Every replica would write the line, and again when it replays its log, so it is dropped.
function shared.log(level, ...)
  if select("#", ...) == 0 then error("redis.log() requires two arguments or more.", 0) end
  if type(level) ~= "number" or level < 0 or level > 3 then error("Invalid debug level.", 0) end
end

local redis = { REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3 }
local loader = {}
for name, value in next, shared do redis[name], loader[name] = value, value end

function redis.call(...)
  local reply, is_error
  -- Scripts call nothing more often, so the usual case goes without the call of `passed`.
  if select("#", ...) <= STACK_VALUES_MAX then
    reply, is_error = host(protocol, nil, ...)
  else
    reply, is_error = host(protocol, passed(...))
  end
  if is_error then error(reply) end
  return reply
end

function redis.pcall(...) return (host(protocol, passed(...))) end

function redis.acl_check_cmd(...) return (host(nil, passed(...))) end

function redis.setresp(version)
  if version ~= 2 and version ~= 3 then error("RESP version must be 2 or 3.", 0) end
  protocol = version
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then error("wrong number of arguments", 0) end
  return native.sha1hex(...)
end

local wrong_arguments = "ERR wrong number or type of arguments"

function redis.status_reply(text)
  return type(text) == "string" and { ok = text } or { err = wrong_arguments }
end

function redis.error_reply(text)
  if type(text) ~= "string" then return { err = wrong_arguments } end
  if substring(text, 1, 1) == "-" then text = substring(text, 2) end
  return { err = text == "" and "ERR" or find(text, " ", 1, true) and text or "ERR " .. text }
end

function redis.replicate_commands() return true end

function redis.set_repl(flags)
  if flags ~= redis.REPL_ALL then error("Invalid replication flags: every write is replicated, so only REPL_ALL is supported.", 0) end
end

function redis.breakpoint() return false end

function redis.debug() end

for name, library in next, { bit = native.bit, cjson = native.cjson, cmsgpack = cmsgpack, coroutine = coroutine, math = math,
  os = { clock = native.clock }, redis = redis, string = string, struct = struct, table = table } do
  globals[name] = readonly(library)
end
globals.server = globals.redis

local string_metatable = getmetatable("")
string_metatable.__index, string_metatable.__metatable = globals.string, hidden_metatable

-- KEYS and ARGV come and go. In `environment` they would make its order depend on earlier scripts.
local inputs = setmetatable({}, strict)
environment = readonly(globals, { __index = inputs, __metatable = hidden_metatable })
collectgarbage("setpause", SEALING)
environment._G = environment
collectgarbage("setpause", RUNNING)

-- Function libraries.

local argument_types = { function_name = "string", callback = "function", description = "string", flags = "table" }

local function named_arguments(given)
  if type(given) ~= "table" then
    error("calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).", 0)
  end
  for name, value in next, given do
    if not argument_types[name] then error("unknown argument given to redis.register_function", 0) end
    if name == "flags" and type(value) ~= "table" then
      error("flags argument to redis.register_function must be a table representing function flags", 0)
    elseif type(value) ~= argument_types[name] then
      error(name .. " argument given to redis.register_function must be a " .. argument_types[name], 0)
    end
  end
  if not given.function_name then error("redis.register_function must get a function name argument", 0) end
  if not given.callback then error("redis.register_function must get a callback argument", 0) end
  return given.function_name, given.callback, given.description, given.flags
end

function loader.register_function(...)
  if not registered then error("redis.register_function can only be called on FUNCTION LOAD command", 0) end
  local count, name, callback, description, flags = select("#", ...), ...
  if count < 1 or count > 2 then error("wrong number of arguments to redis.register_function", 0) end
  if count == 1 then name, callback, description, flags = named_arguments(name) else description, flags = nil, nil end
  if type(name) ~= "string" then error("first argument to redis.register_function must be a string", 0) end
  if type(callback) ~= "function" then error("second argument to redis.register_function must be a function", 0) end
  registered[#registered + 1] = { name = name, description = description, flags = flags }
  callbacks[name] = callback
end

local loader_api = readonly(loader, strict)
local loader_globals = setmetatable({ redis = loader_api, server = loader_api }, strict)

-- A library's top level sees `loader_globals`, and its functions see what scripts see.
local library_metatable = { __index = environment, __metatable = hidden_metatable }

-- Each entry point returns whether it succeeded, and then its result or error.
local entry_points = { environment = environment, library_environment = readonly({}, library_metatable) }

-- Its results are the descriptions of the library's functions, and their callbacks by name.
function entry_points.register(chunk)
  local descriptions, by_name = {}, {}
  registered, callbacks, library_metatable.__index = descriptions, by_name, loader_globals
  collectgarbage("setpause", LOADING)
  local ok, failure = pcall(chunk)
  collectgarbage("setpause", RUNNING)
  registered, callbacks, library_metatable.__index = nil, nil, environment
  if not ok then return false, screen(failure) end
  return true, descriptions, by_name
end

-- It also returns the protocol that the script has chosen.
function entry_points.evaluate(chunk, keys, arguments)
  protocol, names, name_count, inputs.KEYS, inputs.ARGV = 2, nil, 0, keys, arguments
  local ok, value = pcall(chunk)
  if not ok then value = screen(value) end
  return ok, value, protocol
end

-- It also returns the protocol, and whether the function has changed anything that its library's top level created.
function entry_points.call(callback, keys, arguments)
  protocol, names, name_count, inputs.KEYS, inputs.ARGV = 2, nil, 0, nil, nil
  local ok, value = pcall(callback, keys, arguments)
  local has_changed_library = collectgarbage("setpause", RUNNING) == LIBRARY_CHANGED
  if not ok then value = screen(value) end
  return ok, value, protocol, has_changed_library
end

return entry_points
