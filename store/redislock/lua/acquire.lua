-- Gives the token if owner holds now. Else {LABEL, WAIT, TOKEN}: who holds, after how many ms to ask again, and the
-- token with which owner is called when it holds. Without a channel for that, owner does not wait.
local owner, limit, ttl, channel, label = unpack(ARGV)
local time = redis.call('TIME')
local token = time[1] * 1000000 + time[2]
local last = tonumber(redis.call('SET', KEYS[5], token, 'GET') or 0) or 0
if last >= token then -- the clock was set back
  token = last + 1
  redis.call('SET', KEYS[5], token)
end
local data = string.format('%.0f %s %s %s %s', token, limit, ttl, channel, label)
if redis.call('SET', KEYS[1], owner .. ' ' .. data, 'NX', 'PX', ttl) then
  return token
end
-- common
limit, ttl = tonumber(limit), tonumber(ttl)
local now = milliseconds()

local alone = redis.call('GET', record)
if alone ~= '+' then
  local holder, its = string.match(alone, '^(%S+) (.*)$')
  local its_token, its_limit, its_label = string.match(its, '^(%d+) (%d+) %d+ %S+ (.*)$')
  if holder == owner then
    redis.call('PEXPIRE', record, ttl)
    return tonumber(its_token)
  end
  if channel == '-' and (limit == 1 or its_limit == '1') then
    return {its_label}
  end
  local left = redis.call('PTTL', record)
  redis.call('DEL', line, live, info) -- somebody may have deleted only the record
  redis.call('ZADD', line, its_limit, holder)
  redis.call('HSET', info, holder, its)
  redis.call('SET', record, '+')
  stay(holder, now, left)
end

local place = redis.call('ZSCORE', line, owner)
if place then
  token = tonumber(string.match(redis.call('HGET', info, owner) or '', '^%d+')) or token
else
  redis.call('ZADD', line, token, owner)
  redis.call('HSET', info, owner, data)
end
stay(owner, now, ttl)
if not place or tonumber(place) > waiters then
  serve(now, owner)
end
if tonumber(redis.call('ZSCORE', line, owner)) < waiters then
  return token
end

local holder = redis.call('ZRANGE', line, 0, 0)[1]
local its_label = string.match(redis.call('HGET', info, holder) or '', '^%d+ %d+ %d+ %S+ (.*)$') or ''
if channel == '-' then
  leave(owner)
  return {its_label}
end
local first = tonumber(redis.call('ZRANGE', live, 0, 0, 'WITHSCORES')[2])
return {its_label, math.min(first - now + 1, math.floor(ttl / 3)), token}
