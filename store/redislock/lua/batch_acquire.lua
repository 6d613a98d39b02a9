-- Takes locks that are free. Each has two keys, its own and its token counter, and the arguments OWNER REQUEST TTL of
-- acquire.lua. The result has a token for each lock that was taken, and 0 for those that need acquire.lua.
local view = ARGV[1]

-- include epoch.lua

-- include token.lua

local tokens = {}
for i = 1, #KEYS / 2 do
  local taken, token = take(KEYS[2 * i - 1], KEYS[2 * i], ARGV[3 * i - 1], ARGV[3 * i], ARGV[3 * i + 1], not withheld)
  tokens[i] = taken and token or 0
end
return respond(tokens)
