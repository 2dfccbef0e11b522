-- Continues long_scripts.lua from `Feature::Redis74Results` on.

globals.os = readonly { clock = native.clock }

do
  -- Lua's own function builds a long result from ever longer parts, and hashes each.
  local short_rep, long_rep, tonumber = string.rep, native.rep, tonumber

  function string.rep(text, count)
    if type(text) == "string" and #text * (tonumber(count) or 0) > 4096 then return long_rep(text, count) end
    return short_rep(text, count)
  end
end

