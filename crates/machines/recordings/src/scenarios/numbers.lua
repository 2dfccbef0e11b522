-- Evaluates random expressions in which CPUs and C libraries could differ. Stores their exact results in KEYS[1], and returns them.
-- ARGV[1] is the seed. `^` is used only if ARGV[2] is "true", since it is portable only from cluster version 5 on.
-- The script must stay within the budget of a script in the log: beyond that, only one replica would run it.
local random, has_powers = math.random, ARGV[2] == "true"
math.randomseed(ARGV[1])

local function pick(list) return list[random(#list)] end

local edges = {
  "0", "tonumber'-0'", "1", "-1", "2", "3", "10", "0.1", "0.5", "-2.5", "255", "1103515245", "2147483647", "2147483648", "-2147483649",
  "4294967298", "9007199254740992", "9223372036854775808", "-1e19", "1e19", "2e19", "1e308", "5e-324", "1/0", "-1/0", "0/0", "-(0/0)",
  "'0x1.8p3'", "' 12 '", "'-nan'", "'NaN(0x12)'", "'infinity'", "'0b11'",
  [[struct.unpack('>d', '\127\240signal')]], [[struct.unpack('>d', '\255\240signal')]], [[struct.unpack('>f', '\255\129ab')]],
}

local unary = {
  "abs", "acos", "asin", "atan", "ceil", "cos", "cosh", "deg", "exp", "floor", "frexp", "log", "log10", "modf", "rad", "sin", "sinh",
  "sqrt", "tan", "tanh",
}

-- Each @ stands for a number.
local operations = {
  "@+@", "@-@", "@*@", "@/@", "@%@", "@*@+@", "-@", "math.atan2(@,@)", "math.fmod(@,@)", "math.ldexp(@,@)", "math.max(@,@)",
  "math.min(@,@)", "math.pow(@,@)", "math.random(@,@)", "bit.bxor(@,@)", "bit.arshift(@,@)", has_powers and "@^@" or nil,
}

local uses = {
  "@..''", "tonumber(@,16)", "tonumber(@,2)", "('hello'):sub(@,@)", "('hello'):byte(@)", "('hello'):find('l',@)", "select(@,1,2,3)",
  "string.char(@):upper()", "string.char(math.random(255))<'a'", "table.concat({1,2,3},',',@,@)", "table.remove({1,2,3},@)",
  "next{[@]=1,[@]=2,[@]=3}", "ipairs{}({},@)", "bit.tohex(@,@)", "struct.pack('fdi4L',@,@,@,@)", "cmsgpack.pack(@)", "cjson.encode{@}",
  "cjson.decode(tostring(@))", "tostring(cjson.null)", "string.dump(function() return @ end)", "os.clock()",
  "loadstring(string.char(math.random(255)))==nil",
  "redis.call('incrbyfloat','float',@)", "redis.call('hincrbyfloat','hash','f',@)", "redis.call('zincrby','scores',@,math.random(3))",
  "redis.call('zunion',2,'scores','scores','weights',@,@,'aggregate','min','withscores')",
  "redis.call('zinter',2,'scores','scores','weights',@,@,'withscores')",
  "redis.call('pfadd','hll',@,@,@),redis.call('pfcount','hll')",
  "redis.call('geoadd','places',@%360-180,@%170-85,math.random(9))",
  "redis.call('geosearchstore','near','places','fromlonlat',@%180,@%85,'byradius',15000,'km','storedist')",
  "redis.call('geosearch','places','fromlonlat',0,0,'bybox',@%4e4,@%4e4,'km','asc','withdist','withcoord')",
}

local function literal()
  if random(2) == 1 then return pick(edges) end
  return ("%.17g"):format(math.ldexp(random() - 0.3, pick { 1, 4, 8, random(64), random(-1074, 1023) }))
end

local function operation() return random(3) == 1 and "math." .. pick(unary) .. "(@)" or pick(operations) end

local function formatting()
  local flags = pick { "", "", "-", "+", " ", "#", "0", "-0", "+0" } .. pick { "", "10" } .. pick { "", ".0", ".3", ".17", ".40" }
  return "('%" .. flags .. pick { "c", "d", "i", "o", "u", "x", "X", "e", "E", "f", "g", "G", "q", "s" } .. "'):format(@)"
end

local function fill(template, depth)
  return (template:gsub("@", function()
    return "(" .. (depth > 0 and random(3) == 1 and fill(operation(), depth - 1) or literal()) .. ")"
  end))
end

local function exactly(value)
  if type(value) == "number" then return ("%08x%08x"):format(struct.unpack(">I4I4", struct.pack(">d", value))) end
  return type(value) == "table" and cjson.encode(value) or tostring(value)
end

redis.call("del", "float", "hash")
redis.call("zadd", "scores", random(), 1, "-0", 2, "inf", 3)
local lines = {}
for line = 1, 50 do
  local expression = fill(pick { operation(), operation(), formatting(), pick(uses), pick(uses) }, 2)
  local _, first, second = pcall(assert(loadstring("return " .. expression)))
  lines[line] = expression .. " = " .. exactly(first) .. " " .. exactly(second)
end

-- C libraries disagree about only one power in a thousand, so this adds up the last bits of many.
if has_powers then
  local base, sum = random() * 10, 0
  for step = 1, 1000 do sum = sum + math.frexp(base ^ (step / 37)) * 2 ^ 53 % 1024 end
  lines[#lines + 1] = "powers of " .. exactly(base) .. " = " .. sum
end

local results = table.concat(lines, "\n")
redis.call("set", KEYS[1], results)
return results
