-- Continues sandbox.lua, with its local variables, from `Feature::LongScripts` on.

globals.server = globals.redis
rawset(loader_globals, "server", loader_globals.redis)

if native.is_detached then
  -- Only one replica runs the script, so addresses may show.
  checked_key = function(key) return key end
else
  checked_key = function(key)
    if by_address[type(key)] and key ~= null then charge(math.huge) end
    return key
  end

  -- Functions whose work grows with their arguments or results.

  local function charge_text(text)
    if #text > 256 then charge(#text / 8) end
    return text
  end

  for _, name in ipairs { "format", "lower", "rep", "reverse", "sub", "upper" } do
    local original = string[name]
    string[name] = function(...) return charge_text(original(...)) end
  end

  local function charge_list(list)
    if type(list) == "table" and #list > 64 then charge(#list) end
  end

  for _, name in ipairs { "foreachi", "maxn" } do
    local original = table[name]
    table[name] = function(...)
      charge_list((...))
      return original(...)
    end
  end

  local concat, remove = table.concat, table.remove

  function table.concat(...)
    charge_list((...))
    return charge_text(concat(...))
  end

  function table.remove(list, position)
    if position then charge_list(list) end
    return remove(list, position)
  end
end
string.checked_key = checked_key

