-- Makes a hold last at least ttl milliseconds. A token of 0 matches any grant. Returns 0 if there is no such hold.
local owner, token, ttl = unpack(ARGV)
local value = redis.call('GET', KEYS[1]) or ''
if value ~= '+' then
  local holder, held_token, limit, old_ttl, rest = string.match(value, '^(%S+) (%d+) (%d+) (%d+) (.*)$')
  if holder ~= owner or token ~= '0' and token ~= held_token then
    return 0
  end
  -- PEXPIRE comes first because it cannot allocate; see allow_writes_when_full.
  redis.call('PEXPIRE', KEYS[1], math.max(redis.call('PTTL', KEYS[1]), tonumber(ttl)))
  if ttl ~= old_ttl then
    redis.call('SET', KEYS[1], table.concat({owner, held_token, limit, ttl, rest}, ' '), 'KEEPTTL')
  end
  return 1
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
return found and 1 or 0
