-- Builds the environment in which scripts run, and returns the entry points. `native` holds the functions written in Rust.
local native = ...

local error, getmetatable, next, pcall, rawget, rawset, select, setmetatable, tostring, type, unpack =
  error, getmetatable, next, pcall, rawget, rawset, select, setmetatable, tostring, type, unpack
local charge = native.charge

-- The state of one run.
local host, protocol, names, name_count, gsub_depth, registered

-- Read-only tables: empty proxies, so that no script can leave anything behind for the next.

local contents = {}

local function refuse_write() error("Attempt to modify a readonly table", 2) end

local hidden_metatable = setmetatable({}, { __newindex = refuse_write, __metatable = false })
contents[hidden_metatable] = {}

local function readonly(fields)
  local metatable = { __index = fields, __newindex = refuse_write, __metatable = hidden_metatable }
  local proxy = setmetatable({}, metatable)
  contents[proxy] = fields
  return proxy, metatable
end

local function strict(fields)
  return setmetatable(fields, {
    __index = function(_, name)
      error("Script attempted to access nonexistent global variable '" .. (type(name) == "string" and name or "?") .. "'", 2)
    end,
  })
end

local function guarded(write)
  return function(target, ...)
    if contents[target] then error("Attempt to modify a readonly table", 2) end
    return write(target, ...)
  end
end

local globals = { assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, rawequal = rawequal, select = select,
  tonumber = tonumber, type = type, _VERSION = _VERSION, setmetatable = guarded(setmetatable) }
-- KEYS and ARGV come and go. In `globals` they would make its order depend on earlier scripts.
local inputs = strict {}
local environment, environment_metatable = readonly(setmetatable(globals, { __index = inputs }))
globals._G = environment

function globals.rawget(target, key) return rawget(contents[target] or target, key) end

function globals.loadstring(text) return native.loadstring(text, environment) end

function globals.collectgarbage() return 0 end

-- Addresses differ between replicas. They would show in tostring, and in the layout of a table with keys that are hashed by address.

local by_address = { table = true, ["function"] = true, thread = true, userdata = true }
local substring = string.sub

