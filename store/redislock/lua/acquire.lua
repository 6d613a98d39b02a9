-- Acquires a lock, or creates or refreshes a queue entry. A channel of "-" means that the owner does not wait.
--
-- Returns the token if the owner holds the lock. Otherwise returns {LABEL} with a holder's label or, for a waiter,
-- {LABEL, TOKEN, MILLISECONDS} with the token it will be granted and the time until the next contender expires.
-- Returns 0 if the owner already has an entry with a different limit.
local owner, limit, ttl, channel, detached, label = unpack(ARGV)

-- The token is the arrival time in microseconds, so it keeps increasing after data loss. KEYS[5] has the previous
-- token, in case the clock has moved backward.
local time = redis.call('TIME')
local token = time[1] * 1000000 + time[2]
local previous = tonumber(redis.call('SET', KEYS[5], token, 'GET') or 0) or 0
if previous >= token then
  token = previous + 1
  redis.call('SET', KEYS[5], token)
end
local new_entry = string.format('%.0f %s %s - 0 %s', token, limit, ttl, label)
if redis.call('SET', KEYS[1], owner .. ' ' .. new_entry, 'NX', 'PX', ttl) then
  return token
end

-- include queue.lua

local value = redis.call('GET', lock)
if value ~= '+' then
  local holder, text = string.match(value, '^(%S+) (.*)$')
  local entry, remaining = decode(text), redis.call('PTTL', lock)
  if holder == owner then
    if entry.limit ~= limit then
      return 0
    end
    entry.ttl = ttl
    redis.call('SET', lock, owner .. ' ' .. encode(entry), 'PX', math.max(remaining, tonumber(ttl)))
    return tonumber(entry.token)
  end
  if channel == '-' and (limit == '1' or entry.limit == '1') then
    return {entry.label}
  end
  redis.call('DEL', queue, expiries, entries) -- left over if only the lock key was deleted or evicted
  redis.call('ZADD', queue, entry.limit, holder)
  put_entry(holder, entry, remaining)
  redis.call('SET', lock, '+')
end

repair()
remove_expired()
local entry = get_entry(owner) or decode(new_entry)
if entry.limit ~= limit then
  update_key_expiry()
  return 0
end
entry.ttl = ttl
entry.channel = channel -- a retry may come from another client
entry.watched = detached == 'false' and channel ~= '-' and has_subscriber(channel) and '1' or '0'
redis.call('ZADD', queue, 'NX', entry.token, owner)
put_entry(owner, entry, ttl)
advance(owner)
local granted = is_holder(owner)
if not granted and channel == '-' then
  remove(owner)
  advance()
end
update_key_expiry()
if granted then
  return tonumber(entry.token)
end

local holder = get_entry(redis.call('ZRANGE', queue, 0, 0)[1]) or {label = ''}
if channel == '-' then
  return {holder.label}
end
return {holder.label, entry.token, score_at(expiries, 0) - now + 1}
