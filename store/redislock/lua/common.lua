-- What the scripts share. It takes the place of their line "-- common", behind what is enough for a party alone.
--
-- A party that is alone in a name is one string:
--
--   record   OWNER DATA       where DATA is TOKEN LIMIT TTL CHANNEL LABEL
--
-- When a second one comes, the record becomes "+", and three sets hold the parties:
--
--   line     sorted set       holders by their limit, waiters by their token, which is always greater
--   live     sorted set       until when each is believed to live, in ms by this server's clock
--   info     hash             the DATA of each
--
-- A token is the time of arrival in µs, but always greater than the one before. Counter keeps the last one.
local record, line, live, info, counter = unpack(KEYS)
local waiters = 1e12 -- in the line, every score below is a limit and every one above a token

local function milliseconds()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

local function leave(owner)
  redis.call('ZREM', live, owner)
  redis.call('HDEL', info, owner)
  return redis.call('ZREM', line, owner)
end

-- stay says that owner lives for ttl ms from now on. The four keys end together, surely after all parties.
local function stay(owner, now, ttl)
  redis.call('ZADD', live, now + ttl, owner)
  if redis.call('PTTL', record) < ttl then
    for i = 1, 4 do
      redis.call('PEXPIRE', KEYS[i], math.floor(ttl * 1.1) + 100)
    end
  end
end

-- serve removes the dead and lets those waiters hold who can: the first, while the holders are fewer than the
-- smallest limit, its own included. One that nobody calls any more is removed; asker needs no call.
local function serve(now, asker)
  for _, owner in ipairs(redis.call('ZRANGEBYSCORE', live, '-inf', now)) do
    leave(owner)
  end
  local holders = redis.call('ZCOUNT', line, '-inf', waiters)
  local smallest = tonumber(redis.call('ZRANGE', line, 0, 0, 'WITHSCORES')[2])
  while true do
    local owner = redis.call('ZRANGEBYSCORE', line, waiters, '+inf', 'LIMIT', 0, 1)[1]
    if not owner then
      return
    end
    local data = redis.call('HGET', info, owner) or ''
    local token, limit, channel = string.match(data, '^(%d+) (%d+) %d+ (%S+)')
    smallest = math.min(smallest, tonumber(limit) or smallest)
    if holders >= smallest then
      return
    end
    if limit and (owner == asker or redis.call('PUBLISH', channel, owner .. ' ' .. token) >= listeners) then
      redis.call('ZADD', line, limit, owner)
      holders = holders + 1
    else
      leave(owner)
    end
  end
end