function globals.tostring(value)
  local text, kind = tostring(value), type(value)
  if not by_address[kind] or type(text) ~= "string" or substring(text, 1, #kind + 4) ~= kind .. ": 0x" then return text end
  names = names or {}
  if not names[value] then
    name_count = name_count + 1
    names[value] = kind .. ": 0x" .. name_count
  end
  return names[value]
end

local null = native.cjson.null

-- Every assignment to a computed key passes it through this function: see keys.rs.
local function checked_key(key)
  if by_address[type(key)] and key ~= null then error("a " .. type(key) .. " cannot be a table key in a replicated script", 2) end
  return key
end
string.checked_key = checked_key

globals.rawset = guarded(function(target, key, ...) return rawset(target, checked_key(key), ...) end)

function globals.next(target, key) return next(contents[target] or target, checked_key(key)) end

function globals.pairs(target)
  if type(target) ~= "table" then error("bad argument #1 to 'pairs' (table expected, got " .. type(target) .. ")", 2) end
  return contents[target] and globals.next or next, target, nil
end

-- Whatever catches errors passes them to `screen`, which raises those again that end the script.

local function screened(ok, ...)
  if ok then return ok, ... end
  return false, native.screen((...))
end

local function error_as_text(ok, ...)
  if not ok and type((...)) == "table" and type(rawget(..., "err")) == "string" then return false, rawget(..., "err") end
  return ok, ...
end

function globals.pcall(...) return error_as_text(screened(pcall(...))) end

local function handled(handler, ok, ...)
  if ok then return ok, ... end
  return false, (select(2, screened(pcall(handler, ...))))
end

function globals.xpcall(body, handler) return handled(handler, screened(pcall(body))) end

local create, resume = coroutine.create, coroutine.resume

local function raised(ok, ...)
  if ok then return ... end
  error(..., 0)
end

function coroutine.resume(...) return screened(resume(...)) end

function coroutine.wrap(body)
  local thread = create(body)
  return function(...) return raised(screened(resume(thread, ...))) end
end

-- Library functions that could otherwise run long for a single instruction, or overflow.

function globals.unpack(list, first, last)
  local from, to = first or 1, last or (type(list) == "table" and #list or 0)
  if to - from <= -1 then return end
  if to - from >= 8000 or not (from + 2^31 >= 0 and to - 2^31 < -1) then error("too many results to unpack", 2) end
  -- The arguments count towards Lua's limit on results.
  if first == nil and last == nil then return unpack(list) end
  return unpack(list, first, last)
end

local insert, sort, rep = table.insert, table.sort, string.rep

table.insert = guarded(function(list, ...)
  if select("#", ...) > 1 then
    local position = tonumber((...)) or 0
    if not (position > -2^30 and position < 2^30) then error("bad argument #2 to 'insert' (position out of bounds)", 2) end
    if position < #list - 64 then charge((#list - position) / 4) end
  end
  return insert(list, ...)
end)

function table.sort(list, ...)
  charge(#list * 16)
  return sort(list, ...)
end

function string.rep(text, count)
  if text == "" then return "" end
  return rep(text, count)
end

table.foreach, table.setn, string.gfind = nil, nil, nil

local function spread(list) return unpack(list, 1, list.n) end

function string.find(...) return spread(native.find(...)) end

function string.match(...) return spread(native.match(...)) end

function string.gmatch(text, pattern)
  local position = 0
  return function()
    local captures
    position, captures = native.match_next(text, pattern, position)
    return spread(captures)
  end
end

-- An error in a callback is carried around the Rust code, which would turn it into text with addresses in it.
function string.gsub(text, pattern, replacement, limit)
  local kind = type(replacement)
  if kind ~= "function" and kind ~= "table" then return native.gsub(text, pattern, replacement, limit) end
  if gsub_depth == 8 then error("gsub is nested too deeply", 2) end
  local callback = kind == "function" and replacement or function(key) return replacement[key] end
  local ok, value = true, nil
  local function protected_callback(...)
    if not ok then return nil end
    gsub_depth = gsub_depth + 1
    ok, value = screened(pcall(callback, ...))
    gsub_depth = gsub_depth - 1
    return ok and value
  end
  local result, count = native.gsub(text, pattern, protected_callback, limit)
  if not ok then error(value, 0) end
  return result, count
end

getmetatable("").__metatable = hidden_metatable

for name, portable in next, native.math do math[name] = portable end

-- Redis' own libraries. Functions in Rust take and return their variable arguments in a table.

local function gather(...) return { n = select("#", ...), ... } end

local bit = native.bit
for _, name in ipairs { "band", "bor", "bxor" } do
  local binary, tobit = bit[name], bit.tobit
  bit[name] = function(first, ...)
    local result, rest = tobit(first), { ... }
    for index = 1, select("#", ...) do result = binary(result, rest[index]) end
    return result
  end
end

local cmsgpack = {
  pack = function(...) return native.msgpack_pack(gather(...)) end,
  unpack = function(text) return spread((native.msgpack_unpack(text, 0, 0))) end,
  unpack_limit = function(text, limit, offset)
    local values, next_offset = native.msgpack_unpack(text, limit, offset or 0)
    return next_offset, spread(values)
  end,
}
function cmsgpack.unpack_one(text, offset) return cmsgpack.unpack_limit(text, 1, offset) end

local struct = {
  pack = function(format, ...) return native.struct_pack(format, gather(...)) end,
  unpack = function(...) return spread(native.struct_unpack(...)) end,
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
  local reply, is_error = host(gather(...), protocol)
  if is_error then error(reply) end
  return reply
end

function redis.pcall(...) return (host(gather(...), protocol)) end

function redis.acl_check_cmd(...) return (host(gather(...), nil)) end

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
  return { err = text == "" and "ERR" or string.find(text, " ", 1, true) and text or "ERR " .. text }
end

function redis.replicate_commands() return true end

function redis.set_repl(flags)
  if flags ~= redis.REPL_ALL then error("Invalid replication flags: every write is replicated, so only REPL_ALL is supported.", 0) end
end

function redis.breakpoint() return false end

function redis.debug() end

for name, library in next, { bit = bit, cjson = native.cjson, cmsgpack = cmsgpack, coroutine = coroutine, math = math, redis = redis,
  string = string, struct = struct, table = table } do
  globals[name] = readonly(library)
end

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
  registered[#registered + 1] = { name = name, callback = callback, description = description, flags = flags }
end

local loader_globals = strict { redis = (readonly(strict(loader))) }

local function expose(fields)
  environment_metatable.__index, contents[environment] = fields, fields
end

local function reset(new_host, keys, arguments)
  host, protocol, names, name_count, gsub_depth, registered = new_host, 2, nil, 0, 0, nil
  inputs.KEYS, inputs.ARGV = keys, arguments
  expose(globals)
end

local function register(chunk)
  reset()
  local functions = {}
  registered = functions
  expose(loader_globals)
  chunk()
  return functions
end

local function evaluate(chunk, new_host, keys, arguments)
  reset(new_host, keys, arguments)
  return (chunk())
end

-- The library's top level runs again for every call, so that its local variables carry nothing from one call to the next.
local function call_function(chunk, new_host, keys, arguments, name)
  for _, entry in ipairs(register(chunk)) do
    if entry.name == name then
      reset(new_host)
      return (entry.callback(keys, arguments))
    end
  end
end

local function protected(body)
  return function(...) return screened(pcall(body, ...)) end
end

