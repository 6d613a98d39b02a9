-- Makes a hold last at least ttl milliseconds. A token of 0 matches any grant. The result is 0 if there is no such
-- hold, and otherwise 1.
local view, owner, token, ttl = unpack(ARGV)

-- include epoch.lua

local value = redis.call('GET', KEYS[1]) or ''
if string.sub(value, 1, 1) ~= '+' then
  local holder, held_token, limit, old_ttl, rest = string.match(value, '^(%S+) (%d+) (%d+) (%d+) (.*)$')
  if holder ~= owner or token ~= '0' and token ~= held_token then
    return respond(0)
  end
  -- PEXPIRE comes first because it cannot allocate; see allow_writes_when_full.
  redis.call('PEXPIRE', KEYS[1], math.max(redis.call('PTTL', KEYS[1]), tonumber(ttl)))
  if ttl ~= old_ttl then
    redis.call('SET', KEYS[1], table.concat({owner, held_token, limit, ttl, rest}, ' '), 'KEEPTTL')
  end
  return respond(1)
end

-- include queue.lua

allow_writes_when_full()
repair()
remove_expired()
local entry = get_entry(owner)
local found = entry and (token == '0' or token == entry.token) and is_holder(owner)
if found then
  entry.ttl = ttl
  put_entry(owner, entry, ttl)
end
update_key_expiry()
return respond(found and 1 or 0)
