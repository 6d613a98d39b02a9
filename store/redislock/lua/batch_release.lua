-- Releases locks that have never had a second contender, which can ignore the epoch as in release.lua. Each has its own
-- key, and the argument "OWNER TOKEN ". The result has a "1" for each lock that was released, and a "0" for those that
-- need release.lua.
local values = redis.call('MGET', unpack(KEYS))
local released, results = {}, {}
for i, value in ipairs(values) do
  local prefix = ARGV[i + 1]
  local is_own = value and string.sub(value, 1, #prefix) == prefix
  results[i] = is_own and '1' or '0'
  if is_own then
    released[#released + 1] = KEYS[i]
  end
end
if released[1] then
  redis.call('DEL', unpack(released))
end
return table.concat(results)
